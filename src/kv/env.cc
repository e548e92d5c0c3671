/* RocksDB file systems that reserve space for table files, report changes to inventory.c and newest_log.c, and pass
 * file contents through encryption.c. They are written in C++ because RocksDB's C API cannot define a file system.
 * RocksDB's own EncryptedEnv is not used, because it does not authenticate the data. The C API cannot verify a table
 * file or compute a checksum either. */
#include "kv/encryption.h"
#include "kv/file_reads.h"
#include "kv/inventory.h"
#include "kv/newest_log.h"

#include <algorithm>
#include <cstring>
#include <endian.h>
#include <mutex>
#include <rocksdb/file_checksum.h>
#include <rocksdb/file_system.h>
#include <rocksdb/sst_file_reader.h>
#include <rocksdb/utilities/object_registry.h>
#include <utility>
#include <xxhash.h>

using namespace rocksdb;
using std::string;
using std::unique_ptr;

namespace {

IOStatus status_of(const kl_kv__failure &failure, const string &path) {
    switch (failure.kind) {
    case KL_KV__SUCCESS:
        return IOStatus::OK();
    case KL_KV__MISSING:
        return IOStatus::PathNotFound(path, failure.message);
    case KL_KV__CORRUPT:
        return IOStatus::Corruption(path, failure.message);
    default:
        return IOStatus::IOError(path, failure.message);
    }
}

class Reader : public FSSequentialFile, public FSRandomAccessFile {
  public:
    Reader(kl_crypto_reader *reader, const string &path) : reader_(reader), path_(path) {}
    ~Reader() override { kl_kv__close_file(reader_); }

    IOStatus Read(size_t n, const IOOptions &, Slice *result, char *scratch, IODebugContext *) override {
        return read(nullptr, n, result, scratch);
    }

    IOStatus Read(
        uint64_t offset, size_t n, const IOOptions &, Slice *result, char *scratch, IODebugContext *) const override {
        return read(&offset, n, result, scratch);
    }

    IOStatus Skip(uint64_t) override { return IOStatus::NotSupported("cannot skip in this file"); }

  protected:
    kl_crypto_reader *reader_;

  private:
    IOStatus read(const uint64_t *offset, size_t n, Slice *result, char *scratch) const {
        kl_kv__failure failure = {};
        *result = Slice(scratch, kl_kv__read_file(reader_, offset, n, scratch, &failure));
        return status_of(failure, path_);
    }

    string path_;
};

/* A write-ahead log, which ends before its prepared zeros. It also reads plain logs, because RocksDB's own reader
 * would buffer those zeros. */
class LogReader : public Reader {
  public:
    LogReader(kl_crypto_reader *reader, const string &path, kl_kv__newest_log *newest, uint64_t number)
        : Reader(reader, path), newest_(newest), number_(number) {}

    using Reader::Read;
    IOStatus Read(size_t n, const IOOptions &o, Slice *result, char *scratch, IODebugContext *debug) override {
        kl_kv__limit_file(reader_, kl_kv__log_limit(newest_, number_));
        return Reader::Read(n, o, result, scratch, debug);
    }

  private:
    kl_kv__newest_log *newest_;
    uint64_t number_;
};

/* It does not derive from FSWritableFileWrapper, so that no method can pass plaintext to the file. */
class Writer : public FSWritableFile {
  public:
    Writer(unique_ptr<FSWritableFile> file, kl_kv__encoder *encoder) : file_(std::move(file)), encoder_(encoder) {}
    ~Writer() override { kl_kv__encoder_free(encoder_); }

    using FSWritableFile::Append;
    IOStatus Append(const Slice &data, const IOOptions &o, IODebugContext *debug) override {
        kl_kv__encoder_write(encoder_, data.data(), data.size());
        size_ += data.size();
        return drain(o, debug);
    }

    IOStatus Sync(const IOOptions &o, IODebugContext *debug) override {
        IOStatus status = finish(o, debug);
        return status.ok() ? file_->Sync(o, debug) : status;
    }

    IOStatus Close(const IOOptions &o, IODebugContext *debug) override {
        IOStatus status = finish(o, debug);
        return status.ok() ? file_->Close(o, debug) : status;
    }

    /* This only starts writeback, so the offsets need not be exact. */
    IOStatus RangeSync(uint64_t offset, uint64_t n, const IOOptions &o, IODebugContext *debug) override {
        return file_->RangeSync(offset, n, o, debug);
    }

    IOStatus Flush(const IOOptions &o, IODebugContext *debug) override { return file_->Flush(o, debug); }
    bool IsSyncThreadSafe() const override { return file_->IsSyncThreadSafe(); }
    uint64_t GetFileSize(const IOOptions &, IODebugContext *) override { return size_; }
    void SetPreallocationBlockSize(size_t n) override { file_->SetPreallocationBlockSize(n); }

  private:
    /* Writes the encoder's output. An error is permanent, because the file may end in a partial chunk. */
    IOStatus drain(const IOOptions &o, IODebugContext *debug) {
        size_t n;
        const char *output = kl_kv__encoder_take(encoder_, &n);
        if (output == nullptr) {
            status_ = IOStatus::IOError("cannot encrypt a file");
        } else if (status_.ok()) {
            file_->PrepareWrite(file_->GetFileSize(o, debug), n, o, debug);
            status_ = file_->Append(Slice(output, n), o, debug);
        }
        return status_;
    }

    IOStatus finish(const IOOptions &o, IODebugContext *debug) {
        return kl_kv__encoder_finish(encoder_) ? drain(o, debug) : IOStatus::OK();
    }

    unique_ptr<FSWritableFile> file_;
    kl_kv__encoder *encoder_;
    uint64_t size_ = 0; /* bytes of plaintext */
    IOStatus status_;
};

/* Allocates the first block of each table file when it is created. If a compaction drops all keys and then has no space
 * for its empty output, RocksDB 7.8 fails an assertion. It handles a failure to create the file correctly. */
class ReservingFileSystem : public FileSystemWrapper {
  public:
    ReservingFileSystem() : FileSystemWrapper(FileSystem::Default()) {}
    const char *Name() const override { return "KalamDB"; }

    IOStatus NewWritableFile(
        const string &path, const FileOptions &o, unique_ptr<FSWritableFile> *ret, IODebugContext *debug) override {
        IOStatus status = target()->NewWritableFile(path, o, ret, debug);
        if (!status.ok() || !Slice(path).ends_with(".sst")) {
            return status;
        }
        status = (*ret)->Allocate(0, EMPTY_TABLE_BYTES, o.io_options, debug);
        if (!status.IsNoSpace()) {
            return IOStatus::OK(); /* some file systems cannot allocate in advance */
        }
        ret->reset();
        target()->DeleteFile(path, o.io_options, debug).PermitUncheckedError();
        return status;
    }

  private:
    static constexpr uint64_t EMPTY_TABLE_BYTES = 4096;
};

/* A MANIFEST or write-ahead log that reports its syncs. Only a log can be synced during another thread's append. */
class ListedFile : public FSWritableFileOwnerWrapper {
  public:
    ListedFile(unique_ptr<FSWritableFile> file, kl_kv__inventory *inventory, kl_kv__newest_log *newest,
        const kl_kv__listed_file &entry)
        : FSWritableFileOwnerWrapper(std::move(file)), inventory_(inventory), newest_(newest), entry_(entry) {
        if (XXH3_64bits_reset(hash_) != XXH_OK) {
            abort(); /* out of memory */
        }
    }
    ~ListedFile() override { XXH3_freeState(hash_); }

    IOStatus Append(const Slice &data, const IOOptions &o, IODebugContext *debug) override {
        std::unique_lock<std::mutex> guard(lock_);
        if (has_failed_) {
            return IOStatus::IOError("an earlier write to this file has failed");
        }
        guard.unlock();
        IOStatus status = FSWritableFileOwnerWrapper::Append(data, o, debug);
        guard.lock();
        if (!status.ok()) {
            has_failed_ = true;
            return status;
        }
        bytes_ += data.size();
        XXH3_64bits_update(hash_, data.data(), data.size());
        const kl_kv__log_position position = {entry_.number, bytes_};
        uint64_t unsynced_bytes = bytes_ - synced_bytes_;
        guard.unlock();
        if (!entry_.is_manifest) {
            kl_kv__extend_log(newest_, position, unsynced_bytes);
        }
        return status;
    }

    IOStatus Append(
        const Slice &data, const IOOptions &o, const DataVerificationInfo &, IODebugContext *debug) override {
        return Append(data, o, debug);
    }

    IOStatus Sync(const IOOptions &o, IODebugContext *debug) override {
        /* The sync may not cover bytes that are appended while it runs, so the length is taken first. */
        kl_kv__listed_file synced = entry_;
        std::unique_lock<std::mutex> guard(lock_);
        synced.bytes = synced_bytes_ = bytes_;
        synced.checksum = XXH3_64bits_digest(hash_);
        guard.unlock();

        IOStatus status = FSWritableFileOwnerWrapper::Sync(o, debug);
        guard.lock();
        has_failed_ |= !status.ok();
        bool is_durable = !has_failed_;
        guard.unlock();
        if (is_durable) {
            kl_kv__inventory_update(inventory_, &synced);
        }
        return status;
    }

  private:
    kl_kv__inventory *inventory_;
    kl_kv__newest_log *newest_;
    const kl_kv__listed_file entry_;
    std::mutex lock_; /* protects the remaining fields */
    uint64_t bytes_ = 0;
    uint64_t synced_bytes_ = 0; /* the length when the last sync began */
    XXH3_state_t *hash_ = XXH3_createState();
    /* A write or a sync has failed. The contents are then unknown, even if a later sync succeeds. */
    bool has_failed_ = false;
};

/* Returns true and sets *ret_number if `path` is a write-ahead log in the store's own directory. */
bool is_own_log(const kl_kv__inventory *inventory, const string &path, uint64_t *ret_number) {
    kl_kv__listed_file entry = {};
    bool is_log = kl_kv__inventory_covers(inventory, path.c_str(), &entry) && !entry.is_manifest;
    *ret_number = entry.number;
    return is_log;
}

/* Keeps the inventory and the newest log up to date. It is below the encryption, so both describe the stored bytes. */
class ListingFileSystem : public FileSystemWrapper {
  public:
    ListingFileSystem(kl_kv__inventory *inventory, kl_kv__newest_log *newest)
        : FileSystemWrapper(std::make_shared<ReservingFileSystem>()), inventory_(inventory), newest_(newest) {}
    const char *Name() const override { return "KalamDB"; }

    IOStatus NewWritableFile(
        const string &path, const FileOptions &o, unique_ptr<FSWritableFile> *ret, IODebugContext *debug) override {
        kl_kv__listed_file entry;
        bool is_covered = kl_kv__inventory_covers(inventory_, path.c_str(), &entry);
        /* RocksDB would replay a new log even if a power failure has cut off the previous one, although its commits
         * depend on the lost ones. Nothing is appended to the previous log from here on. */
        if (is_covered && !entry.is_manifest && !kl_kv__finish_log(newest_)) {
            return IOStatus::IOError(path, string("cannot sync the previous write-ahead log: ") + strerror(errno));
        }
        IOStatus status = unlist(path); /* the number of a file from an interrupted startup can be used again */
        if (status.ok()) {
            status = target()->NewWritableFile(path, o, ret, debug);
        }
        if (!status.ok() || !is_covered) {
            return status;
        }
        bool is_listed = kl_kv__inventory_add(inventory_, &entry);
        if (is_listed) {
            *ret = std::make_unique<ListedFile>(std::move(*ret), inventory_, newest_, entry);
        }
        if (!entry.is_manifest) {
            kl_kv__start_log(newest_, {entry.number, is_listed ? 0 : KL_KV__WHOLE_FILE});
        }
        return status;
    }

    IOStatus GetFileSize(const string &path, const IOOptions &o, uint64_t *ret, IODebugContext *debug) override {
        /* The limit is taken first, because it is lifted only after the zeros have been removed. */
        uint64_t number;
        uint64_t limit = is_own_log(inventory_, path, &number) ? kl_kv__log_limit(newest_, number) : KL_KV__WHOLE_FILE;
        IOStatus status = target()->GetFileSize(path, o, ret, debug);
        if (status.ok()) {
            *ret = std::min(*ret, limit);
        }
        return status;
    }

    IOStatus DeleteFile(const string &path, const IOOptions &o, IODebugContext *debug) override {
        IOStatus status = unlist(path);
        return status.ok() ? target()->DeleteFile(path, o, debug) : status;
    }

    IOStatus RenameFile(const string &from, const string &to, const IOOptions &o, IODebugContext *debug) override {
        IOStatus status = unlist(from);
        return status.ok() ? target()->RenameFile(from, to, o, debug) : status;
    }

  private:
    IOStatus unlist(const string &path) {
        return kl_kv__inventory_remove(inventory_, path.c_str()) ? IOStatus::OK()
                                                                 : IOStatus::IOError(path, "cannot update INVENTORY");
    }

    kl_kv__inventory *inventory_;
    kl_kv__newest_log *newest_;
};

class EncryptingFileSystem : public FileSystemWrapper {
  public:
    EncryptingFileSystem(const std::shared_ptr<FileSystem> &base, kl_keyset *keys)
        : FileSystemWrapper(base), keys_(keys) {}
    const char *Name() const override { return "KalamDB"; }

    IOStatus NewSequentialFile(
        const string &path, const FileOptions &o, unique_ptr<FSSequentialFile> *ret, IODebugContext *debug) override {
        return is_encrypted(path) ? open(path, ret) : target()->NewSequentialFile(path, o, ret, debug);
    }

    IOStatus NewRandomAccessFile(
        const string &path, const FileOptions &o, unique_ptr<FSRandomAccessFile> *ret, IODebugContext *debug) override {
        return is_encrypted(path) ? open(path, ret) : target()->NewRandomAccessFile(path, o, ret, debug);
    }

    IOStatus NewWritableFile(
        const string &path, const FileOptions &o, unique_ptr<FSWritableFile> *ret, IODebugContext *debug) override {
        IOStatus status = target()->NewWritableFile(path, o, ret, debug);
        if (status.ok() && is_encrypted(path)) {
            /* The header is written with the first data, so creating a log succeeds on a full disk. */
            *ret = std::make_unique<Writer>(std::move(*ret), kl_kv__encoder_new(keys_, path.c_str()));
        }
        return status;
    }

    IOStatus GetFileSize(const string &path, const IOOptions &o, uint64_t *ret, IODebugContext *debug) override {
        IOStatus status = target()->GetFileSize(path, o, ret, debug);
        if (status.ok() && is_encrypted(path)) {
            *ret = kl_kv__plain_size(keys_, path.c_str(), *ret);
        }
        return status;
    }

    /* The base class calls GetFileSize for each file. */
    IOStatus GetChildrenFileAttributes(
        const string &dir, const IOOptions &o, std::vector<FileAttributes> *ret, IODebugContext *debug) override {
        return FileSystem::GetChildrenFileAttributes(dir, o, ret, debug);
    }

    /* Modifying a file would repeat a nonce. Recovery and ingestion tolerate these errors. */
    IOStatus ReopenWritableFile(
        const string &, const FileOptions &, unique_ptr<FSWritableFile> *, IODebugContext *) override {
        return IOStatus::NotSupported();
    }

    IOStatus ReuseWritableFile(
        const string &, const string &, const FileOptions &, unique_ptr<FSWritableFile> *, IODebugContext *) override {
        return IOStatus::NotSupported();
    }

    IOStatus NewRandomRWFile(
        const string &, const FileOptions &, unique_ptr<FSRandomRWFile> *, IODebugContext *) override {
        return IOStatus::NotSupported();
    }

  private:
    static bool is_encrypted(const string &path) { return kl_kv__is_encrypted(path.c_str()); }

    template <typename File> IOStatus open(const string &path, unique_ptr<File> *ret) {
        kl_kv__failure failure = {};
        kl_crypto_reader *reader = kl_kv__open_file(keys_, path.c_str(), &failure);
        ret->reset(failure.kind == KL_KV__SUCCESS ? new Reader(reader, path) : nullptr);
        return status_of(failure, path);
    }

    kl_keyset *keys_;
};

/* A table file. RocksDB reads it only if its cache lacks a block. */
class CountedFile : public FSRandomAccessFileOwnerWrapper {
  public:
    using FSRandomAccessFileOwnerWrapper::FSRandomAccessFileOwnerWrapper;

    IOStatus Read(uint64_t offset, size_t n, const IOOptions &o, Slice *result, char *scratch,
        IODebugContext *debug) const override {
        kl_kv__count_file_read(n);
        return FSRandomAccessFileOwnerWrapper::Read(offset, n, o, result, scratch, debug);
    }
};

/* Opens the store's write-ahead logs with a LogReader, and its table files as a CountedFile. */
class ReadingFileSystem : public FileSystemWrapper {
  public:
    ReadingFileSystem(const std::shared_ptr<FileSystem> &base, kl_keyset *keys, kl_kv__inventory *inventory,
        kl_kv__newest_log *newest)
        : FileSystemWrapper(base), keys_(keys), inventory_(inventory), newest_(newest) {}
    const char *Name() const override { return "KalamDB"; }

    IOStatus NewSequentialFile(
        const string &path, const FileOptions &o, unique_ptr<FSSequentialFile> *ret, IODebugContext *debug) override {
        uint64_t number;
        if (!is_own_log(inventory_, path, &number)) {
            return target()->NewSequentialFile(path, o, ret, debug);
        }
        kl_kv__failure failure = {};
        bool is_empty = kl_kv__log_limit(newest_, number) == 0; /* the file may have zeros instead of a header */
        kl_crypto_reader *reader = is_empty ? nullptr : kl_kv__open_file(keys_, path.c_str(), &failure);
        ret->reset(failure.kind == KL_KV__SUCCESS ? new LogReader(reader, path, newest_, number) : nullptr);
        return status_of(failure, path);
    }

    IOStatus NewRandomAccessFile(
        const string &path, const FileOptions &o, unique_ptr<FSRandomAccessFile> *ret, IODebugContext *debug) override {
        IOStatus status = target()->NewRandomAccessFile(path, o, ret, debug);
        if (status.ok()) {
            *ret = std::make_unique<CountedFile>(std::move(*ret));
        }
        return status;
    }

  private:
    kl_keyset *keys_;
    kl_kv__inventory *inventory_;
    kl_kv__newest_log *newest_;
};

} // namespace

struct kl_kv__env {
    unique_ptr<Env> env;
};

kl_kv__env *kl_kv__env_new(kl_keyset *keys, kl_kv__inventory *inventory, kl_kv__newest_log *newest_log) {
    std::shared_ptr<FileSystem> fs = std::make_shared<ListingFileSystem>(inventory, newest_log);
    if (keys != nullptr) {
        fs = std::make_shared<EncryptingFileSystem>(fs, keys);
    }
    fs = std::make_shared<ReadingFileSystem>(fs, keys, inventory, newest_log);
    return new kl_kv__env{NewCompositeEnv(fs)};
}

void kl_kv__env_free(kl_kv__env *env) { delete env; }

/* The C API can select a custom environment only by name, so a registered factory returns the caller's. */
void kl_kv__env_select(kl_kv__env *env, rocksdb_options_t *options) {
    static thread_local Env *selected;
    [[maybe_unused]] static const auto &factory = ObjectLibrary::Default()->AddFactory<Env>(
        "kalamdb", [](const string &, unique_ptr<Env> *, string *) { return std::exchange(selected, nullptr); });
    char *error = nullptr;
    selected = env->env.get();
    rocksdb_get_options_from_string(options, "env=kalamdb", options, &error);
    if (error != nullptr || selected != nullptr) {
        fprintf(stderr, "this version of RocksDB cannot use a custom file system: %s\n", error != nullptr ? error : "");
        abort(); /* the alternative would be to write plaintext */
    }
}

char *kl_kv__verify_table(kl_kv__env *env, const char *path) {
    Options options;
    options.env = env->env.get();
    SstFileReader reader(options);
    Status status = reader.Open(path);
    if (status.ok()) {
        status = reader.VerifyChecksum();
    }
    return status.ok() ? nullptr : strdup(status.ToString().c_str());
}

uint32_t kl_kv__crc32c(const char *bytes, size_t n) {
    unique_ptr<FileChecksumGenerator> generator = GetFileChecksumGenCrc32cFactory()->CreateFileChecksumGenerator({});
    generator->Update(bytes, n);
    generator->Finalize();
    uint32_t big_endian;
    memcpy(&big_endian, generator->GetChecksum().data(), sizeof(big_endian));
    return be32toh(big_endian);
}
