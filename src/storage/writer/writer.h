/* Shards and their writer threads. */
#ifndef KL_STORAGE_WRITER_H
#define KL_STORAGE_WRITER_H

#include "commit/commit.h"
#include "sql/plan/lock_mode.h"
#include "storage/writer/locks/locker.h"
#include "storage/writer/state.h"
#include "storage/writer/thread_kind.h"

struct kl_access_path;
struct kl_subquery;

#define KL__DRAIN_MAX 512                  /* maximum number of commands in one batch */
#define KL__BATCH_BYTES ((size_t)16 << 20) /* larger pending batches are committed before the next command */
#define KL__WRITER_BOX 8192                /* number of writes that fill a writer's queue; see turns.h */
#define KL__POOL_BOX 4096                  /* capacity of the query pool's queue */
#define KL__POOL_SPARE 16 /* extra query threads that run while others wait for object storage or run long queries */

struct kl__writer;
struct kl__streams;
struct kl__worker;

/* ---- shards and writers (writer.c, batch_commit.c) ---- */
struct kl__max_keys;
struct kl__flushing;
struct kl__shard {
    uint16_t id;
    struct kl_batch *batch; /* uncommitted operations; writer thread only */
    /* KL__PRIVATE only: the batch before the current statement's writes (kl__workspace_mark), or NULL if it was
     * empty */
    struct kl_batch *before;
    int64_t last_seq; /* highest _seq in the store and the batch; writer thread only */
    bool dirty;       /* the batch has operations whose commit has not started; writer thread only */
    /* cache of partitions' greatest primary keys (dml/max_key.c); NULL until first needed; writer thread only */
    struct kl__max_keys *max_keys;
    struct kl__streams *streams;   /* STREAM partitions, which have their own lock; see stream/stream.c */
    struct kl__flushing *flushing; /* partitions that are being archived (delete_marks.c); writer thread only */
};

/* A write command that shares a batch with other commands. `apply` runs on the writer thread under a savepoint, and
 * `finish` runs on the event loop after the commit. */
struct kl__cmd {
    struct kl_task task;
    struct kl_engine *engine;
    struct kl_loop *loop; /* event loop that runs the `finish` callback, or NULL to run it on the writer thread */
    uint16_t shard;
    /* optional; returns true if the command must wait because another transaction has exclusive use of its partition */
    bool (*is_closed)(const struct kl__cmd *c);
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s);
    void (*finish)(struct kl_task *t);
    /* Optional, and only for a command that is alone in its commit. Runs on the writer thread after the commit, before
     * the listener or the client is notified. */
    void (*committed)(struct kl__cmd *c, struct kl__writer *w, bool committed);
    enum kl_rc rc;
    struct kl_err err;
    bool reads_batch;     /* the result depends on stored rows, and therefore on earlier commands in the batch */
    bool skips_sync;      /* a power failure may lose the operations of the command, even after it has finished */
    bool durable;         /* the command added operations to the batch, or its changes produce topic messages */
    bool is_irreversible; /* the command changed STREAM rows, which a failed commit does not roll back */
    struct kl__cmd *next; /* next command in the current batch; writer thread only */
};

/* The context in which a statement writes. */
enum kl__writer_kind {
    KL__ON_WRITER, /* the statement runs on a writer thread, which commits its changes while other requests wait */
    /* optimistic execution in the query pool (txn/txn.h): the shards are copies, and changes stay private until the
     * commit */
    KL__PRIVATE,
};
/* An entry in the read set of an optimistic transaction: a key that its commit depends on, in addition to the rows that
 * it writes. */
struct kl__key_read {
    struct kl__key_read *next;
    uint16_t shard;
    enum kl_cf cf;
    struct kl_slice key, value; /* value is as of the snapshot; value.ptr is NULL if the key did not exist */
};
/* The foreign key checks that an optimistic transaction has deferred until its commit, and the modes set by SET
 * CONSTRAINTS (dml/). */
struct kl__deferred {
    const struct kl__deferred_check *checks;
    const struct kl__key_mode *modes;
};
struct kl__parent_entry;
/* Sequence counters that were advanced, and whose records have not been written yet (sequence.h). */
struct kl__held_counters {
    struct kl__counter **all;
    size_t n, cap;
};
/* Changes of storage usage by the current command or transaction, which its commit applies (quota/quota.h). */
struct kl__quota_changes {
    struct kl__quota_delta *all; /* deltas in statement order */
    size_t n, cap;
    /* Number of entries at the start of `all` that must not be modified, because a savepoint depends on them. */
    size_t n_saved;
    /* The following fields are set for each statement by kl__quota_begin. */
    bool is_tracked, is_enforced, is_undo;
    bool obeys_table_quotas;
    uint32_t measured_table; /* a table whose size for USER_BYTES is known to be in the user's ledger, or 0 */
    const _Atomic bool *cancelled;
    /* remaining budget, in bytes, for tombstones that keep the full contents of the deleted row */
    int64_t tombstone_space;
};
/* The fields marked "per batch", with their counts and capacities, move to the pipeline together with the batch. Add
 * any further state of a batch to swap_batch in pipeline.c. */
struct kl__writer {
    struct kl_engine *engine;
    enum kl__writer_kind kind;
    /* KL_THREAD_WRITER for KL__ON_WRITER. Otherwise KL_THREAD_BACKGROUND, unless an event loop uses the transaction. */
    enum kl_thread_kind thread;
    struct kl__shard *own;
    size_t n_own;
    /* KL__PRIVATE only: queries see only the changes made before the last call to kl__workspace_mark. */
    bool reads_before;
    uint32_t n_seqs; /* KL__PRIVATE only: count of provisional _seq values assigned, starting at KL_PROVISIONAL_SEQ */
    struct kl__key_read *read_set; /* KL__PRIVATE only: keys in the read set; allocated in the arena `drain` */
    /* KL__PRIVATE only. Adds the rows that a policy's subquery finds on one of its access paths to the read set. */
    enum kl_rc (*record_policy_read)(struct kl__writer *w, const struct kl_subquery *q,
        const struct kl_access_path *path, struct kl_eval *ev, struct kl_err *err);
    /* KL__PRIVATE only. Records that a foreign key check has read the partition. entry identifies a parent row that
     * must still exist at commit, or is NULL. */
    enum kl_rc (*record_foreign_key_read)(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
        const struct kl__parent_entry *entry, struct kl_err *err);
    /* KL__PRIVATE only. Records that the transaction has locked a row version without replacing it, so that a
     * conflicting change to the row fails the transaction. */
    enum kl_rc (*record_locked_row)(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
        const struct kl_row_head *head, enum kl_lock_mode mode, struct kl_err *err);
    /* KL__PRIVATE only. Charges the transaction's memory, for a new change unless c is NULL. Fails beyond its limit. */
    enum kl_rc (*charge_change)(struct kl__writer *w, const struct kl_change *c, struct kl_err *err);
    struct kl__lock *commit_locks; /* KL__PRIVATE only: the row locks that the commit needs; owned */
    size_t n_commit_locks, cap_commit_locks;
    struct kl__batch_locks *locks; /* KL__ON_WRITER only: the row locks; per batch */
    struct kl__deferred deferred;
    bool cat_is_ahead; /* KL__PRIVATE only: `cat` may have indexes whose entries are missing from the snapshot */
    /* sequence counters used by the current statement, or by the whole transaction if KL__PRIVATE */
    struct kl__held_counters counters;
    /* length-prefixed batches of notifications, or a single one if KL__PRIVATE (channels.h); per batch */
    struct kl_buf notifications;
    unsigned index;
    pthread_t pthread;
    struct kl_mailbox box;
    struct kl__turn_counts *turn_counts; /* see turns.h */
    _Atomic int64_t store_wait_ms;       /* how long the current commit has waited for the store; set by the watchdog */
    struct kl_cat *cat;                  /* latest catalog snapshot that this writer has acquired */
    /* number of table changes in engine->table_log.changes that this writer has processed; protected by
     * table_log.lock */
    size_t changes_seen;
    struct kl_arena drain;   /* holds the row bytes of the changes; per batch */
    struct kl_arena scratch; /* reset after each command */
    /* Scratch buffers for encoding rows and keys; reused to avoid allocations. */
    struct kl_buf row, pk, old, idx, value;
    struct kl__worker *worker; /* runs queries outside the query pool; borrowed if KL__PRIVATE */
    uint64_t *changing;        /* hashes of the changed keys; per batch */
    size_t n_changing, cap_changing;
    struct kl_publisher *publisher; /* collects the topic messages of the commit */
    bool no_messages;               /* do not publish the changes to topics */
    struct kl_change *changes;      /* per batch */
    size_t n_changes, cap_changes;
    /* The lowest _seq of a commit that may be visible but has reached neither the listener nor the matcher's queue, or
     * 0. Any thread reads it. */
    _Atomic int64_t unreported_seq;
    struct kl__matcher *matcher;
    size_t earlier_changes; /* number of entries in `changes` that precede the current command; 0 if KL__PRIVATE */
    /* undo history of the current command or transaction, allocated in the arena `drain`; NULL if none is recorded */
    struct kl__journal *journal;
    struct kl__quota_changes quota;
    struct kl_commit *commits;     /* per-shard parts of the current commit; has space for every shard */
    struct kl__pipeline *pipeline; /* earlier batches whose commits are in progress; KL__ON_WRITER only */
    struct kl__cmd *first, *last;  /* the commands in order; per batch */
    size_t bytes;                  /* size of the operations; per batch */
    size_t unsynced_ops;           /* number of operations whose commands have `skips_sync`; per batch */
    /* List of the partitions that a transaction uses exclusively, so that other writes must wait. */
    struct kl__closed *closed;
    struct kl_task *waiting, *last_waiting; /* tasks that are waiting for a partition to be reopened */
    /* writer 0 only: the commands that are waiting for the next pause of the other writers (txn/command.c) */
    struct kl__cmd *spanning, *last_spanning;
    /* Held by the writer thread except while it waits for tasks, and then by writer 0 if `is_borrowed` is true. */
    pthread_mutex_t busy;
    bool is_borrowed; /* accessed by writer 0 only */
};
/* Returns true if a statement may block on disk I/O or run for a long time, because it is in the query pool. */
static inline bool kl__writer_may_wait(const struct kl__writer *w) { return kl__limits(w->thread)->may_wait; }
struct kl__writer *kl__writer_current(void); /* Returns the calling thread's writer, or NULL. */
/* Starts a function that uses state which only the thread of this KL__ON_WRITER writer may access. */
#define KL_ASSERT_ON_WRITER(writer)                                                                                    \
    KL_ASSERT_THREAD((writer) != NULL && kl__writer_current() == (writer) && (writer)->kind == KL__ON_WRITER,          \
        "must run on its writer")
/* Makes the KL__PRIVATE writer w the calling thread's writer. Pass NULL to reset it. */
void kl__writer_set_current(struct kl__writer *w);
/* Initializes the writer's arenas, buffers and publisher. w->engine must be set. */
void kl__writer_buffers_init(struct kl__writer *w);
/* Frees the writer's arenas, buffers, publisher and change lists. */
void kl__writer_buffers_deinit(struct kl__writer *w);
/* Returns the shard as seen by this writer, which is a private copy if the writer is KL__PRIVATE. */
struct kl__shard *kl__writer_shard(struct kl__writer *w, uint16_t id);
/* Starts the writer threads. Returns KL_E_INTERNAL if a thread cannot be created. */
enum kl_rc kl__writers_start(struct kl_engine *e, struct kl_err *err);
/* Closes the mailboxes and joins the writer threads. Commands from event loops that are still running are rejected. */
void kl__writers_stop(struct kl_engine *e);
/* Frees the writers. Call after kl__writers_stop. */
void kl__writers_free(struct kl_engine *e);
/* Posts a command to its shard's writer thread. Returns KL_E_OVERLOADED or KL_E_SHUTTING_DOWN if it is rejected. */
enum kl_rc kl__cmd_post(struct kl__cmd *c);
/* Posts a command like kl__cmd_post, even if the mailbox is full. */
void kl__cmd_post_always(struct kl__cmd *c);
/* Lets one thread wait until another thread, usually a writer thread, signals completion. */
struct kl__wait {
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool done; /* completion has been signaled; protected by lock */
};
/* Initializes the wait object in the unsignaled state. */
void kl__wait_init(struct kl__wait *w);
/* Signals completion and wakes the waiting thread. Any thread. */
void kl__wait_done(struct kl__wait *w);
/* Blocks until kl__wait_done is called, then resets the object. Must not be called on an event loop or a writer
 * thread. */
void kl__wait_for(struct kl__wait *w);
/* Destroys the wait object. */
void kl__wait_deinit(struct kl__wait *w);
/* A command that the posting thread waits for. Must not be used on an event loop or a writer thread. */
struct kl__awaited {
    struct kl__cmd cmd;
    struct kl__wait wait;
};
/* Initializes a command for the shard. The caller posts a->cmd and then calls kl__awaited_end. */
void kl__awaited_init(struct kl__awaited *a, struct kl_engine *e, uint16_t shard,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s));
/* Waits for the commit, destroys *a, and returns the command's result. `posted` is the result of kl__cmd_post; if it is
 * an error, that error is returned without waiting. */
enum kl_rc kl__awaited_end(struct kl__awaited *a, enum kl_rc posted, struct kl_err *err);
/* Commits the writer's pending batches, notifies the listener, and finishes the commands. Writer thread only. */
void kl__writer_flush(struct kl__writer *w);
/* Works like kl__writer_flush, but may leave the commit to the pipeline, and its report to the matcher. Afterward, no
 * change of a STREAM row borrows anything. */
void kl__writer_submit(struct kl__writer *w);
/* Adds a command that has already run to the pending commit. */
void kl__writer_add(struct kl__writer *w, struct kl__cmd *c);
/* Works like kl__writer_flush for the batches of all shards, regardless of which writer owns them. Must be called on
 * writer 0 while the other writers are paused. */
void kl__writer_flush_all(struct kl__writer *w);
/* Sets unreported_seq in the writers that own the recorded row changes. Call before the commit can become visible. */
void kl__writer_announce_changes(struct kl__writer *w);
/* Reports the recorded row changes to the table watches (kl__watch_begin) and the listener, and clears them. Call after
 * the commit, once the caches have been updated. */
void kl__writer_end_batch(struct kl__writer *w);
/* Records the tables that were dropped or got a new version between two catalog snapshots. Each writer reports them to
 * the listener in its next kl__writer_refresh. Views are included, because live queries read them. Rows committed
 * together with the catalog change have a _seq above `seq`. */
void kl__tables_changed(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after, int64_t seq);
/* Acquires the latest catalog snapshot and reports table changes to the listener. Must be called on the writer thread
 * while the current batch is empty. Pipelined batches may be in progress. */
void kl__writer_refresh(struct kl__writer *w);
/* Records a row change, copying the row bytes. The table and the user are borrowed until kl__writer_flush. Returns
 * KL_E_TOO_LARGE if the batch's arena is full. */
enum kl_rc kl__writer_change(struct kl__writer *w, const struct kl_change *c, struct kl_err *err);
/* Marks a primary key as changed by the current batch, so that cached copies of its row are not used until the
 * commit. */
void kl__key_changing(struct kl__writer *w, struct kl_slice key);
/* Marks all keys that a KL__PRIVATE writer has changed, like kl__key_changing. Call with begin true before the commit,
 * and with begin false after it. */
void kl__keys_changing(struct kl__writer *w, bool begin);
/* Allocates a _seq for a row that w writes to the shard. The value is provisional if w is KL__PRIVATE. */
int64_t kl__writer_seq(struct kl__writer *w, struct kl__shard *s);
/* Returns a lower bound for the _seq of the rows that w writes from now on. Existing rows have lower values. */
int64_t kl__writer_first_seq(struct kl__writer *w);
/* Adds a key that was just read through the batch to the read set. value.ptr is NULL if the key was not found. The
 * commit fails if another transaction changes the key first. Does nothing unless w is KL__PRIVATE. */
enum kl_rc kl__writer_track_read(struct kl__writer *w, struct kl__shard *s, enum kl_cf cf, struct kl_slice key,
    struct kl_slice value, struct kl_err *err);
/* Adds a key and the value that it has in the snapshot to the read set. w must be KL__PRIVATE. */
enum kl_rc kl__writer_add_read(struct kl__writer *w, struct kl__shard *s, enum kl_cf cf, struct kl_slice key,
    struct kl_slice value, struct kl_err *err);
/* Transfers the row changes and changed keys of the KL__PRIVATE writer `from` to w, as if w had just made them.
 * Provisional _seq values are replaced in place with those in `seqs`, so the rows in the batches of `from` become
 * unreadable. The row bytes stay in the memory of `from`, which must outlive the commit, and may lose its list. */
enum kl_rc kl__writer_take(
    struct kl__writer *w, struct kl__writer *from, const struct kl_snowflake_block *seqs, struct kl_err *err);
/* Returns the engine's shard with the given id, which must be valid. */
struct kl__shard *kl__shard(struct kl_engine *e, uint16_t id);
/* Pauses all other writer threads between two batches, until kl__writers_resume. Writer 0 only. */
void kl__writers_pause(struct kl__writer *w);
/* Works like kl__writers_pause for a commit that leaves the catalog unchanged. Idle writers are not woken, and the
 * tasks in their mailboxes may run after the pause. */
void kl__writers_pause_for_rows(struct kl__writer *w);
/* Resumes the writer threads that kl__writers_pause paused. */
void kl__writers_resume(struct kl__writer *w);

#endif
