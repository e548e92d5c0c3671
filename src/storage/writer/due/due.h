/* The due list: future work for single partitions, users and records, in the order of its due time. It keeps the cost
 * of background work proportional to activity instead of to the number of users.
 *
 *   KL_META_DUE u8 | shard u16 | due time in seconds i64 | task u8 | id u32 | subject   -> empty
 *
 * Integers are big-endian. `id` is usually a table id or 0. A subject that refers to a user is the user id, optionally
 * followed by a NUL and more bytes, so that an erasure can find it.
 *
 * The list has three lanes, which do not delay each other. The tasks of the slow lane rewrite files or read whole
 * partitions, so a job runs them. Their keys have 2^62 added to the time, and those of the retention lane 2^61.
 *
 * The retention lane deletes rows, which a table may have to postpone for months. Its keys can therefore *wait*: they
 * then have the time KL__DUE_WAITING, which sorts them by table, until kl__due_resume makes them due. A key of that
 * lane that is already due when it is written waits too, because a time from a wrong clock could be far ahead.
 *
 * Code that writes records does not schedule their work. Each task derives its keys from the records that a commit
 * writes, and the keys become part of that commit (due.c). A timer runs the keys that are due (run.c). If the rules
 * change, a scan passes the stored records to the same functions (scan.c).
 *
 * A task must be idempotent, and must report the time of all the work that remains for its id and subject, because a
 * key is omitted if an earlier one is known to exist. */
#ifndef KL_STORAGE_WRITER_DUE_DUE_H
#define KL_STORAGE_WRITER_DUE_DUE_H

#include "storage/writer/writer.h"

/* These values are stored on disk. Keys that are read together run in this order. */
enum kl__due_kind {
    KL__DUE_FLUSH = 1,
    KL__DUE_TOMBSTONES = 2,
    KL__DUE_HISTORY = 3, /* precedes KL__DUE_FILES, because expiring a change releases its files */
    KL__DUE_FILE_COLUMNS = 4,
    KL__DUE_FILES = 5,
    KL__DUE_IDEMPOTENCY = 6,
    KL__DUE_CALLS = 7,
    KL__DUE_STREAMS = 8,
    KL__DUE_SESSION = 9,
    KL__DUE_AGENT_TOKENS = 10,
    KL__DUE_USED_TOKEN = 11,
    KL__DUE_DROPPED_USER = 12,
    KL__DUE_SCRUB = 13, /* the first kind of format 29 */
    KL__DUE_SEGMENTS = 14,
    KL__DUE_POSTINGS = 15,
    KL__DUE_OLD_ROWS = 16,
    KL__DUE_KINDS
};
enum kl__due_lane { KL__DUE_FAST, KL__DUE_SLOW, KL__DUE_RETENTION, KL__DUE_LANES };
/* Returns the lane of a kind. */
static inline enum kl__due_lane kl__due_lane_of(unsigned kind) {
    if (kind == KL__DUE_OLD_ROWS) {
        return KL__DUE_RETENTION;
    }
    return kind == KL__DUE_SEGMENTS || kind == KL__DUE_POSTINGS ? KL__DUE_SLOW : KL__DUE_FAST;
}
#define KL__DUE_WAITING (INT64_C(1) << 60)
#define KL__DUE_RETRY_S 60 /* delay for work that has failed or that waits for a restore */
#define KL__DUE_SUBJECT_MAX (KL_USER_ID_MAX + 32)

/* A decoded key of the due list. */
struct kl__due_key {
    uint16_t shard;
    int64_t at_s;
    uint8_t kind;
    uint32_t id;
    struct kl_slice subject;
};
/* A record that a commit writes or that a scan has found. */
struct kl__due_record {
    struct kl_engine *engine;
    const struct kl_cat *cat;
    int64_t now_s;
    int64_t not_before_s; /* earliest time for work that destroys expired values; later than now_s after an upgrade */
    bool is_scan;
    enum kl_cf cf;
    bool is_first_row; /* this is a row, and the previous row belonged to another partition */
    uint32_t id;       /* the id after the key's scope, or the kind of a record in KL_CF_META */
    struct kl_slice key, value;
    struct kl_slice rest; /* the part of the key after `id` */
};
/* One run of a task. */
struct kl__due_work {
    struct kl_engine *engine;
    struct kl__due_key key;
    struct kl_scope scope;  /* the scope that the key names, unless it belongs to the metadata shard */
    struct kl_table *table; /* set if the task has `needs_table` */
    const _Atomic bool *stop;
    int64_t now_s;
    int64_t next_s; /* output: the time at which the task must run again, or 0 */
    bool has_more;  /* output: the task must run again as soon as its items are committed */
    bool has_failed;
    struct kl__due_shared *shared; /* see shared.h */
};
struct kl__due_task {
    const char *action; /* completes "could not ..." in the log */
    enum kl_cf cf;      /* the column family of the records that `schedule` receives */
    unsigned more_cfs;  /* a bit for each further column family */
    /* The key's id is a table. The key is deleted if the table was dropped, and waits if it is being restored. */
    bool needs_table;
    /* Sets key->at_s if the record causes work. The subject is preset to the record's user, and the id to its table if
     * the task has `needs_table`. Runs on writer threads for every record, so it must not read the store. */
    void (*schedule)(const struct kl__due_record *record, struct kl__due_key *key);
    /* Optional. Does the work on the background thread, and may wait for commits, but makes no remote call. In the
     * other lanes, it runs on a thread of their own, and may do anything. */
    enum kl_rc (*run)(struct kl__due_work *work, struct kl_err *err);
    /* Optional. Does a small amount of work on the writer thread, in the commit that deletes the key. */
    enum kl_rc (*apply)(struct kl__due_work *work, struct kl_batch *batch, struct kl_err *err);
    /* Optional. Applies an item of kl__due_defer (shared.h) on the writer thread. It must not use work->table, and is
     * called again if the item of another key rolls the command back. */
    enum kl_rc (*apply_item)(
        struct kl__due_work *work, struct kl_slice item, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
    unsigned items_per_commit; /* limits the time for which `apply_item` occupies the writer thread */
};

/* Rounds a time up to a multiple of step_s, and at least to the next second, so that nearby times share a key. */
static inline int64_t kl__due_round(int64_t at_ms, int64_t step_s) {
    int64_t step = KL_MAX(step_s, (int64_t)1);
    return (KL_MAX(at_ms, (int64_t)0) / 1000 / step + 1) * step;
}
/* Makes the task run again no later than at_s. */
static inline void kl__due_again(struct kl__due_work *work, int64_t at_s) {
    if (work->next_s == 0 || at_s < work->next_s) {
        work->next_s = at_s;
    }
}

/* Creates e->background.due with the tasks of all modules. */
void kl__due_init(struct kl_engine *e);
/* Frees e->background.due. */
void kl__due_free(struct kl_engine *e);

/* ---- on a writer thread ---- */
/* Adds to each batch the keys for the records that it writes. */
void kl__due_before_commit(struct kl_engine *e, const struct kl_commit *commits, size_t n);
/* Records whether the batches of kl__due_before_commit were committed. */
void kl__due_after_commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, bool committed);
/* Adds a key to the batch of its shard, unless its user is being erased. */
void kl__due_put(struct kl_engine *e, const struct kl__due_key *key);
/* Schedules all tasks of a partition whose records are committed as files (kl_bulk) instead of through a batch.
 * `removes_versions` is true if the commit replaces or deletes rows. */
void kl__due_put_partition(
    struct kl_engine *e, const struct kl_scope *scope, const struct kl_table *t, bool removes_versions);
/* Requests a scan of each table whose due times differ between the catalogs, in the metadata shard's batch. */
void kl__due_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after);

/* ---- on threads that may block ---- */
/* Runs the keys that are due. If that takes long, it yields to the other timers and continues after them. */
void kl__due_run(struct kl_engine *e);
/* Runs all keys of the fast lane that are due, without yielding. */
void kl__due_run_all(struct kl_engine *e);
/* Returns true if the fast lane may have keys that became due more than a minute ago. Any thread. */
bool kl__due_is_behind(struct kl_engine *e);
/* Returns true if a key of the slow lane is due, and no thread is running that lane. */
bool kl__due_has_slow_work(struct kl_engine *e);
/* Runs a lane's keys for about duration_ms, or until *stop is set. Returns true if more may be due. */
bool kl__due_run_lane(struct kl_engine *e, enum kl__due_lane lane, int64_t duration_ms, const _Atomic bool *stop);
/* Makes the waiting keys due, except for those of the tables that must still wait, each of which costs one seek in each
 * shard. Must not run concurrently with the retention lane. */
enum kl_rc kl__due_resume(
    struct kl_engine *e, bool (*must_wait)(struct kl_engine *e, uint32_t table), struct kl_err *err);
/* Continues the pending scan, if there is one, and yields like kl__due_run. */
void kl__due_scan(struct kl_engine *e);
/* Deletes the keys of the users in the map, who are being erased. Reads their shards and the internal ones. */
enum kl_rc kl__due_erase_users(struct kl_engine *e, const struct kl_map *users, struct kl_err *err);

#endif
