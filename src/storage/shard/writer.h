/* Shards, writer threads and query pool threads. */
#ifndef KL_STORAGE_SHARD_WRITER_H
#define KL_STORAGE_SHARD_WRITER_H

#include "blob/blob.h"
#include "cluster/cluster.h"
#include "duck/duck.h"
#include "log/log.h"
#include "storage/shard/locks.h"
#include "storage/shard/shard.h"
#include "topic/topic.h"

#define KL__DRAIN_MAX 512   /* maximum number of commands in one batch */
#define KL__WRITER_BOX 8192 /* capacity of a writer thread's mailbox */
#define KL__POOL_BOX 4096   /* capacity of the query pool's queue */
#define KL__POOL_SPARE 16   /* extra query threads that run while others wait for object storage or run long queries */
#define KL__LONG_WRITES_BYTES ((size_t)2 << 30) /* total memory for uncommitted optimistic writes */

struct kl__writer;
struct kl__streams;
struct kl__worker;

/* ---- shards and writers (writer.c) ---- */
struct kl__max_keys;
struct kl__flushing;
struct kl__shard {
    uint16_t id;
    struct kl_batch *batch; /* uncommitted operations; writer thread only */
    /* KL__PRIVATE only: the batch before the current statement's writes (kl__workspace_mark), or NULL if it was
     * empty */
    struct kl_batch *before;
    int64_t last_seq; /* highest _seq in the store and the batch; writer thread only */
    bool dirty;       /* the batch has operations; writer thread only */
    /* cache of partitions' greatest primary keys (dml/max_key.c); NULL until first needed; writer thread only */
    struct kl__max_keys *max_keys;
    struct kl__streams *streams;   /* STREAM partitions, which have their own lock; see stream.c */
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
    bool durable;         /* the command added operations to the batch */
    struct kl__cmd *next; /* next command in the current batch; writer thread only */
    /* Number of holds: work items caused by the commit that are still pending. `finish` runs after kl__cmd_release has
     * released the last one. */
    _Atomic unsigned n_holds;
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
struct kl__writer {
    struct kl_engine *engine;
    enum kl__writer_kind kind;
    struct kl__shard *own;
    size_t n_own;
    /* KL__PRIVATE only: queries see only the changes made before the last call to kl__workspace_mark. */
    bool reads_before;
    uint32_t n_seqs; /* KL__PRIVATE only: count of provisional _seq values assigned, starting at KL_PROVISIONAL_SEQ */
    struct kl__key_read *read_set; /* KL__PRIVATE only: keys in the read set; allocated in the arena `drain` */
    /* KL__PRIVATE only. Adds a row of a SHARED table that a policy has read to the read set. key is the row's primary
     * key, or NULL for all rows of the table. */
    enum kl_rc (*record_policy_read)(
        struct kl__writer *w, struct kl_table *t, const struct kl_val *key, struct kl_err *err);
    /* KL__PRIVATE only. Records that a foreign key check has read the partition. entry identifies a parent row that
     * must still exist at commit, or is NULL. */
    enum kl_rc (*record_foreign_key_read)(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
        const struct kl__parent_entry *entry, struct kl_err *err);
    /* KL__PRIVATE only. Records that the transaction has locked a row version without replacing it, so that a
     * conflicting change to the row fails the transaction. */
    enum kl_rc (*record_locked_row)(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
        const struct kl_row_head *head, enum kl_lock_mode mode, struct kl_err *err);
    struct kl__lock *commit_locks; /* KL__PRIVATE only: the row locks that the commit needs; in `drain` */
    size_t n_commit_locks, cap_commit_locks;
    struct kl__batch_locks locks; /* KL__ON_WRITER only: the row locks of the pending batch */
    struct kl__deferred deferred;
    bool cat_is_ahead; /* KL__PRIVATE only: `cat` may have indexes whose entries are missing from the snapshot */
    /* sequence counters used by the current statement, or by the whole transaction if KL__PRIVATE */
    struct kl__held_counters counters;
    /* length-prefixed batches of notifications in the pending commit, or a single batch if KL__PRIVATE (channels.h) */
    struct kl_buf notifications;
    unsigned index;
    pthread_t thread;
    struct kl_mailbox box;
    struct kl_cat *cat; /* latest catalog snapshot that this writer has acquired */
    /* number of table changes in engine->table_log that this writer has processed; protected by table_log_lock */
    size_t changes_seen;
    struct kl_arena drain;   /* holds the row bytes of the batch's changes */
    struct kl_arena scratch; /* reset after each command */
    /* Scratch buffers for encoding rows and keys; reused to avoid allocations. */
    struct kl_buf row, pk, old, idx, value;
    struct kl__worker *worker; /* runs queries inside transactions; created on first use */
    uint64_t *changing;        /* hashes of keys that the batch changes */
    size_t n_changing, cap_changing;
    struct kl_publisher *publisher; /* collects the topic messages of the commit */
    bool no_messages;               /* do not publish the changes to topics */
    struct kl_change *changes;
    size_t n_changes, cap_changes;
    size_t earlier_changes; /* number of entries in `changes` that precede the current command; 0 if KL__PRIVATE */
    /* undo history of the current command or transaction, allocated in the arena `drain`; NULL if none is recorded */
    struct kl__journal *journal;
    struct kl__quota_changes quota;
    struct kl_commit *commits;    /* per-shard parts of the current commit; has space for every shard */
    struct kl__shard **dirty;     /* shards in the current commit; has space for every shard */
    struct kl__cmd *first, *last; /* the batch's commands in order */
    size_t bytes;                 /* size of the batch's operations */
    /* List of the partitions that a transaction uses exclusively, so that other writes must wait. */
    struct kl__closed *closed;
    struct kl_task *waiting, *last_waiting; /* tasks that are waiting for a partition to be reopened */
};
/* Returns true if a statement may block on disk I/O or run for a long time, because it is not on a writer thread. */
static inline bool kl__writer_may_wait(const struct kl__writer *w) { return w->kind != KL__ON_WRITER; }
struct kl__writer *kl__writer_current(void); /* Returns the calling thread's writer, or NULL. */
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
enum kl_rc kl__cmd_post(struct kl__cmd *c) KL_MUST_CHECK;
/* Posts a command like kl__cmd_post, even if the mailbox is full. */
void kl__cmd_post_always(struct kl__cmd *c);
/* Marks one pending work item of a committed command as done (see n_holds), and finishes the command if it was the
 * last. Any writer thread. */
void kl__cmd_release(struct kl__cmd *c);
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
/* ---- deleting unreachable key ranges (ranges.c) ---- */
/* A range of keys to delete. The kl__remove_* functions delete keys in the shard's next commit and wait for it, so they
 * must not be called on an event loop or a writer thread. */
struct kl__range {
    enum kl_cf cf;
    struct kl_slice from, to; /* `from` is inclusive and `to` is exclusive */
};
/* Deletes the key ranges from the shard, and waits for the commit. */
enum kl_rc kl__remove_ranges(
    struct kl_engine *e, uint16_t shard, const struct kl__range *ranges, size_t n, struct kl_err *err);
/* Deletes the keys that the table or index `id` has in one scope (a user's or the shared data) and column family, and
 * waits for the commit. */
enum kl_rc kl__remove_partition(
    struct kl_engine *e, enum kl_cf cf, const struct kl_scope *scope, uint32_t id, struct kl_err *err);
/* Adds the range deletion of kl__remove_partition to a batch instead of committing it. */
void kl__drop_partition(struct kl_batch *b, enum kl_cf cf, const struct kl_scope *scope, uint32_t id);
/* Deletes the rows, primary keys, index entries, segment records and delete marks of a scope (a user's or the shared
 * data), and waits for the commit. */
enum kl_rc kl__remove_scope(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err);

/* ---- commits (replicate.c); writer thread only unless noted ---- */
/* Appends the commits to the Raft log as one entry, and waits until the entry is committed. Does nothing outside a
 * cluster. KL_E_NOT_LEADER means that nothing was written. After KL_E_COMMIT_UNKNOWN, the entry arrives through the log
 * if it was committed. */
enum kl_rc kl__replicate(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);
/* Returns KL_E_DISK_FULL if the remaining disk space, on this node or on a quorum, is reserved for deletions. Call it
 * before commands that add data. */
enum kl_rc kl__check_disk_space(struct kl_engine *e, struct kl_err *err);
/* Releases this node's reserved disk space if its disk is full and no quorum has space, so that deletions can proceed.
 * Called periodically. Any thread. */
void kl__release_disk_reserve(struct kl_engine *e);
/* Writes the commits to the store, after kl__replicate. KL_E_COMMIT_UNKNOWN means that the cluster committed them but
 * this node could not store them and is shutting down. */
enum kl_rc kl__commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);
/* Fails with KL_E_NOT_LEADER and includes the leader's address if it is known. Code that writes must first check
 * whether this node is a follower (e->follows), and return this error if it is. */
enum kl_rc kl__fail_not_leader(const struct kl_engine *e, struct kl_err *err);
/* Logs the cause and shuts down the process, because this node's data may differ from the cluster's and must not be
 * served. The other nodes have the data, and a restart may fix the problem. Any thread. */
void kl__leave_cluster(struct kl_engine *e, const struct kl_err *cause);
/* Writes the commits of the replicated log entry at e->applied to the store. Retries while the disk is full. */
enum kl_rc kl__apply_commits(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);

/* Commits the writer's pending batches, notifies the listener, and finishes the commands. Writer thread only. */
void kl__writer_flush(struct kl__writer *w);
/* Commits the batches of all shards, regardless of which writer owns them, and finishes the command c. Must be called
 * on writer 0 while the other writers are paused. */
void kl__writer_commit_all(struct kl__writer *w, struct kl__cmd *c);
/* Commits the operations that c added to the batches of this writer's shards, and finishes c. No other command may be
 * pending. */
void kl__writer_commit_one(struct kl__writer *w, struct kl__cmd *c);
/* Reports the recorded row changes to the table watches (kl__watch_begin) and the listener, and clears them. Call after
 * the commit, once the caches have been updated. */
void kl__writer_end_batch(struct kl__writer *w);
/* Records the tables that were dropped or got a new version between two catalog snapshots. Each writer reports them to
 * the listener in its next kl__writer_refresh. Views are included, because live queries read them. Rows committed
 * together with the catalog change have a _seq above `seq`. */
void kl__tables_changed(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after, int64_t seq);
/* Acquires the latest catalog snapshot and reports table changes to the listener. Must be called on the writer thread
 * with no commands pending. */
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
 * Provisional _seq values are replaced with those in `seqs`. The row bytes stay in the memory of `from`, which must
 * outlive the commit. */
enum kl_rc kl__writer_take(
    struct kl__writer *w, struct kl__writer *from, const struct kl_snowflake_block *seqs, struct kl_err *err);
/* Returns the engine's shard with the given id, which must be valid. */
struct kl__shard *kl__shard(struct kl_engine *e, uint16_t id);
/* Pauses all other writer threads between two batches, until kl__writers_resume. Writer 0 only. */
void kl__writers_pause(struct kl__writer *w);
/* Resumes the writer threads that kl__writers_pause paused. */
void kl__writers_resume(struct kl__writer *w);

/* Periodic work on the background thread. */
struct kl__timer {
    struct kl_task task;
    struct kl_engine *engine;
    void (*run)(struct kl_engine *e);
    bool everywhere;     /* the timer runs on followers as well as on the leader */
    _Atomic bool posted; /* the task is queued and has not started yet */
    int64_t interval_ns;
    int64_t due_ns; /* time of the next run; accessed only by writer 0 */
};

struct kl__table_change {
    uint32_t table_id;
    struct kl_table *table; /* new version of the table, holding a reference; NULL if it was dropped */
    int64_t seq;            /* rows of the new version have a _seq above this value */
};

struct kl_engine {
    struct kl_engine_options o;
    struct kl_commit_log *log;
    struct kl_topics *topics;
    void (*sweep_topics)(struct kl_engine *e); /* the timer that removes the messages of dropped topics */
    struct kl_connectors *connectors;
    struct kl__standing *standing; /* registry of standing queries (standing/standing.h) */
    /* callbacks from the writer threads to standing queries (standing_ops.h) */
    const struct kl__standing_ops *standing_ops;
    struct kl_pool *pool;
    unsigned n_shards, n_writers, user_shards;
    /* id generated when this server last started or became leader; lower ids were issued earlier */
    _Atomic int64_t first_id;
    struct kl__shard *shards;
    struct kl__writer *writers;
    _Atomic bool stopping;
    _Atomic bool follows; /* this node is a follower: it rejects writes and applies the leader's changes (follow.c) */
    _Atomic(struct kl_cluster *) cluster; /* NULL on a standalone server; set before the first request */
    _Atomic int64_t last_seq;             /* highest committed _seq; maintained only in a cluster */
    _Atomic int64_t last_change_us;       /* time of the latest commit that recorded history */
    struct kl_position applied;           /* last log entry applied to the store; writer 0 only */
    bool leads;                           /* this node is the leader, as last reported by the cluster; writer 0 only */
    bool leadership_pending;              /* this node was elected but has not started to lead yet; writer 0 only */
    bool broken; /* the store is no longer a valid replica, and the server is shutting down; writer 0 only */
    /* the process has been signaled to exit because this node can no longer take part in the cluster */
    _Atomic bool out_of_cluster;
    /* change counters for primary keys, which invalidate cached rows (cache/row_cache.c) */
    struct kl__key_stamps *key_stamps;
    struct kl__partition_cache *partition_cache;
    struct kl__vectors *vectors; /* in-memory vector indexes (index/vector.h) */
    /* state of the tasks that add new rows to full-text indexes (index/text.c) */
    struct kl__text_indexing *text_indexing;
    struct kl__cold *cold;
    struct kl__repair *repair; /* fetches files that are missing on this node (repair.h); NULL on a standalone server */
    /* number of referenced files that file repair has found missing on this node, or -1 before its first check */
    _Atomic int64_t files_missing;
    struct kl__jobs *jobs;
    struct kl__erased *erased;
    struct kl__erasure_queue *erasure_queue; /* used only by the running user_cleanup job */
    struct kl__durable *durable;             /* readers of durable streams: durable/readers.c */
    struct kl__channels *channels;           /* listeners for notifications (channels.h) */
    struct kl__counters *counters;           /* counters of SERIAL and identity columns (sequence.h) */
    struct kl__quotas *quotas;               /* storage quotas (quota/quota.h) */
    /* rows written by running agent calls, counted against their token's MAX_WRITES (dml/allowance.h) */
    struct kl__meters *meters;
    struct kl__running_list *txns;
    struct kl__locks *locks;
    struct kl__open_list *open_txns; /* transactions that span several requests (txn/open.h) */
    struct kl__running_list *queries;
    struct kl__connections *connections;
    struct kl_budget *long_writes;      /* memory budget shared by all optimistic writes */
    struct kl__hashing *hashing;        /* threads that hash passwords */
    struct kl_throttle *login_throttle; /* failed login attempts, by address and account */
    pthread_mutex_t admins_lock;        /* held while lacks_admin is recomputed from the store */
    _Atomic bool lacks_admin;           /* no administrator can log in with a password; see kl_engine_needs_setup */
    pthread_mutex_t loops_lock;
    struct kl_engine_loop *loops; /* list of the engine's state for each event loop; protected by loops_lock */
    /* The following fields are used by kl__writers_pause to pause the writer threads. */
    pthread_mutex_t pause_lock;
    pthread_cond_t pause_cond;
    unsigned paused;   /* number of paused writers; protected by pause_lock */
    bool pause_wanted; /* the writer threads have been requested to pause; protected by pause_lock */
    /* Changed and dropped tables, in order. Each writer reports them to the listener. Protected by table_log_lock. */
    pthread_mutex_t table_log_lock;
    struct kl__table_change *table_log;
    size_t n_table_log, cap_table_log;
    pthread_mutex_t watches_lock;
    /* List of the watches that record the rows committed to a table; protected by watches_lock. */
    struct kl__watch *watches;
    _Atomic unsigned n_watches;
    /* Memory used by STREAM tables. */
    _Atomic uint64_t stream_rows, stream_bytes;
    _Atomic bool stream_evicting; /* a round of evicting STREAM rows has been posted (stream_evict.c) */
    /* Highest _seq of any STREAM change; maintained only in a cluster, by the writer thread. */
    _Atomic int64_t stream_seq;
    /* replicates STREAM rows and leases to followers (relay.h); this and the next two fields are NULL outside a
     * cluster */
    struct kl__relay_out *relay_out;
    struct kl__relay_in *relay_in;
    struct kl__peer_pools *peer_pools; /* thread pools for work that waits for other nodes (peer_requests.h) */
    bool requested_restart;            /* the store was found deadlocked; used only by the cluster thread */
    struct kl_pool *building;          /* builds indexes one at a time */
    _Atomic unsigned n_building;       /* number of index builds that have not finished */
    _Atomic bool has_unbuilt_index;    /* an index build has failed and will be retried; see ddl/index_build.c */
    struct kl_pool *loading; /* single thread that loads partitions into the partition cache (scan/load_cache.c) */
    /* function that loads a partition into the cache; called through a pointer because it depends on the row sources,
     * which in turn request the loads */
    void (*load_cache)(struct kl_task *task);
    struct kl_pool *log_reader; /* single thread that archives the log for backup schedules (backup/log_reader.c) */
    struct kl__log_readers *log_readers;
    struct kl__keyring *keyring; /* NULL without a master key (users/keyring.h) */
    pthread_mutex_t logged_lock;
    /* maps each backup schedule to the time up to which the log has been archived with its backups; protected by
     * logged_lock */
    struct kl_map logged;
    struct kl__duck_pool *duck_pool;
    /* Background work, which runs on a single thread. */
    struct kl_pool *background;
    struct kl__timer timers[56];
    size_t n_timers;
    bool disk_is_full;                     /* result of the last periodic disk space check; used only by that timer */
    struct kl__due *due;                   /* state of the due list (due.h) */
    struct kl__flush_checks *flush_checks; /* partitions that may need a flush (archive/flush_policy.c) */
    pthread_mutex_t gc_horizons_lock;
    /* table id -> _seq up to which tombstones may have been removed (struct horizon in retention.c); protected by
     * gc_horizons_lock */
    struct kl_map gc_horizons;
    /* Statistics. */
    _Atomic uint64_t statements, writes, batch_max, plans, slow, duck_fallbacks;
    _Atomic unsigned failing_schedules;      /* number of backup schedules that are failing */
    struct kl__commit_counts *commit_counts; /* one entry per writer; freed after the writers */
    struct kl_histogram flush_ns;            /* durations of flush jobs; written by any job thread */
    struct kl__stats_history *history;
    struct kl__request_log *requests;
    struct kl__storage_health *storage_health;
    struct kl__size_cache *survey;
    struct kl__digests *digests;
};

/* Commit metrics of one writer thread. Only that thread updates them; system/counters.c reads them. */
struct kl__commit_counts {
    struct kl_histogram ns;       /* time from the start of a commit until it is durable */
    struct kl_histogram commands; /* number of commands that each commit made durable */
};

/* ---- closed partitions (exclusive.c) ---- */
/* A closed partition. Other transactions cannot commit rows to it until it is reopened. Use the functions below on the
 * partition's writer thread, or while all writers are paused. */
struct kl__closed {
    struct kl__closed *next; /* next in the writer's list */
    uint32_t table;
    struct kl_scope scope;
};
/* Closes a partition. *c must remain valid until kl__partition_open. */
void kl__partition_close(struct kl__writer *w, struct kl__closed *c);
/* Reopens the partition and requeues all tasks that are waiting on this writer. */
void kl__partition_open(struct kl__writer *w, const struct kl__closed *c);
/* Returns true if the table's partition in this scope is closed, so that only one transaction may commit rows to it. */
bool kl__scope_is_closed(const struct kl_engine *e, const struct kl_scope *scope, uint32_t table);
/* Suspends the task until any closed (exclusively used) partition of this writer is reopened, and then runs it again on
 * this writer. */
void kl__wait_for_opening(struct kl__writer *w, struct kl_task *t);

/* ---- watched tables (watch.c) ---- */
/* The row versions committed to a watched table, including those that have since been replaced. */
struct kl__watched {
    struct kl__watched_row {
        int64_t seq;
        struct kl_slice user; /* owner of the row's partition, pointing into `users`; empty for a SHARED table */
    } * rows;
    size_t n, cap;
    char **users;
    size_t n_users, cap_users;
    bool too_many; /* the row limit was reached, so the list is incomplete */
    bool any_updated, any_deleted;
};
struct kl__watch {
    struct kl__watch *next;
    uint32_t table;
    /* Row versions committed to the table since the last kl__watch_take; protected by engine->watches_lock. */
    struct kl__watched recorded;
};
/* Starts recording the rows that are committed to the table. Call while the writers are paused. */
void kl__watch_begin(struct kl_engine *e, struct kl__watch *x, uint32_t table);
/* Stops the watch and frees the rows that it has recorded. */
void kl__watch_end(struct kl_engine *e, struct kl__watch *x);
/* Returns the rows recorded since the previous call. Free the result with kl__watched_free. */
struct kl__watched kl__watch_take(struct kl_engine *e, struct kl__watch *x);
/* Frees the recorded rows and resets *w. */
void kl__watched_free(struct kl__watched *w);
/* Passes committed row changes to the watches (kl__watch_begin) on their tables. Called after each commit. */
void kl__watch_record(struct kl_engine *e, const struct kl_change *changes, size_t n);

/* ---- STREAM partitions (stream.c) ---- */
/* Creates the empty set of STREAM partitions for a shard. Free it with kl__streams_free. */
struct kl__streams *kl__streams_new(struct kl_engine *e, uint16_t shard);
/* Frees a shard's STREAM partitions. Accepts NULL. */
void kl__streams_free(struct kl__streams *s);
struct kl__stream_row {
    int64_t seq;
    int64_t deadline_ns;
    struct kl_slice bytes;
    struct kl_slice key;    /* encoded primary key; empty when the table has none */
    struct kl_slice author; /* user who wrote the row, in a shared stream; otherwise empty */
};
/* The rows that one statement appends to a STREAM partition. */
struct kl__stream_rows {
    struct kl_table *table;
    struct kl_scope scope;
    const struct kl__stream_row *rows; /* rows to add, all written by the same user */
    size_t n;
    bool has_policy;        /* the author is subject to row-level security policies */
    struct kl_steps *steps; /* the statement's CPU budget, for evaluating the conditions of topic sources */
    const struct kl_session *session;
};
/* Returns KL_E_TOO_LARGE if x->n rows exceed the row limit of a STREAM partition. It does not read x->rows, so a
 * statement can call it before it spends time on the writer thread building them. */
enum kl_rc kl__stream_check_count(const struct kl__streams *s, const struct kl__stream_rows *x, struct kl_err *err);
/* Appends copies of the rows and records the changes. Existing rows with the same keys are replaced, and the oldest
 * rows are evicted to stay within the limits. On error, the partition is unchanged. Writer thread only. */
enum kl_rc kl__stream_append(
    struct kl__streams *s, struct kl__writer *w, const struct kl__stream_rows *x, struct kl_err *err);
/* Finds the unexpired row with the given encoded primary key, or returns false. The row is borrowed until the partition
 * changes. Writer thread only. */
bool kl__stream_find(
    struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_slice key, struct kl__stream_row *ret);
/* Returns the unexpired rows in _seq order, in an array in the arena. The row bytes are borrowed until the partition
 * changes. Writer thread only; other threads use a cursor (stream_cursor.h). */
enum kl_rc kl__stream_read(struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_arena *arena,
    struct kl__stream_row **ret, size_t *ret_n, struct kl_err *err);
/* Removes the row with the given _seq, if it exists. Writer thread only. */
void kl__stream_remove(struct kl__streams *s, uint32_t table, struct kl_slice user, int64_t seq);
/* Removes all rows of a large partition in one step, and notifies the listener with one summary change
 * (KL_CHANGE_MANY). Returns the number of live rows. Returns 0 and does nothing if the partition is small, or if the
 * followers need a record for each row. The table and the user are borrowed until kl__writer_flush. Writer thread
 * only. */
size_t kl__stream_clear(struct kl__streams *s, struct kl__writer *w, struct kl_table *t, struct kl_slice user);
/* Returns the highest _seq that may have been removed from the partition. Any thread. */
int64_t kl__stream_gc_horizon(struct kl__streams *s, uint32_t table, struct kl_slice user);
/* Removes expired rows. Returns the next deadline (monotonic ns), or INT64_MAX. Writer thread only. */
int64_t kl__streams_expire(struct kl__streams *s, struct kl__writer *w, int64_t now_ns);
/* Removes all partitions of a table from the shard, without recording changes. Writer thread only. */
void kl__streams_drop_table(struct kl__streams *s, uint32_t table);
/* Removes all partitions of a user from the shard, and relays the removal to followers. Writer thread only. */
void kl__streams_drop_user(struct kl__streams *s, struct kl_slice user);
/* Removes the rows that a user wrote to shared streams, and records the deletions. Writer thread only. */
void kl__streams_drop_author(struct kl__streams *s, struct kl__writer *w, struct kl_slice user);
/* Returns true if the table has any STREAM partition in this shard. Any thread. */
bool kl__streams_any(struct kl__streams *s, uint32_t table);

/* ---- users who are being erased (erased.c) ---- */
/* Creates an empty set of users who are being erased. Free it with kl__erased_free. */
struct kl__erased *kl__erased_new(void);
void kl__erased_free(struct kl__erased *x); /* Frees the set. Accepts NULL. */
/* Marks the user's erasure as started (erased is true) or finished (erased is false). */
void kl__erased_set(struct kl_engine *e, struct kl_slice user, bool erased);
/* Forgets erasures that finished before before_ns (kl_clock_mono_ns). No request that began before that time may still
 * be running. */
void kl__erased_forget(struct kl_engine *e, int64_t before_ns);
/* Returns true if an erasure of the user is in progress. Costs one atomic read if the set is empty. Any thread. */
bool kl__is_erased(const struct kl_engine *e, struct kl_slice user);
/* Returns true if an erasure of the user is in progress or finished after since_ns (kl_clock_mono_ns). The name may
 * belong to a new user by then, so a request that began earlier must not write as this user. */
bool kl__is_erased_since(const struct kl_engine *e, struct kl_slice user, int64_t since_ns);

/* ---- event loops, query threads and timers (pool.c) ---- */
struct kl_engine_loop {
    struct kl_engine *engine;
    struct kl_engine_loop *next; /* next entry in engine->loops; protected by engine->loops_lock */
    struct kl_loop *loop;
    struct kl_plan_cache *cache;
    struct kl_arena scratch;
    struct kl__row_cache *rows;
    size_t plans_counted;
    struct kl_cat *cat; /* latest catalog snapshot seen, cached so that statements need not lock the catalog */
};
/* State of a query pool thread. */
struct kl__worker {
    struct kl_engine *engine;
    struct kl_plan_cache *cache;
    struct kl_plan_cache *duck_plans; /* DuckDB plans for SELECTs that would run natively but read many archived rows */
    struct kl_arena scratch;
};
/* Registers a timer that calls `run` on the background thread after first_ms, and then every interval_ms. Timers do not
 * run on followers unless `everywhere` is true. Must be called before the writer threads start. */
void kl__timer_add(
    struct kl_engine *e, void (*run)(struct kl_engine *e), int64_t first_ms, int64_t interval_ms, bool everywhere);
/* Runs the timer with the callback `run` as soon as possible, regardless of its schedule. Any thread. */
void kl__timer_run_now(struct kl_engine *e, void (*run)(struct kl_engine *e));
/* Posts the timers that are due, and returns the time at which the next one is due. Writer 0 only. */
int64_t kl__timers_tick(struct kl_engine *e, int64_t now_ns);
/* Starts the query pool and the single-threaded pools for background work. */
void kl__pools_start(struct kl_engine *e);
/* Creates the state for a thread that runs queries. Free it with kl__worker_free. */
struct kl__worker *kl__worker_new(struct kl_engine *e);
/* Charges the worker's scratch memory to `charge`, which may be NULL, until kl__worker_end. */
void kl__worker_begin(struct kl__worker *w, struct kl_charge *charge);
/* Resets the worker's scratch memory and stops charging for it. */
void kl__worker_end(struct kl__worker *w);
/* Frees the worker. Accepts NULL. */
void kl__worker_free(struct kl__worker *w);

#endif
