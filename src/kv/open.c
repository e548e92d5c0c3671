/* Opening and closing the database. No other caller may use the store meanwhile.
 *
 * Opening is also crash recovery, in two steps. RocksDB replays its write-ahead log, which restores whole commits only
 * (options.c). kl_kv__recover_bulks then completes any large commit whose record is still in the store (bulk.c). Both
 * steps can be repeated if the server crashes again. */
#include "kv/deleted.h"
#include "kv/internal.h"
#include "kv/monitor.h"
#include "kv/newest_log.h"
#include "kv/value_cache.h"
#include "os/os.h"
#include <stdlib.h>

#define VALUE_CACHE_BYTES_MAX ((size_t)16 << 20) /* a range deletion visits the whole cache of point reads */
#define DEFAULT_CACHE_BYTES ((size_t)32 << 20)
#define DEFAULT_BULK_OPS 20000 /* smaller batches commit just as fast without ingesting table files */
/* Amount by which the priority of RocksDB's threads is lowered in favor of writer threads and event loops, which
 * clients wait for. This gains 10% in throughput for INSERTs of 1,000 rows. A much lower priority makes writers wait
 * for flushes: with 5, p99 latency doubles while SELECTs use the remaining CPU. */
#define BACKGROUND_LOWERED 2

static rocksdb_cache_t *create_cache(size_t bytes) {
    rocksdb_lru_cache_options_t *o = rocksdb_lru_cache_options_create();
    rocksdb_lru_cache_options_set_capacity(o, bytes);
    rocksdb_lru_cache_options_set_num_shard_bits(o, 4);
    rocksdb_cache_t *cache = rocksdb_cache_create_lru_opts(o);
    rocksdb_lru_cache_options_destroy(o);
    return cache;
}

/* Opens the RocksDB database with all column families. If the disk is full, first frees the space reserved for startup
 * (reserve.c). */
static enum kl_rc open_families(struct kl_kv *s, const struct kl_kv_options *options, struct kl_err *err) {
    size_t write_buffer = options->write_buffer_bytes ? options->write_buffer_bytes : KL_KV__WRITE_BUFFER_BYTES;
    write_buffer = KL_MAX(write_buffer, KL_KV__WRITE_BUFFER_MIN);
    s->headroom_bytes = write_buffer;
    KL_TRY(kl_kv__open_inventory(s, err));
    KL_TRY(kl_kv__open_keys(s, options->master_key, err));
    KL_TRY(kl_kv__find_log_end(s, err));
    KL_TRY(kl_kv__use_reserve(s, err));

    rocksdb_options_t *db = kl_kv__db_options(options, write_buffer);
    kl_kv__env_select(s->env, db);
    enum kl_rc rc = kl_kv__verify_unlisted(s, db, err);
    if (rc != KL_OK) {
        rocksdb_options_destroy(db);
        return rc;
    }
    rocksdb_options_t *per_family[KL_CF_COUNT + 1];
    const char *names[KL_CF_COUNT + 1];
    rocksdb_column_family_handle_t *handles[KL_CF_COUNT + 1] = {0};
    for (int i = 0; i < KL_CF_COUNT; i++) {
        names[i] = kl_kv__family_name(i);
        per_family[i] = kl_kv__family_options((enum kl_cf)i, s->cache, write_buffer);
    }
    names[KL_CF_COUNT] = "default";
    per_family[KL_CF_COUNT] = kl_kv__family_options(KL_CF_META, s->cache, write_buffer);

    /* This call replays the write-ahead log. */
    char *error = NULL;
    s->db = rocksdb_open_column_families(
        db, s->path, KL_CF_COUNT + 1, names, (const rocksdb_options_t *const *)per_family, handles, &error);
    for (int i = 0; i <= KL_CF_COUNT; i++) {
        rocksdb_options_destroy(per_family[i]);
    }
    rocksdb_options_destroy(db);
    if (error) {
        s->db = NULL;
        rc = kl_kv__error(error, "cannot open the store", err);
        if (rc == KL_E_CORRUPT) {
            kl_err_hint(err,
                "A file in %.120s is corrupt. Nothing was changed. Restore the file, or restore from a backup.",
                s->path);
        }
        return rc;
    }

    memcpy(s->cf, handles, sizeof(s->cf));
    for (int i = 0; i < KL_CF_COUNT; i++) {
        s->cf_id[i] = rocksdb_column_family_handle_get_id(s->cf[i]);
    }
    s->cf_default = handles[KL_CF_COUNT];
    s->cf_id[KL_CF_COUNT] = rocksdb_column_family_handle_get_id(s->cf_default);
    return KL_OK;
}

struct open_task {
    struct kl_kv *store;
    const struct kl_kv_options *options;
    struct kl_err *err;
    enum kl_rc rc;
};

static void *open_main(void *arg) {
    struct open_task *o = arg;
    kl_thread_lower_priority(BACKGROUND_LOWERED);
    o->rc = open_families(o->store, o->options, o->err);
    return NULL;
}

/* Opens the database on a temporary thread with lowered priority, which the background threads that RocksDB starts
 * inherit. The calling thread cannot be used because a lowered priority cannot be raised again. */
static enum kl_rc open_lowered(struct open_task *o) {
    pthread_t thread;
    if (pthread_create(&thread, NULL, open_main, o) != 0) {
        return kl_fail(o->err, KL_E_NOMEM, "cannot open the store: cannot start a thread");
    }
    pthread_join(thread, NULL);
    return o->rc;
}

/* Initializes the commit lock with writer preference, so that small commits, which share it, cannot starve a large
 * commit, which needs it exclusively. */
static void init_commit_lock(pthread_rwlock_t *lock) {
    pthread_rwlockattr_t attr;
    pthread_rwlockattr_init(&attr);
    pthread_rwlockattr_setkind_np(&attr, PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP);
    pthread_rwlock_init(lock, &attr);
    pthread_rwlockattr_destroy(&attr);
}

/* Creates the options for reads and writes. kl_kv_close destroys them. */
static void create_access_options(struct kl_kv *s) {
    s->read_latest = rocksdb_readoptions_create();
    s->write_unsynced = rocksdb_writeoptions_create();
    s->write_synced = rocksdb_writeoptions_create();
    s->write_ranges = rocksdb_writeoptions_create();

    /* A store without a write-ahead log has nothing to sync. In a cluster, the Raft log makes its commits durable. */
    rocksdb_writeoptions_set_sync(s->write_synced, !s->no_log);
    rocksdb_writeoptions_set_sync(s->write_ranges, !s->no_log);
    rocksdb_writeoptions_disable_WAL(s->write_synced, s->no_log);
    rocksdb_writeoptions_disable_WAL(s->write_ranges, s->no_log);
    rocksdb_writeoptions_disable_WAL(s->write_unsynced, s->no_log);

    /* With insert hints, concurrent writers each continue from their previous key instead of searching the memtable
     * from the top. RocksDB shares one hint between keys and range deletions, although they are in different lists, so
     * batches with a range deletion use write_ranges, which has no hint. */
    rocksdb_writeoptions_set_memtable_insert_hint_per_batch(s->write_synced, 1);
}

enum kl_rc kl_kv_open(const struct kl_kv_options *options, struct kl_kv **ret, struct kl_err *err) {
    KL_TRY(kl_dir_create(options->path, 0700, err));

    struct kl_kv *s = kl_xcalloc(1, sizeof(*s));
    s->path = kl_xstrdup(options->path);
    s->newest_log = kl_kv__newest_log_new(s->path);
    if (options->no_log) {
        s->bulk_ops = SIZE_MAX; /* a large commit needs the write-ahead log for its commit record */
    } else {
        s->bulk_ops = options->bulk_ops > 0 ? options->bulk_ops : DEFAULT_BULK_OPS;
    }
    pthread_mutex_init(&s->before_lock, NULL);
    s->recent = kl_kv__recent_new();
    s->gaps = kl_gaps__new();
    pthread_mutex_init(&s->keys_lock, NULL);
    pthread_mutex_init(&s->checkpoint_lock, NULL);
    pthread_mutex_init(&s->retained_lock, NULL);
    pthread_mutex_init(&s->watches_lock, NULL);
    pthread_mutex_init(&s->deleted_lock, NULL);
    init_commit_lock(&s->commits);
    s->no_log = options->no_log;
    s->reclaimer = kl_pool_new(&(struct kl_pool_options){.name = "reclaim", .threads = 1, .capacity = 1});
    size_t cache_bytes = options->block_cache_bytes ? options->block_cache_bytes : DEFAULT_CACHE_BYTES;
    size_t value_bytes = KL_MIN(cache_bytes / 8, VALUE_CACHE_BYTES_MAX);
    s->values = kl_value_cache__new(value_bytes);
    s->cache = create_cache(cache_bytes - value_bytes);

    /* The store is returned only after recovery, so no reader sees part of a large commit, and no commit can be
     * overwritten by its replay. */
    struct open_task o = {.store = s, .options = options, .err = err};
    enum kl_rc rc = open_lowered(&o);
    if (rc == KL_OK) {
        create_access_options(s);
        rc = kl_kv__recover_bulks(s, err);
    }
    if (rc == KL_OK) {
        rc = kl_kv__recheck_corruption(s, err);
    }
    if (rc == KL_OK) {
        rc = kl_kv__load_deleted(s, err);
    }
    if (rc == KL_OK) {
        rc = kl_kv__start_monitor(s, err);
    }
    if (rc != KL_OK) {
        kl_kv_close(s);
        return rc;
    }
    *ret = s;
    return KL_OK;
}

/* Syncs the write-ahead log unless the store has failed, and closes the column families and the database. */
static void close_db(struct kl_kv *s) {
    kl_snapshot_release(s, s->before); /* a failed large commit leaves this snapshot behind */
    if (!kl_kv_failed(s)) {
        /* Sync the log, so that unsynced commits survive a power failure after a clean shutdown. Without a log,
         * RocksDB flushes the memtables when it closes. An error is ignored because there is no caller to report it
         * to. */
        char *error = NULL;
        rocksdb_flush_wal(s->db, 1, &error);
        rocksdb_free(error);
    }

    if (s->is_reclaiming || s->slow_index.next_ns == INT64_MAX) {
        /* Abort the compaction, which could take minutes, and any wait for a flush. */
        rocksdb_cancel_all_background_work(s->db, 0);
        s->failed = true;
    }
    kl_pool_stop(s->reclaimer);

    for (int i = 0; i < KL_CF_COUNT; i++) {
        rocksdb_column_family_handle_destroy(s->cf[i]);
    }
    rocksdb_column_family_handle_destroy(s->cf_default);
    rocksdb_close(s->db);
}

void kl_kv_close(struct kl_kv *s) {
    if (!s) {
        return;
    }
    kl_kv__monitor_free(s->monitor);
    if (s->db) {
        kl_kv__save_corruption(s);
        close_db(s);
    }
    if (s->read_latest) {
        rocksdb_readoptions_destroy(s->read_latest);
        rocksdb_writeoptions_destroy(s->write_synced);
        rocksdb_writeoptions_destroy(s->write_ranges);
        rocksdb_writeoptions_destroy(s->write_unsynced);
    }
    kl_pool_free(s->reclaimer);
    rocksdb_cache_destroy(s->cache);
    kl_kv__env_free(s->env);
    kl_kv__newest_log_free(s->newest_log);
    kl_kv__inventory_free(s->inventory);
    kl_keyset_free(s->keys);
    pthread_rwlock_destroy(&s->commits);
    pthread_mutex_destroy(&s->before_lock);
    kl_kv__recent_free(s->recent);
    kl_gaps__free(s->gaps);
    kl_value_cache__free(s->values);
    pthread_mutex_destroy(&s->keys_lock);
    pthread_mutex_destroy(&s->checkpoint_lock);
    pthread_mutex_destroy(&s->retained_lock);
    pthread_mutex_destroy(&s->watches_lock);
    pthread_mutex_destroy(&s->deleted_lock);
    free(s->corruption);
    free(s->retained);
    free(s->path);
    free(s);
}
