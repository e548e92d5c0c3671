/* Opens the data directory and its store; see data_dir.h. */
#include "server/data_dir.h"
#include "auth/user_keys.h"
#include "commit/format_record.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <unistd.h>

#define KMS_RETRY_MS 60000
#define CLUSTER_USER_SHARDS 256
#define LAST_FORMAT_WITHOUT_FILE 11
#define STORE_MARKER "store-created" /* an empty file in a data directory that has had a store */

/* Reads the file `format`, which holds a decimal format version that a server must support to open the data directory.
 * Sets *ret to 0 for a new directory, and fails if the format is not supported. The version is kept outside the store,
 * because opening the store already changes its files. */
static enum kl_rc read_format(const char *dir, unsigned *ret, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/format", dir);
    kl_autofree char *subject = kl_xprintf("the data directory %s", dir);
    if (!kl_path_exists(path)) {
        /* The file is written before any data, so data without it is older than the file's introduction. */
        kl_autofree char *store = kl_xprintf("%s/rocksdb/CURRENT", dir);
        if (kl_path_exists(store)) {
            kl_fail(err, KL_E_UNSUPPORTED,
                "%s has format %u or older, but the oldest format that this server supports is %u", subject,
                LAST_FORMAT_WITHOUT_FILE, KL_FORMAT_BASELINE);
            kl_err_hint(err, "Run kalam dump with the version that wrote the data, and load the dump into a new "
                             "database. If the directory is a copy, check that it includes the file \"format\".");
            return KL_E_UNSUPPORTED;
        }
        *ret = 0;
        return KL_OK;
    }

    struct kl_buf text = {0};
    uint64_t format = 0;
    enum kl_rc rc = kl_file_read(path, 16, &text, err);
    bool is_valid = rc == KL_OK && kl_parse_u64(kl_slice_trim(kl_buf_view(&text)), &format) && format <= UINT16_MAX;
    kl_buf_deinit(&text);
    KL_TRY(rc);
    if (!is_valid) {
        return kl_fail(err, KL_E_CORRUPT, "%s is corrupt: it must contain the number of a data format", path);
    }
    KL_TRY(kl_format_check((unsigned)format, subject, err));
    *ret = (unsigned)format;
    return KL_OK;
}

/* Raises the version in the file `format` before the server writes data. A cluster node records the previous version,
 * whose encodings its background work writes even while the cluster is outdated. Its store has the cluster's version
 * (commit/format_record.h). The caller holds the directory's lock. */
static enum kl_rc record_format(const struct kl_config *c, struct kl_err *err) {
    const bool is_clustered = kl_server_is_clustered(c);
    unsigned stored = 0, format = is_clustered ? KL_MAX(kl_format_previous(), KL_FORMAT_BASELINE) : kl_format_newest();
    KL_TRY(read_format(c->storage_data_path, &stored, err));
    if (stored >= format) {
        return KL_OK;
    }
    if (stored > 0 && !is_clustered) {
        kl_log_warn(
            "server", "upgrading the data from format %u to %u, which older versions cannot open", stored, format);
    }
    kl_autofree char *path = kl_xprintf("%s/format", c->storage_data_path);
    kl_autofree char *text = kl_xprintf("%u\n", format);
    return kl_file_write_atomic(path, kl_slice_str(text), 0600, err);
}

enum kl_rc kl_server_open_data_dir(struct kl_server *s, struct kl_err *err) {
    const char *dir = s->config->storage_data_path;
    unsigned format;
    KL_TRY(read_format(dir, &format, err));

    KL_TRY(kl_dir_create(dir, 0700, err));
    char *lock = kl_xprintf("%s/kalamdb.lock", dir);
    enum kl_rc rc = kl_file_lock(lock, &s->lock_fd, err);
    free(lock);
    if (rc == KL_E_EXISTS) {
        return kl_fail(err, rc, "the data directory %s is in use by another server", dir);
    }
    KL_TRY(rc);
    char *absolute = realpath(dir, NULL); /* DuckDB accepts only absolute paths */
    if (!absolute) {
        return kl_fail(err, KL_E_IO, "the data directory %s cannot be found", dir);
    }
    s->temp_dir = kl_xprintf("%s/tmp", absolute);
    s->storage_dir = kl_xprintf("%s/storage", absolute);
    s->cache_dir = kl_xprintf("%s/cache", absolute);
    s->exports_dir = kl_xprintf("%s/exports", absolute);
    free(absolute);
    if (kl_path_exists(s->temp_dir)) {
        KL_TRY(kl_dir_remove(s->temp_dir));
    }
    KL_TRY(kl_dir_create(s->temp_dir, 0700, err));
    if (s->config->encryption_spill_path[0] != '\0') {
        s->spill_dir = kl_xprintf("%s/kalamdb-spill", s->config->encryption_spill_path);
        kl_dir_discard(s->spill_dir); /* a crash may have left files */
        KL_TRY(kl_dir_create(s->spill_dir, 0700, err));
    }
    const char *staging = s->config->files_staging_path;
    if (!staging[0]) {
        s->staging_dir = kl_xstrdup(s->temp_dir);
        return KL_OK;
    }
    s->staging_dir = kl_xprintf("%s/uploads", staging);
    kl_dir_discard(s->staging_dir); /* remove uploads that the last shutdown interrupted */
    return kl_dir_create(s->staging_dir, 0700, err);
}

enum kl_rc kl_server_load_master_key(struct kl_server *s, struct kl_err *err) {
    const struct kl_config *c = s->config;
    const struct kl_master_key_options o = {.current = c->encryption_master_key,
        .previous = c->encryption_previous_master_key,
        .command = c->encryption_command.items,
        .n_command = c->encryption_command.count,
        .data_dir = c->storage_data_path,
        .retry_ms = KMS_RETRY_MS};
    KL_TRY(kl_master_key_new(&o, &s->master_key, err));
    if (s->master_key != NULL && s->mode == KL_SERVER_PROGRAM) {
        /* Linux ignores a limit of 0 if dumps are piped to a program, but a limit of 1 prevents both kinds. */
        setrlimit(RLIMIT_CORE, &(struct rlimit){1, 1});
    }
    return KL_OK;
}

bool kl_server_has_had_store(const struct kl_config *c) {
    kl_autofree char *path =
        kl_xprintf("%s/%s", c->storage_data_path, kl_server_is_clustered(c) ? "raft/member" : STORE_MARKER);
    return kl_path_exists(path);
}

/* Opens the store's files, or creates them if the data directory has never had a store. */
static enum kl_rc open_store_files(struct kl_server *s, const struct kl_kv_options *o, struct kl_err *err) {
    kl_autofree char *marker = kl_xprintf("%s/" STORE_MARKER, s->config->storage_data_path);
    kl_autofree char *current = kl_xprintf("%s/CURRENT", o->path);
    if (kl_server_has_had_store(s->config) && access(current, F_OK) != 0 && errno == ENOENT) {
        kl_fail(err, KL_E_CORRUPT, "cannot open the store: %s is missing", kl_path_exists(o->path) ? current : o->path);
        kl_err_hint(err, "Nothing was changed. Restore it, or see docs/operating/troubleshooting.md.");
        return KL_E_CORRUPT;
    }
    KL_TRY(kl_kv_open(o, &s->store, err));
    return kl_path_exists(marker) ? KL_OK : kl_file_write_atomic(marker, KL_S(""), 0600, err);
}

enum kl_rc kl_server_open_store(struct kl_server *s, bool follows, struct kl_err *err) {
    const struct kl_config *c = s->config;
    KL_TRY(kl_server_load_master_key(s, err));

    kl_autofree char *path = kl_xprintf("%s/rocksdb", c->storage_data_path);
    struct kl_kv_options o = {
        .path = path,
        .block_cache_bytes = (size_t)c->storage_rocksdb_block_cache_size,
        .write_buffer_bytes = (size_t)c->storage_write_buffer_bytes,
        .max_open_files = (int)c->storage_rocksdb_max_open_files,
        .background_jobs = (int)c->storage_rocksdb_max_background_jobs,
        .no_log = follows,
        .master_key = s->master_key,
    };
    KL_TRY(kl_server_prepare_store(c, &o, err));
    enum kl_rc rc = open_store_files(s, &o, err);
    s->is_store_corrupt = rc == KL_E_CORRUPT;
    KL_TRY(rc);
    KL_TRY(kl_format_load(s->store, o.no_log, err));

    /* A cluster uses many shards, so that they can be distributed over nodes in the future. */
    unsigned shards = kl_server_is_clustered(c) ? CLUSTER_USER_SHARDS : (unsigned)c->storage_user_shards;
    KL_TRY(kl_engine_init_store(s->store, shards, o.no_log, err));
    KL_TRY(kl_user_keys_new(s->store, s->master_key, &s->user_keys, err));
    return kl_catalog_open(s->store, &s->catalog, err);
}

/* Gives the store of a standalone server a format record, unless it has one. The file `format` cannot serve for that,
 * because it is raised before the migration, and is not replicated if the server founds a cluster. */
static enum kl_rc await_migration(struct kl_server *s, unsigned format, struct kl_err *err) {
    struct kl_position at;
    unsigned recorded;
    enum kl_rc rc = kl_commit_log_applied(s->store, &at, err);
    if (rc == KL_E_NOT_FOUND) {
        rc = kl_format_get(s->store, &recorded, err);
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }

    kl_auto_batch *batch = kl_batch_new(s->store);
    kl_format_put(batch, format);
    struct kl_commit commit = {.shard = KL_SHARD_META, .batch = batch};
    struct kl_commit_log *log = kl_commit_log_new(s->store, true);
    rc = kl_commit_log_recover(log, KL_SHARD_META, &commit.last_seq, err);
    if (rc == KL_OK) {
        rc = kl_commit_log_commit(log, &commit, 1, err);
    }
    kl_commit_log_free(log);
    KL_TRY(rc);
    KL_TRY(kl_kv_flush(s->store, KL_CF_META, err)); /* the store of a cluster node has no write-ahead log */
    return kl_format_load(s->store, kl_server_is_clustered(s->config), err);
}

enum kl_rc kl_server_open_for_writing(struct kl_server *s, bool follows, struct kl_err *err) {
    unsigned found;
    KL_TRY(read_format(s->config->storage_data_path, &found, err));
    if (found == 0) {
        KL_TRY(record_format(s->config, err));
    }
    KL_TRY(kl_server_open_store(s, follows, err));
    KL_TRY(kl_server_check_store(s, err));
    if (found != 0 && found < kl_format_previous()) {
        KL_TRY(await_migration(s, found, err));
    }
    (void)kl_fault("format.before_file");
    KL_TRY(record_format(s->config, err));
    (void)kl_fault("format.after_file");
    return KL_OK;
}
