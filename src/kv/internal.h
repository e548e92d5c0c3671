/* Declarations shared by the files in src/kv: the internal state of the store and the translation of RocksDB
 * errors. */
#ifndef KL_KV_INTERNAL_H
#define KL_KV_INTERNAL_H

#include "crypto/keyset.h"
#include "kv/batch_memory.h"
#include "kv/corruption.h"
#include "kv/encryption.h"
#include "kv/kv.h"
#include "kv/skip.h"
#include "os/os.h"
#include <pthread.h>
#include <rocksdb/c.h>
#include <stdatomic.h>
#include <stdio.h>

struct kl_kv {
    /* The fields from here through headroom_bytes are set by kl_kv_open and are read-only afterward. */
    rocksdb_t *db;
    rocksdb_column_family_handle_t *cf[KL_CF_COUNT];
    uint32_t cf_id[KL_CF_COUNT + 1]; /* RocksDB's ids of the column families; the last one is the id of cf_default */
    /* the "default" column family, which RocksDB requires; see scrub.c, bulk.c and deleted.c for its uses */
    rocksdb_column_family_handle_t *cf_default;
    rocksdb_cache_t *cache;
    rocksdb_readoptions_t *read_latest;
    /* write_ranges is for synced commits that contain a range deletion */
    rocksdb_writeoptions_t *write_synced, *write_unsynced, *write_ranges;
    char *path;
    struct kl_keyset *keys; /* NULL without a master key */
    struct kl_kv__env *env;
    struct kl_kv__inventory *inventory;
    struct kl_kv__newest_log *newest_log;
    size_t bulk_ops;         /* number of operations from which a batch is committed by ingesting table files */
    bool no_log;             /* the write-ahead log is disabled, so all column families must be flushed atomically */
    uint64_t headroom_bytes; /* free disk space that commits must leave unused; see disk_space.c */
    /* True if the file that reserves disk space for startup exists, or if the file system cannot allocate it. */
    atomic_bool has_reserve;
    _Atomic int64_t ample_until_ns;    /* monotonic time until which commits need not measure the free space */
    _Atomic uint64_t unmeasured_bytes; /* size of the commits since it was last measured */
    atomic_bool is_low;                /* free disk space was below twice headroom_bytes at the last check */
    atomic_bool is_stalled;            /* RocksDB rejected a write because it ran out of disk space for a table file */
    atomic_bool has_unsynced;          /* a commit has skipped its sync since the monitor last synced the log */
    atomic_bool failed; /* a write has failed and the store is read-only; set by any thread, never cleared */
    struct kl_kv_corruption *_Atomic corruption; /* owned; set at most once, by any thread */
    /* time since which a deadlock has been suspected, or 0; used only by kl_kv_is_deadlocked */
    int64_t suspect_since_ns;
    /* deleted data whose disk space has not been reclaimed yet; see deleted.h and reclaim.c */
    struct kl_kv__deleted {
        _Atomic uint64_t bytes;       /* its approximate size */
        _Atomic uint64_t saved_bytes; /* the size in the stored record; written under deleted_lock */
        /* The remaining fields belong to kl_kv_poll_disk, and to reclaim_task while is_reclaiming is set. */
        uint64_t polled_bytes; /* value of `bytes` at the previous poll */
        uint64_t due_bytes;    /* the part of `bytes` that the next compaction removes, or 0 if none is due */
        uint64_t position;     /* those deletions precede this position */
        int64_t next_ns;       /* earliest time of the next compaction */
    } deleted[KL_CF_COUNT];
    pthread_mutex_t deleted_lock;
    struct kl_kv__monitor *monitor;
    struct kl_pool *reclaimer; /* the thread that compacts deleted data, started on first use */
    atomic_bool is_reclaiming; /* reclaim_task is queued or running, and owns the next two fields */
    struct kl_task reclaim_task;
    enum kl_cf reclaim_cf; /* the column family that reclaim_task compacts */
    /* the compaction of an index whose deleted entries slow iterators down; see reclaim.c */
    struct kl_kv__slow_index {
        _Atomic uint64_t skipped; /* deleted entries that iterators have stepped over since the last compaction */
        _Atomic int64_t next_ns;  /* earliest time of the next compaction; INT64_MAX from a selection until its end */
        atomic_bool is_selected;  /* an iterator has set cf and prefix, and kl_kv_poll_disk has yet to post the task */
        atomic_bool is_compacting;
        struct kl_task task;
        enum kl_cf cf;
        struct kl_key prefix;
    } slow_index;
    /* the last number assigned to a large commit (one that ingests table files); see bulk.c */
    _Atomic uint64_t last_bulk;
    _Atomic uint64_t snapshot_recalls, untrusted_recalls;
    _Atomic int64_t snapshot_max_age_ms;
    atomic_uint tuned_families;       /* number of column families whose options a scrub has changed */
    _Atomic bool cancels_compactions; /* see kl_kv_cancel_compactions */
    /* false if the last call of kl_kv_trim_log reported that the write-ahead log has no reader */
    atomic_bool log_has_reader;
    void (*drain)(void *ctx, const _Atomic bool *stop); /* see kl_kv_set_log_drain; may be NULL */
    void *drain_ctx;
    pthread_mutex_t keys_lock; /* keeps keys from being retired until a checkpoint has linked the keyset */
    pthread_mutex_t retained_lock;
    /* the large commits whose operations files (bulk.c) readers of the write-ahead log still need, oldest first */
    struct kl_kv__retained {
        uint64_t number, position;
    } * retained; /* retained, n_retained and cap_retained are protected by retained_lock */
    size_t n_retained, cap_retained;
    /* Ordinary commits hold this lock in shared mode. A large commit, which ingests files, holds it exclusively. */
    pthread_rwlock_t commits;
    pthread_mutex_t checkpoint_lock; /* keeps a checkpoint from containing part of a commit (split_commit.h) */
    atomic_uint manual_flushes;      /* number of calls in progress that may flush; see kl_kv__begin_manual_flush */
    /* a counter that is odd while a large commit ingests its files; reads of the latest state then use the snapshot
     * `before` */
    _Atomic uint64_t epoch;
    pthread_mutex_t before_lock;
    struct kl_snapshot *before; /* snapshot taken just before the large commit in progress; protected by before_lock */
    _Atomic uint64_t keys_visited; /* see counters.h */
    pthread_mutex_t watches_lock;
    struct kl_commit_watch *watches; /* see ingest.h; protected by watches_lock */
    struct kl_kv__recent *recent;
    struct kl_gaps *gaps;
    struct kl_value_cache *values;
    _Atomic uint64_t started_commit;  /* the number of the latest commit; written under the lock of `recent` */
    _Atomic uint64_t finished_commit; /* all commits up to this number (recent.h) have finished */
};

/* A reference-counted RocksDB snapshot. It includes read options that are bound to the snapshot, so that a point read
 * does not have to create any. */
struct kl_snapshot {
    const rocksdb_snapshot_t *snap;
    rocksdb_readoptions_t *read;
    _Atomic uint32_t refs;
    uint64_t commit;            /* the snapshot contains all commits up to this number (recent.h) */
    uint64_t position;          /* it contains no operation after this position */
    bool is_exact;              /* it also contains every operation up to `position` */
    _Atomic int64_t shared_seq; /* see kl_snapshot_shared_seq */
};

/* ---- recent.c ---- */
/* Creates the record of recent commits, which the caller frees with kl_kv__recent_free. */
struct kl_kv__recent *kl_kv__recent_new(void);
/* Frees the record. No commit may be in progress. */
void kl_kv__recent_free(struct kl_kv__recent *r);
/* A commit in progress. */
struct kl_kv__commit {
    struct kl_kv__commit *next;
    uint64_t number, position;
};
/* Records what the batches change, before they are written. *c must stay valid until kl_kv__commit_end. */
void kl_kv__commit_begin(struct kl_kv *s, struct kl_batch *const *batches, size_t n, struct kl_kv__commit *c);
/* Records that the commit is visible, or has failed. */
void kl_kv__commit_end(struct kl_kv *s, struct kl_kv__commit *c, bool has_succeeded);

/* ---- reading the latest state (latest.c) ---- */
/* State of one read of the latest data. The read must be retried if kl_kv__latest_end reports that a large commit
 * overlapped it, because such a commit is not applied atomically. */
struct kl_kv__latest {
    uint64_t epoch;
    struct kl_snapshot *snap; /* snapshot that the read must use, or NULL to read without a snapshot */
};
/* Begins a read of the latest state. The result holds a snapshot reference if a large commit is in progress. */
struct kl_kv__latest kl_kv__latest_begin(struct kl_kv *s);
/* Ends the read and releases its snapshot. Returns false if the read may have seen part of a large commit and must be
 * retried. */
bool kl_kv__latest_end(struct kl_kv *s, struct kl_kv__latest *l);
/* Hides all further writes from readers until kl_kv__publish_writes. The caller must hold the commits lock
 * exclusively. */
void kl_kv__hide_writes(struct kl_kv *s);
/* Makes the writes since kl_kv__hide_writes visible, all at once. */
void kl_kv__publish_writes(struct kl_kv *s);

/* Disables RocksDB's per-thread performance counters, which slow a scan down by 6% (but see skip.c). Called by every
 * function that can be a thread's first use of the store. */
static inline void kl_kv__disable_counters(void) {
    static __thread bool done;
    if (!done) {
        rocksdb_set_perf_level(rocksdb_disable);
        done = true;
    }
}

#define KL_KV__MANIFEST_BYTES ((size_t)1 << 20) /* size at which RocksDB starts a new MANIFEST (its list of files) */
/* Makes every commit write to all column families, until kl_kv__end_manual_flush. Must enclose each call of RocksDB
 * that can flush, including checkpoints and manual compactions. Does nothing if the store has a write-ahead log.
 *
 * RocksDB 7.8 selects the nonempty column families for an atomic flush before it blocks writers (RocksDB pull request
 * 11148). A commit in between could otherwise have its log position flushed, but not its keys in a column family that
 * was empty, and a crash would lose those keys.
 *
 * Overlapping flushes must also select the same column families, including the default one. RocksDB 7.8 stores the
 * reason for a flush in each column family, and aborts if a later request changes it for only some column families of
 * a queued request (RocksDB pull request 11111).
 *
 * Any thread; the caller must not hold the commits lock. */
void kl_kv__begin_manual_flush(struct kl_kv *s);
/* Puts or deletes a key in the default column family, without a sync. It is safe during another thread's flush. */
enum kl_rc kl_kv__write_default(struct kl_kv *s, struct kl_slice key, bool is_present, struct kl_err *err);
/* Ends the effect of one call of kl_kv__begin_manual_flush. */
void kl_kv__end_manual_flush(struct kl_kv *s);
/* Creates a checkpoint in the new directory `path`. Returns RocksDB's error string, which the caller frees, or NULL. */
char *kl_kv__create_checkpoint(struct kl_kv *s, const char *path);
/* Compacts a key range through all levels, or the whole column family if the bounds are KL_SLICE_NONE. Files that are
 * already in the last level are rewritten only if newer data overlaps them, or if `force` is true. Errors are not
 * reported; use kl_kv__background_errors to detect them. */
void kl_kv__compact(
    struct kl_kv *s, rocksdb_column_family_handle_t *cf, struct kl_slice from, struct kl_slice to, bool force);
/* Drains the readers of the log, and deletes the log files that were archived before the call. */
enum kl_rc kl_kv__scrub_log(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err);
/* Flushes all column families and waits for the result. The flush is atomic if the store has no write-ahead log. */
enum kl_rc kl_kv__flush_all(struct kl_kv *s, struct kl_err *err);
/* Returns KL_E_IO if an earlier write has failed. Called before anything is written. */
enum kl_rc kl_kv__check_not_failed(struct kl_kv *s, struct kl_err *err);
/* Returns an integer property of a column family, or 0 if RocksDB does not have that property. */
uint64_t kl_kv__property(struct kl_kv *s, rocksdb_column_family_handle_t *cf, const char *name);
/* Returns the number of files in level 0 of a column family, or UINT64_MAX if it is unknown. */
uint64_t kl_kv__level0_files(struct kl_kv *s, enum kl_cf cf);
/* Returns the number of flushes and compactions that have failed since the store was opened. */
uint64_t kl_kv__background_errors(struct kl_kv *s);
/* Returns true if a flush of the column family has been requested and has not completed. */
bool kl_kv__is_flushing(struct kl_kv *s, rocksdb_column_family_handle_t *cf);

/* ---- the reserve file (reserve.c) ---- */
/* Releases space from the reserve file, which holds disk space for startup, if the disk is too full to start. Call it
 * before opening the database. Returns KL_E_DISK_FULL if the disk is full and there is no reserve file. */
enum kl_rc kl_kv__use_reserve(const struct kl_kv *s, struct kl_err *err);
/* Creates the file that reserves disk space for the next startup of the database at `path`, if the disk has enough
 * space. `headroom` is kl_kv.headroom_bytes. Returns false if the file is missing because space is low, so that the
 * caller should try again later. */
bool kl_kv__create_reserve(const char *path, uint64_t headroom);

/* Converts a RocksDB error string to a result code, sets err to "<doing>: <error>", and frees the string.
 * KL_E_DISK_FULL means that nothing was written and that RocksDB will recover by itself. */
enum kl_rc kl_kv__error(char *rocks_error, const char *doing, struct kl_err *err);
/* Handles the outcome of a write; `error` is RocksDB's error string or NULL. Any error other than KL_E_DISK_FULL makes
 * the store read-only. */
enum kl_rc kl_kv__end_write(struct kl_kv *s, char *error, const char *doing, struct kl_err *err);
/* Writes a batch that is serialized in RocksDB's format. Errors are handled by kl_kv__end_write. */
enum kl_rc kl_kv__write(
    struct kl_kv *s, struct kl_slice rep, const rocksdb_writeoptions_t *options, struct kl_err *err);

/* ---- corruption.c ---- */
/* Converts the error of an access to the store's own files like kl_kv__error, and records it if data is lost. */
enum kl_rc kl_kv__store_error(struct kl_kv *s, char *rocks_error, const char *doing, struct kl_err *err);
/* Records on disk that the store is corrupt, if it is. Blocks. */
void kl_kv__save_corruption(struct kl_kv *s);
/* Verifies all table files at startup if the store was corrupt before. Finding a corrupt file is not an error. */
enum kl_rc kl_kv__recheck_corruption(struct kl_kv *s, struct kl_err *err);

/* ---- inventory.c ---- */
/* Sets s->inventory, also after an error. Returns KL_E_CORRUPT if RocksDB would mistake the store for a new one, or for
 * an older state of it. Changes no file. */
enum kl_rc kl_kv__open_inventory(struct kl_kv *s, struct kl_err *err);
/* Handles a store without a valid inventory. Returns KL_E_CORRUPT if its MANIFEST proves that a log is missing, and
 * otherwise logs a warning. `options` are those of the database, which decrypt the MANIFEST. Changes no file. */
enum kl_rc kl_kv__verify_unlisted(struct kl_kv *s, const rocksdb_options_t *options, struct kl_err *err);
struct kl_kv__listed_file;
/* Gets the newest log of a store that is being opened, or the number 0. Returns true if it is listed. */
bool kl_kv__inventory_newest_log(struct kl_kv__inventory *inv, struct kl_kv__listed_file *ret);
/* Reports that a corrupt file prevents the store from opening. Returns KL_E_CORRUPT. */
enum kl_rc kl_kv__fail_corrupt(const char *path, const char *problem, struct kl_err *err);
/* Writes and syncs the inventory if a log has newly synced bytes. After a failure, the next call retries. */
void kl_kv__inventory_record(struct kl_kv__inventory *inv);
/* Durably records that table files depend on the synced part of the newest log, so its loss cannot be accepted. */
void kl_kv__inventory_pin(struct kl_kv__inventory *inv);
/* Writes pending changes and frees the inventory, after the database has been closed. Accepts NULL. */
void kl_kv__inventory_free(struct kl_kv__inventory *inv);

/* ---- newest_log.c, torn_log.c ---- */
/* Returns the path of a write-ahead log that is not archived. The caller frees it. */
char *kl_kv__log_path(const char *dir, uint64_t number);
/* Passes the logical end of the newest log to s->newest_log, after the inventory and the keys have been opened. Returns
 * KL_E_CORRUPT if the log has damage that no interrupted write explains. Changes no file. */
enum kl_rc kl_kv__find_log_end(struct kl_kv *s, struct kl_err *err);

/* ---- scrub.c ---- */
/* Starts a new MANIFEST and write-ahead log, and deletes the files that are no longer used. */
enum kl_rc kl_kv__renew_logs(struct kl_kv *s, struct kl_err *err);

/* ---- encryption.c ---- */
/* Sets s->keys and s->env. Fails without changing anything if the store requires another master key. */
enum kl_rc kl_kv__open_keys(struct kl_kv *s, const struct kl_master_key *master, struct kl_err *err);
/* Adds the keyset, if there is one, to the directory of a checkpoint. */
enum kl_rc kl_kv__link_keys(const struct kl_kv *s, const char *checkpoint, struct kl_err *err);

/* ---- options.c ---- */
#define KL_KV__WRITE_BUFFER_BYTES ((size_t)64 << 20) /* default total size of the write buffers */
#define KL_KV__WRITE_BUFFER_MIN ((size_t)1 << 20)
/* Returns the RocksDB name of a column family, as a static string. */
const char *kl_kv__family_name(int cf);
/* Creates the RocksDB options for a column family. The caller destroys them. */
rocksdb_options_t *kl_kv__family_options(enum kl_cf cf, rocksdb_cache_t *cache, size_t write_buffer);
/* Creates the options for writing table files of a column family. The caller destroys them. */
rocksdb_options_t *kl_kv__table_options(struct kl_kv *s, enum kl_cf cf);
/* Creates the database-wide RocksDB options. The caller destroys them. */
rocksdb_options_t *kl_kv__db_options(const struct kl_kv_options *options, size_t write_buffer);

/* ---- bulk.c ---- */
/* Keys in the "default" column family. They mark the RocksDB writes that belong to a large commit (one that ingests
 * table files). */
#define KL_KV__BULK "bulk "   /* followed by a number: key of the record that marks a large commit as unfinished */
#define KL_KV__REPLAY "again" /* key that marks a batch as a replay of a large commit; it is the batch's first key */
/* A reader for the operations file of a large commit: a copy of its operations for recovery, stored as a series of
 * batches ("pieces"). */
struct kl_kv__pieces {
    struct kl_crypto_reader *file; /* the operations file, or NULL if it is not open */
    char *piece;
    size_t cap;
};
/* Opens the operations file of the large commit with this decimal number. Returns KL_E_NOT_FOUND if the file no longer
 * exists. */
enum kl_rc kl_kv__pieces_open(struct kl_kv *s, struct kl_slice number, struct kl_kv__pieces *ret, struct kl_err *err);
/* Reads the next batch from an operations file. It is in RocksDB's format and valid until the next call. Returns
 * KL_E_END at the end of the file. */
enum kl_rc kl_kv__pieces_next(struct kl_kv__pieces *p, struct kl_slice *ret, struct kl_err *err);
void kl_kv__pieces_close(struct kl_kv__pieces *p); /* Closes the file, if it is open. */
/* Deletes the retained operations files (bulk.c) of large commits before the log position `before`, and then the oldest
 * ones until the rest total at most `most` bytes. */
void kl_kv__trim_bulks(struct kl_kv *s, uint64_t before, uint64_t most);
/* Notes whether the commit records of the large commits in `batches` may be on disk, in which case recovery needs their
 * files. Call it with true before committing, because recovery may find a record even if the commit fails. Call it with
 * false if the commit is known to have written nothing. */
void kl_kv__record_bulks(struct kl_batch *const *batches, size_t n, bool recorded);
/* Completes the large commits in `batches` by ingesting their table files and deleting the records that mark them as
 * unfinished. Call it after the batches are committed and before they become visible. */
enum kl_rc kl_kv__ingest_bulks(struct kl_kv *s, struct kl_batch *const *batches, size_t n, struct kl_err *err);
/* Completes the large commits that a crash interrupted, and deletes leftover table files. Called at startup. */
enum kl_rc kl_kv__recover_bulks(struct kl_kv *s, struct kl_err *err);

/* ---- batch.c ---- */
struct kl_batch__op {
    uint32_t hash;
    uint32_t chain;  /* 1 + index of the previous operation in the same hash chain, or 0 if there is none */
    uint32_t key_at; /* offset in the batch's buffer, where the value's length and the value follow the key */
    uint32_t value_len;
    uint32_t key_len : KL_BATCH_KEY_BITS;
    uint32_t cf : 4;
    uint32_t at : 3; /* the parts of the operation that contain a _seq, as flags of enum kl_seq_at */
    bool del : 1;
    bool range : 1;       /* deletes all keys in [key, value) */
    bool is_borrowed : 1; /* the buffer has a pointer to the value instead of the value */
};
/* Returns the store that the batch belongs to. */
struct kl_kv *kl_batch__store(const struct kl_batch *b);
/* Returns the operations in the order in which they were added. The array is valid until the batch changes. */
const struct kl_batch__op *kl_batch__ops(const struct kl_batch *b, size_t *ret_n);
/* Returns the key of an operation. It is valid until the batch changes. */
struct kl_slice kl_batch__key(const struct kl_batch *b, const struct kl_batch__op *op);
/* Returns the value of an operation. It is valid until the batch changes. */
struct kl_slice kl_batch__value(const struct kl_batch *b, const struct kl_batch__op *op);
/* Size of the header that precedes the operations in RocksDB's batch format. */
#define KL_BATCH__HEADER 12
/* Returns the size of an operation in RocksDB's format. */
size_t kl_batch__op_bytes(const struct kl_batch__op *op);
/* Returns the batch serialized in RocksDB's format. The bytes are valid until the batch changes. The batch must be
 * unsorted, and have no borrowed values. */
struct kl_slice kl_batch__rep(struct kl_batch *b);
/* Returns the snapshot that reads through the batch use, or NULL for the latest state. */
struct kl_snapshot *kl_batch__snapshot(const struct kl_batch *b);
/* Returns true if an operation on a row or a segment is in the partition with this prefix. */
bool kl_batch__has_prefix(const struct kl_batch *b, enum kl_cf cf, struct kl_slice prefix);
/* Returns true if the batch contains a range deletion. */
bool kl_batch__has_range(const struct kl_batch *b);
/* Appends a copy of an operation of `from`, replacing provisional _seq values with final ones from `seqs`. The
 * operation must not be a range deletion. Returns the copy. */
const struct kl_batch__op *kl_batch__append_op(struct kl_batch *to, const struct kl_batch *from,
    const struct kl_batch__op *op, const struct kl_snowflake_block *seqs);
/* Attaches a large commit (bulk.c) to the batch, and adds its commit record under the key `name`. The batch borrows
 * `bulk`. */
void kl_batch__attach_bulk(struct kl_batch *b, struct kl_bulk *bulk, struct kl_slice name);
struct kl_bulk *kl_batch__bulk(const struct kl_batch *b); /* Returns the large commit attached to the batch, or NULL. */

/* ---- overlay.c ---- */
/* An iterator that merges the newest operation for each key of a batch with an iterator over the store. */
struct kl_overlay;
/* Creates an iterator that merges the batch's keys in this column family and prefix with the store iterator `base`.
 * The bounds of `base` must be within the prefix, and also apply to the batch. The caller still owns `base`. */
struct kl_overlay *kl_overlay__new(struct kl_batch *b, struct kl_kv__skip *base, enum kl_cf cf, struct kl_slice prefix);
void kl_overlay__free(struct kl_overlay *o); /* Frees the overlay. Accepts NULL. */
/* Moves to the first key that is >= key. */
void kl_overlay__seek(struct kl_overlay *o, struct kl_slice key);
/* Moves to the last key. */
void kl_overlay__seek_last(struct kl_overlay *o);
/* Moves to the next key. The overlay must be valid. */
void kl_overlay__next(struct kl_overlay *o);
/* Moves to the previous key. The overlay must be valid. */
void kl_overlay__prev(struct kl_overlay *o);
/* Returns true if the overlay is positioned at a key. */
bool kl_overlay__valid(const struct kl_overlay *o);
/* Returns the current key, which is valid until the next move. */
struct kl_slice kl_overlay__key(const struct kl_overlay *o);
/* Returns the current value, which is valid until the next move. */
struct kl_slice kl_overlay__value(const struct kl_overlay *o);

#endif
