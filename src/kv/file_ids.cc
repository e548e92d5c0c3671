/* Written in C++ because RocksDB's C API can neither write nor read the properties of a table file. */
#include "kv/file_ids.h"

#include <algorithm>
#include <cstring>
#include <endian.h>
#include <rocksdb/db.h>
#include <rocksdb/table_properties.h>
#include <vector>

using namespace rocksdb;

/* The objects of the C API begin with their C++ counterparts. */
struct rocksdb_t {
    DB *rep;
};
struct rocksdb_options_t {
    Options rep;
};
struct rocksdb_column_family_handle_t {
    ColumnFamilyHandle *rep;
};

namespace {

constexpr const char *PROPERTY = "kalamdb.ids";
constexpr size_t SCOPE_HEAD_BYTES = 4; /* the last one is the length of the user id; see key.c */

class Collector : public TablePropertiesCollector {
  public:
    const char *Name() const override { return PROPERTY; }
    UserCollectedProperties GetReadableProperties() const override { return {}; }

    Status AddUserKey(const Slice &key, const Slice &, EntryType type, SequenceNumber, uint64_t) override {
        uint32_t id;
        if (type != kEntryPut || key.size() < SCOPE_HEAD_BYTES) {
            return Status::OK();
        }
        const size_t offset = SCOPE_HEAD_BYTES + static_cast<uint8_t>(key[SCOPE_HEAD_BYTES - 1]);
        if (key.size() >= offset + sizeof(id)) {
            memcpy(&id, key.data() + offset, sizeof(id));
            add(be32toh(id));
        }
        return Status::OK();
    }

    Status Finish(UserCollectedProperties *properties) override {
        std::string &list = (*properties)[PROPERTY];
        for (const uint32_t id : ids_) {
            const uint32_t stored = htole32(id);
            list.append(reinterpret_cast<const char *>(&stored), sizeof(stored));
        }
        return Status::OK();
    }

  private:
    void add(uint32_t id) {
        const auto at = std::lower_bound(ids_.begin(), ids_.end(), id);
        if (at == ids_.end() || *at != id) {
            ids_.insert(at, id);
        }
    }

    std::vector<uint32_t> ids_; /* ascending */
};

class CollectorFactory : public TablePropertiesCollectorFactory {
  public:
    const char *Name() const override { return PROPERTY; }
    TablePropertiesCollector *CreateTablePropertiesCollector(Context) override { return new Collector; }
};

bool may_have(const TableProperties &file, const uint32_t *ids, size_t n_ids) {
    const auto found = file.user_collected_properties.find(PROPERTY);
    if (found == file.user_collected_properties.end()) {
        return true;
    }
    const std::string &list = found->second;
    uint32_t stored;
    for (size_t at = 0; at + sizeof(stored) <= list.size(); at += sizeof(stored)) {
        memcpy(&stored, list.data() + at, sizeof(stored));
        if (std::binary_search(ids, ids + n_ids, le32toh(stored))) {
            return true;
        }
    }
    return false;
}

} // namespace

void kl_kv__record_file_ids(rocksdb_options_t *options) {
    options->rep.table_properties_collector_factories.push_back(std::make_shared<CollectorFactory>());
}

bool kl_kv__files_may_have(rocksdb_t *db, rocksdb_column_family_handle_t *cf, const uint32_t *ids, size_t n_ids) {
    TablePropertiesCollection files;
    if (!db->rep->GetPropertiesOfAllTables(cf->rep, &files).ok()) {
        return true; /* the caller then reads the files, and reports the error */
    }
    return std::any_of(
        files.begin(), files.end(), [&](const auto &file) { return may_have(*file.second, ids, n_ids); });
}
