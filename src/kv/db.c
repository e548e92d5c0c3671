/* Point reads and statistics. The functions can be called from any thread. */
#include "base/self_check.h"
#include "kv/file_reads.h"
#include "kv/internal.h"
#include "kv/steps.h"
#include "kv/value_cache.h"
#include "os/os.h"
#include <dirent.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/statvfs.h>

#define PERSISTED_TIER 2 /* RocksDB read tier that ignores data that exists only in memory */
#define CACHED_BIT 1     /* added to kl_pinned.handle if it is a kl_cached_value instead of a slice of RocksDB */

enum kl_rc kl_kv__error(char *rocks_error, const char *doing, struct kl_err *err) {
    enum kl_rc rc = KL_E_IO;
    if (strncmp(rocks_error, "Corruption", 10) == 0) {
        rc = KL_E_CORRUPT;
    } else if (strstr(rocks_error, "No space left on device") && !strstr(rocks_error, ".log: ")) {
        rc = KL_E_DISK_FULL;
    } else if (strncmp(rocks_error, "Invalid argument", 16) == 0 || strncmp(rocks_error, "Not implemented", 15) == 0) {
        rc = KL_E_INTERNAL;
    } else if (strncmp(rocks_error, "Result incomplete", 17) == 0 || strncmp(rocks_error, "Operation timed", 15) == 0) {
        rc = KL_E_NEEDS_POOL; /* the iterator exceeded a limit; see kl_iter_options.max_deleted */
    }
    kl_fail(err, rc, "%s: %s", doing, rocks_error);
    rocksdb_free(rocks_error);
    return rc;
}

void kl_kv__count_file_read(size_t bytes) { kl_meter_add(KL_KV__FILE_READ_STEPS + bytes); }

/* ---- point reads ---- */

static rocksdb_pinnableslice_t *get_latest(struct kl_kv *s, enum kl_cf cf, struct kl_slice key, char **error) {
    for (;;) {
        struct kl_kv__latest l = kl_kv__latest_begin(s);
        rocksdb_pinnableslice_t *pin =
            rocksdb_get_pinned_cf(s->db, l.snap ? l.snap->read : s->read_latest, s->cf[cf], key.ptr, key.len, error);
        if (kl_kv__latest_end(s, &l) || *error) {
            return pin;
        }
        if (pin) {
            rocksdb_pinnableslice_destroy(pin);
        }
    }
}

/* Works like kl_kv_get, but bypasses the cache of values. */
static enum kl_rc get_stored(struct kl_kv *s, struct kl_snapshot *snap, enum kl_cf cf, struct kl_slice key,
    struct kl_pinned *ret, struct kl_err *err) {
    kl_kv__disable_counters();
    char *error = NULL;
    rocksdb_pinnableslice_t *pin = snap ? rocksdb_get_pinned_cf(s->db, snap->read, s->cf[cf], key.ptr, key.len, &error)
                                        : get_latest(s, cf, key, &error);
    if (error) {
        return kl_kv__store_error(s, error, "cannot read from the store", err);
    }
    if (!pin) {
        return KL_E_NOT_FOUND;
    }
    ret->handle = pin;
    ret->value.ptr = rocksdb_pinnableslice_value(pin, &ret->value.len);
    return KL_OK;
}

/* Asserts that the store has the cached value, unless a commit has replaced that value in the meantime. */
static enum kl_rc verify_cached(struct kl_kv *s, struct kl_snapshot *snap, const struct kl_value_lookup *lookup,
    const struct kl_cached_value *cached, struct kl_err *err) {
    kl_auto_pinned stored = {0};
    enum kl_rc rc = get_stored(s, snap, lookup->cf, lookup->key, &stored, err);
    KL_TRY(kl_ignore_missing(rc));
    struct kl_cached_value *current = kl_value_cache__get(s->values, lookup);
    KL_ASSERT(current != cached || (rc == KL_OK && kl_slice_eq(stored.value, kl_cached_value__view(cached))));
    kl_cached_value__unref(current);
    return KL_OK;
}

enum kl_rc kl_kv_get(struct kl_kv *s, struct kl_snapshot *snap, enum kl_cf cf, struct kl_slice key,
    struct kl_pinned *ret, struct kl_err *err) {
    atomic_fetch_add_explicit(&s->keys_visited, 1, memory_order_relaxed);
    const struct kl_value_lookup lookup = {cf, key, .seen = snap != NULL ? snap->commit : s->finished_commit};
    struct kl_cached_value *cached = kl_value_cache__get(s->values, &lookup);
    kl_kv__count_keys(1, cached != NULL ? KL_KV__CACHED_STEPS : KL_KV__SEEK_STEPS);
    if (cached == NULL) {
        KL_TRY(get_stored(s, snap, cf, key, ret, err));
        kl_value_cache__add(s->values, &lookup, ret->value);
        return KL_OK;
    }

    enum kl_rc rc = kl_self_checks ? verify_cached(s, snap, &lookup, cached, err) : KL_OK;
    if (rc != KL_OK) {
        kl_cached_value__unref(cached);
        return rc;
    }
    *ret = (struct kl_pinned){.value = kl_cached_value__view(cached), .handle = (char *)cached + CACHED_BIT};
    return KL_OK;
}

enum kl_rc kl_kv_get_durable(
    struct kl_kv *s, enum kl_cf cf, struct kl_slice key, struct kl_pinned *ret, struct kl_err *err) {
    rocksdb_readoptions_t *read = rocksdb_readoptions_create();
    struct kl_snapshot latest = {.read = read};
    rocksdb_readoptions_set_read_tier(read, PERSISTED_TIER);
    enum kl_rc rc = get_stored(s, &latest, cf, key, ret, err);
    rocksdb_readoptions_destroy(read);
    return rc;
}

void kl_pinned_release(struct kl_pinned *p) {
    if ((uintptr_t)p->handle & CACHED_BIT) {
        kl_cached_value__unref((struct kl_cached_value *)((char *)p->handle - CACHED_BIT));
    } else if (p->handle) {
        rocksdb_pinnableslice_destroy(p->handle);
    }
    *p = (struct kl_pinned){0};
}

/* ---- writes ---- */

bool kl_kv_failed(struct kl_kv *s) { return atomic_load_explicit(&s->failed, memory_order_acquire); }

enum kl_rc kl_kv__check_not_failed(struct kl_kv *s, struct kl_err *err) {
    if (kl_kv_failed(s)) {
        return kl_fail(err, KL_E_IO, "the database is read-only after a failed write, until the server is restarted");
    }
    return KL_OK;
}

uint64_t kl_kv__property(struct kl_kv *s, rocksdb_column_family_handle_t *cf, const char *name) {
    uint64_t value = 0;
    return rocksdb_property_int_cf(s->db, cf, name, &value) == 0 ? value : 0;
}

uint64_t kl_kv__level0_files(struct kl_kv *s, enum kl_cf cf) {
    char *files = rocksdb_property_value_cf(s->db, s->cf[cf], "rocksdb.num-files-at-level0");
    uint64_t n = files != NULL ? strtoul(files, NULL, 10) : UINT64_MAX;
    rocksdb_free(files);
    return n;
}

uint64_t kl_kv__background_errors(struct kl_kv *s) {
    return kl_kv__property(s, s->cf_default, "rocksdb.background-errors");
}

bool kl_kv__is_flushing(struct kl_kv *s, rocksdb_column_family_handle_t *cf) {
    return kl_kv__property(s, cf, "rocksdb.num-immutable-mem-table") > 0;
}

uint64_t kl_kv_range_bytes(struct kl_kv *s, enum kl_cf cf, struct kl_slice from, struct kl_slice to) {
    uint64_t bytes = 0;
    char *error = NULL;
    rocksdb_approximate_sizes_cf(s->db, s->cf[cf], 1, &from.ptr, &from.len, &to.ptr, &to.len, &bytes, &error);
    rocksdb_free(error);
    return error ? 0 : bytes;
}

uint64_t kl_kv_last_position(struct kl_kv *s) { return rocksdb_get_latest_sequence_number(s->db); }

void kl_kv_recall_snapshots(struct kl_kv *s) { s->snapshot_recalls++; }

uint64_t kl_kv_snapshot_recalls(struct kl_kv *s) { return s->snapshot_recalls; }

uint64_t kl_kv_oldest_snapshot(struct kl_kv *s) {
    uint64_t now =
        /* Read before the oldest snapshot, so that a snapshot taken in between cannot be older than the result. */
        kl_kv_last_position(s);
    uint64_t oldest = kl_kv__property(s, s->cf_default, "rocksdb.oldest-snapshot-sequence");
    return oldest ? KL_MIN(oldest, now) : now;
}

/* ---- statistics ---- */

/* Returns the total size of the files in a directory. RocksDB has no property that includes its log files. */
static uint64_t directory_bytes(const char *path) {
    DIR *dir = opendir(path);
    if (!dir) {
        return 0;
    }
    uint64_t bytes = 0;
    const struct dirent *entry;
    while ((entry = readdir(dir))) {
        struct stat st;
        if (fstatat(dirfd(dir), entry->d_name, &st, 0) == 0 && S_ISREG(st.st_mode)) {
            bytes += (uint64_t)st.st_size;
        }
    }
    closedir(dir);
    return bytes;
}

void kl_kv_disk(const struct kl_kv *s, uint64_t *ret_free_bytes, uint64_t *ret_total_bytes) {
    struct statvfs fs = {0};
    (void)statvfs(s->path, &fs);
    *ret_free_bytes = (uint64_t)fs.f_bavail * fs.f_frsize;
    *ret_total_bytes = (uint64_t)fs.f_blocks * fs.f_frsize;
}

void kl_kv_stats(struct kl_kv *s, struct kl_kv_stats *ret) {
    *ret = (struct kl_kv_stats){
        .disk_bytes = directory_bytes(s->path),
        .memtable_bytes = kl_kv__property(s, s->cf_default, "rocksdb.size-all-mem-tables"),
        .cache_bytes = rocksdb_cache_get_usage(s->cache) + kl_value_cache__bytes(s->values),
    };
    kl_kv_disk(s, &ret->disk_free_bytes, &ret->disk_total_bytes);
    for (int i = 0; i < KL_CF_COUNT; i++) {
        ret->memtable_bytes += kl_kv__property(s, s->cf[i], "rocksdb.size-all-mem-tables");
        ret->cache_bytes += kl_kv__property(s, s->cf[i], "rocksdb.estimate-table-readers-mem");
        ret->keys_estimate[i] = kl_kv__property(s, s->cf[i], "rocksdb.estimate-num-keys");
    }
}
