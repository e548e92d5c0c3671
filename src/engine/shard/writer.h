/* Shards, their writers and the threads of the query pool, for the other folders of engine/. */
#ifndef KL_ENGINE_SHARD_WRITER_H
#define KL_ENGINE_SHARD_WRITER_H

#include "blob/blob.h"
#include "cluster/cluster.h"
#include "duck/duck.h"
#include "engine/shard/shard.h"
#include "log/log.h"
#include "topic/topic.h"

#define KL__DRAIN_MAX 512   /* commands of one batch */
#define KL__WRITER_BOX 8192 /* commands waiting for one writer */
#define KL__POOL_BOX 4096   /* jobs waiting for the query pool */
#define KL__POOL_SPARE 16   /* threads that go on while others wait for a storage, or run for long */
#define KL__LONG_WRITES_BYTES ((size_t)2 << 30) /* of all that runs beside the writers, until the commits */

struct kl__writer;
struct kl__streams;
struct kl__worker;

/* ---- shards and writers (writer.c) ---- */
struct kl__max_keys;
struct kl__flushing;
struct kl__shard {
    uint16_t id;
    struct kl_batch *batch;        /* writer: operations that are not committed yet */
    struct kl_batch *before;       /* KL__PRIVATE: the batch as it was at kl__workspace_mark; NULL: it was empty */
    int64_t last_seq;              /* writer: highest _seq in store + batch */
    bool dirty;                    /* writer: batch has operations */
    struct kl__max_keys *max_keys; /* writer: see max_key.c; NULL until there is one */
    struct kl__streams *streams;   /* own lock, see stream.c */
    struct kl__flushing *flushing; /* writer: partitions whose rows are on their way out; see delete_marks.c */
};

/* A mutation that shares a batch with others. `apply` runs on the writer behind a save point; `finish` on the loop
 * after the commit. */
struct kl__cmd {
    struct kl_task task;
    struct kl_engine *engine;
    struct kl_loop *loop; /* where finish runs; NULL: on the writer itself */
    uint16_t shard;
    bool (*is_closed)(const struct kl__cmd *c); /* whether it has to wait for a closed partition; NULL: never */
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s);
    void (*finish)(struct kl_task *t);
    /* Of a command that is alone in its commit, or NULL: on the writer, before anybody hears of the commit. */
    void (*committed)(struct kl__cmd *c, struct kl__writer *w, bool committed);
    enum kl_rc rc;
    struct kl_err err;
    bool reads_batch;     /* its result rests on stored rows, and so on the commands before it in the batch */
    bool durable;         /* it put something into the batch */
    struct kl__cmd *next; /* writer: commands of the batch being built */
    /* Work caused by its commit that is still to be done. `finish` runs after the last kl__cmd_release. */
    _Atomic unsigned n_holds;
};

/* Where a statement writes. */
enum kl__writer_kind {
    KL__ON_WRITER, /* a writer thread: it commits, and other requests wait for it */
    KL__PRIVATE,   /* in the query pool (txn/txn.h): its shards are copies, its changes are private until a commit */
};
/* KL__PRIVATE: what its commit depends on, beside the rows that it writes. */
struct kl__key_read {
    struct kl__key_read *next;
    uint16_t shard;
    enum kl_cf cf;
    struct kl_slice key, value; /* as the snapshot has it; value.ptr NULL: it has none */
};
/* KL__PRIVATE: checks of foreign keys that wait for the commit, and what SET CONSTRAINTS has said (dml/). */
struct kl__deferred {
    const struct kl__deferred_check *checks;
    const struct kl__key_mode *modes;
};
struct kl__parent_entry;
/* Counters that were moved, and whose records are still to be written (sequence.h). */
struct kl__held_counters {
    struct kl__counter **all;
    size_t n, cap;
};
/* Changes of storage usage by the current command or transaction, which its commit applies (quota/quota.h). */
struct kl__quota_changes {
    struct kl__quota_delta *all; /* in the order of the statements */
    size_t n, cap;
    size_t n_saved; /* a savepoint depends on the first n_saved, so they no longer change */
    /* set for each statement by kl__quota_begin: */
    bool is_tracked, is_enforced, is_undo;
    int64_t tombstone_space; /* bytes of deleted rows that may still be kept whole */
};
struct kl__writer {
    struct kl_engine *engine;
    enum kl__writer_kind kind;
    struct kl__shard *own;
    size_t n_own;
    bool reads_before;            /* KL__PRIVATE: queries see its changes up to kl__workspace_mark only */
    uint32_t n_seqs;              /* KL__PRIVATE: numbers that it has given out, from KL_OWN_SEQ on */
    struct kl__key_read *depends; /* KL__PRIVATE; in `drain` */
    /* KL__PRIVATE: a policy has read the row of a SHARED table that has this primary key; key NULL: any of its rows. */
    enum kl_rc (*rests_on)(struct kl__writer *w, struct kl_table *t, const struct kl_val *key, struct kl_err *err);
    /* KL__PRIVATE: a foreign key has looked at the partition. entry: of a parent that has to stay, or NULL. */
    enum kl_rc (*relates)(struct kl__writer *w, struct kl_table *t, struct kl_slice user,
        const struct kl__parent_entry *entry, struct kl_err *err);
    struct kl__deferred deferred;
    bool cat_is_ahead;                 /* KL__PRIVATE: `cat` may have indexes whose entries the snapshot lacks */
    struct kl__held_counters counters; /* by the statement under way; KL__PRIVATE: by all so far */
    unsigned index;
    pthread_t thread;
    struct kl_mailbox box;
    struct kl_cat *cat;      /* the newest snapshot that it has seen */
    size_t changes_seen;     /* entries of engine->table_log that it has passed on; guarded by table_log_lock */
    struct kl_arena drain;   /* row bytes of the batch's changes */
    struct kl_arena scratch; /* of one command */
    struct kl_buf row, pk, old, idx, value; /* reused buffers */
    struct kl__worker *worker;              /* for queries inside transactions; made at first need */
    uint64_t *changing;                     /* hashes of keys that the batch changes */
    size_t n_changing, cap_changing;
    struct kl_publisher *publisher; /* what the commit writes to topics */
    bool no_messages;               /* topics get none of its changes */
    struct kl_change *changes;
    size_t n_changes, cap_changes;
    size_t earlier_changes;      /* of them, made before the command under way; KL__PRIVATE: 0 */
    struct kl__journal *journal; /* the command under way, or the transaction, keeps history; in `drain`; else NULL */
    struct kl__quota_changes quota;
    struct kl_commit *commits;              /* of one commit: room for every shard */
    struct kl__shard **dirty;               /* the same */
    struct kl__cmd *first, *last;           /* the batch's commands in order */
    size_t bytes;                           /* of their operations */
    struct kl__closed *closed;              /* partitions that others may not write to */
    struct kl_task *waiting, *last_waiting; /* tasks that wait until one is opened */
};
/* Whether a statement may wait for a disk, and may take long. */
static inline bool kl__writer_may_wait(const struct kl__writer *w) { return w->kind != KL__ON_WRITER; }
struct kl__writer *kl__writer_current(void); /* of the calling thread, or NULL */
/* Makes w the calling thread's writer until the same with NULL. KL__PRIVATE. */
void kl__writer_act_as(struct kl__writer *w);
void kl__writer_buffers_init(struct kl__writer *w);
void kl__writer_buffers_deinit(struct kl__writer *w);
/* The shard as this writer sees it. */
struct kl__shard *kl__writer_shard(struct kl__writer *w, uint16_t id);
enum kl_rc kl__writers_start(struct kl_engine *e, struct kl_err *err);
void kl__writers_stop(struct kl_engine *e); /* later commands are refused: loops still run */
void kl__writers_free(struct kl_engine *e);
/* Gives a command to its shard's writer. */
enum kl_rc kl__cmd_post(struct kl__cmd *c) KL_MUST_CHECK;
void kl__cmd_post_always(struct kl__cmd *c);
/* Ends one of the holds of a committed command, and finishes the command if that was the last. On any writer. */
void kl__cmd_release(struct kl__cmd *c);
/* One thread waits until another, usually a writer, has done something. */
struct kl__wait {
    pthread_mutex_t lock;
    pthread_cond_t cond;
    bool done; /* guarded by lock */
};
void kl__wait_init(struct kl__wait *w);
void kl__wait_done(struct kl__wait *w);
/* Returns once for each kl__wait_done. Neither on a loop nor on a writer. */
void kl__wait_for(struct kl__wait *w);
void kl__wait_deinit(struct kl__wait *w);
/* A command that its poster waits for: neither on a loop nor on a writer. */
struct kl__awaited {
    struct kl__cmd cmd;
    struct kl__wait wait;
};
void kl__awaited_init(struct kl__awaited *a, struct kl_engine *e, uint16_t shard,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s));
/* Waits for the commit and ends *a. posted: what kl__cmd_post answered; when that is no success, there is nothing to
 * wait for. */
enum kl_rc kl__awaited_end(struct kl__awaited *a, enum kl_rc posted, struct kl_err *err);
/* ---- ranges of keys that nobody can name any more (ranges.c) ---- */
/* They go in the shard's next commit, which the caller waits for: neither on a loop nor on a writer. */
struct kl__range {
    enum kl_cf cf;
    struct kl_slice from, to; /* without `to` */
};
enum kl_rc kl__remove_ranges(
    struct kl_engine *e, uint16_t shard, const struct kl__range *ranges, size_t n, struct kl_err *err);
/* What a table or index has there. */
enum kl_rc kl__remove_partition(
    struct kl_engine *e, enum kl_cf cf, const struct kl_scope *scope, uint32_t id, struct kl_err *err);
/* The same as an operation of a batch. */
void kl__drop_partition(struct kl_batch *b, enum kl_cf cf, const struct kl_scope *scope, uint32_t id);
/* All that a scope has: rows, keys, index entries, segments, marks. */
enum kl_rc kl__remove_scope(struct kl_engine *e, const struct kl_scope *scope, struct kl_err *err);

/* ---- commits (replicate.c), on the writer ---- */
/* In a cluster: makes an entry of the commits and waits until its log has it. KL_E_NOT_LEADER: nothing happened.
 * KL_E_COMMIT_UNKNOWN: what was committed comes back by the log. Alone: nothing. */
enum kl_rc kl__replicate(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);
/* For commands that add data: KL_E_DISK_FULL when the room that is left, here or at a majority, is for deletions. */
enum kl_rc kl__check_room(struct kl_engine *e, struct kl_err *err);
/* Lets deletions go on when this disk and the majority's are full. Now and then; any thread. */
void kl__spend_reserve(struct kl_engine *e);
/* Then into the store. KL_E_COMMIT_UNKNOWN: the cluster has it, and this server, which ends, does not. */
enum kl_rc kl__commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);
/* Whoever writes asks first whether e->follows: KL_E_NOT_LEADER, with the leader's address. */
enum kl_rc kl__fail_not_leader(const struct kl_engine *e, struct kl_err *err);
/* Ends the process: others have the data, and this server might answer from what is not theirs. Started again it may
 * be well. Any thread. */
void kl__leave_cluster(struct kl_engine *e, const struct kl_err *why);
/* The same for what stands at e->applied in a log of others. */
enum kl_rc kl__apply_commits(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);

/* Commits what the writer has, tells the listener, answers. On the writer. */
void kl__writer_flush(struct kl__writer *w);
/* Commits the batches of all shards, whoever owns them, and answers c. On writer 0, while the others are paused. */
void kl__writer_commit_all(struct kl__writer *w, struct kl__cmd *c);
/* Commits what c has put into the batches of this writer's shards, and answers it. With nothing pending. */
void kl__writer_commit_one(struct kl__writer *w, struct kl__cmd *c);
/* After a commit and what caches have of it: tells the changes to whoever listens, and forgets them. */
void kl__writer_end_batch(struct kl__writer *w);
/* Each writer tells its listeners at its next kl__writer_refresh which tables are gone or have another version; of
 * views too, as live queries read them. seq: rows that were committed with the change have higher ones. */
void kl__tables_changed(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after, int64_t seq);
/* Takes the newest catalog snapshot and passes table changes on to the listener. On the writer, with nothing
 * pending. */
void kl__writer_refresh(struct kl__writer *w);
/* Appends a change; row bytes are copied. Table and user are borrowed until the flush. */
enum kl_rc kl__writer_change(struct kl__writer *w, const struct kl_change *c, struct kl_err *err);
/* The batch under construction changes the row of this primary key: cached copies are not used until the commit. */
void kl__key_changing(struct kl__writer *w, struct kl_slice key);
/* KL__PRIVATE: the same for all the keys that it has changed, until the second call, after the commit. */
void kl__keys_changing(struct kl__writer *w, bool begin);
/* A _seq for a row that w writes to the shard. */
int64_t kl__writer_seq(struct kl__writer *w, struct kl__shard *s);
/* Rows at or above it are still to be written by w. */
int64_t kl__writer_first_seq(struct kl__writer *w);
/* What is written rests on this key, which was just read through the batch, or (value.ptr NULL) on its absence.
 * KL__PRIVATE: others may change it before the commit, which fails then. Nothing on a writer. */
enum kl_rc kl__writer_read(struct kl__writer *w, struct kl__shard *s, enum kl_cf cf, struct kl_slice key,
    struct kl_slice value, struct kl_err *err);
/* The same for a value that was read at the snapshot. KL__PRIVATE. */
enum kl_rc kl__writer_depends(struct kl__writer *w, struct kl__shard *s, enum kl_cf cf, struct kl_slice key,
    struct kl_slice value, struct kl_err *err);
/* What `from` (KL__PRIVATE) has changed, as if w had just done it: changes for listeners, and keys. The rows keep their
 * place in from's memory until the commit. */
enum kl_rc kl__writer_take(
    struct kl__writer *w, struct kl__writer *from, const struct kl_snowflake_block *seqs, struct kl_err *err);
struct kl__shard *kl__shard(struct kl_engine *e, uint16_t id);
/* Stops every other writer between two batches until kl__writers_resume. On writer 0 only. */
void kl__writers_pause(struct kl__writer *w);
void kl__writers_resume(struct kl__writer *w);

/* Periodic work on the background thread. */
struct kl__timer {
    struct kl_task task;
    struct kl_engine *engine;
    void (*run)(struct kl_engine *e);
    bool everywhere;     /* also on a server that follows another one */
    _Atomic bool posted; /* and not begun yet */
    int64_t interval_ns;
    int64_t due_ns; /* writer 0 */
};

struct kl__table_change {
    uint32_t table_id;
    struct kl_table *table; /* counted; NULL: dropped */
    int64_t seq;            /* rows of the new version have higher ones */
};

struct kl_engine {
    struct kl_engine_options o;
    struct kl_commit_log *log;
    struct kl_topics *topics;
    struct kl__standing *standing;               /* see standing/standing.h */
    const struct kl__standing_ops *standing_ops; /* see standing_ops.h */
    _Atomic uint64_t removed_topic_bytes;        /* whose disk was not given back yet */
    struct kl_pool *pool;
    unsigned n_shards, n_writers, user_shards;
    _Atomic int64_t first_id; /* of this run of the server: lower ones were given out before */
    struct kl__shard *shards;
    struct kl__writer *writers;
    _Atomic bool stopping;
    _Atomic bool follows;                 /* another server writes, and this one applies it: follow.c */
    _Atomic(struct kl_cluster *) cluster; /* NULL: it is alone. Fixed before the first request */
    _Atomic int64_t last_seq;             /* the highest that was committed; in a cluster */
    _Atomic int64_t last_change_us;       /* time of the newest commit that kept history */
    struct kl_position applied;           /* the last entry of the log that the store has; writer 0 */
    bool leads;                           /* as the cluster told last; writer 0 */
    bool lead_waits;                      /* it leads, and has yet to begin; writer 0 */
    bool broken;                          /* it is no copy any more, and ends; writer 0 */
    _Atomic bool out_of_cluster;          /* see kl_engine_is_out */
    struct kl__key_stamps *key_stamps;    /* see row_cache.c */
    struct kl__partition_cache *partition_cache;
    struct kl__vectors *vectors;             /* see index/vector.h */
    struct kl__text_indexing *text_indexing; /* see index/text.c */
    struct kl__cold *cold;
    struct kl__repair *repair;     /* see repair.h; NULL: it is alone */
    _Atomic int64_t files_missing; /* as that knows; -1: it has not looked yet */
    struct kl__jobs *jobs;
    struct kl__erased *erased;
    struct kl__durable *durable;   /* readers of durable streams: durable/readers.c */
    struct kl__counters *counters; /* see sequence.h */
    struct kl__quotas *quotas;     /* see quota/quota.h */
    struct kl__meters *meters;     /* see dml/allowance.h */
    struct kl__running_list *txns;
    struct kl__open_list *open_txns; /* see txn/open.h */
    struct kl__running_list *queries;
    struct kl__connections *connections;
    struct kl_budget *long_writes; /* memory of all that runs beside the writers */
    struct kl__hashing *hashing;   /* threads that hash passwords */
    struct kl_guesses *guesses;    /* wrong passwords, by address and account */
    pthread_mutex_t admins_lock;   /* held while lacks_admin is recomputed from the store */
    _Atomic bool lacks_admin;      /* see kl_engine_needs_setup */
    pthread_mutex_t loops_lock;
    struct kl_engine_loop *loops; /* guarded by loops_lock */
    /* pausing */
    pthread_mutex_t pause_lock;
    pthread_cond_t pause_cond;
    unsigned paused;   /* guarded by pause_lock */
    bool pause_wanted; /* guarded by pause_lock */
    /* changed and dropped tables in order: each writer tells the listener; guarded by table_log_lock */
    pthread_mutex_t table_log_lock;
    struct kl__table_change *table_log;
    size_t n_table_log, cap_table_log;
    pthread_mutex_t watches_lock;
    struct kl__watch *watches; /* guarded by watches_lock */
    _Atomic unsigned n_watches;
    /* STREAM memory */
    _Atomic uint64_t stream_rows, stream_bytes;
    _Atomic bool stream_evicting;    /* a round of eviction is posted: stream_evict.c */
    _Atomic int64_t stream_seq;      /* in a cluster: the highest _seq of their changes; set by the writer */
    struct kl__relay_out *relay_out; /* see relay.h; these three are NULL outside of a cluster */
    struct kl__relay_in *relay_in;
    struct kl__asking *asking;   /* see ask.h */
    struct kl_pool *building;    /* indexes, one after the other; started at first use */
    _Atomic unsigned n_building; /* that it has still to do */
    _Atomic bool has_unfilled;   /* an index that could not be filled, and is tried again; see ddl/index_build.c */
    struct kl_pool *loading;     /* one thread: scan/load_cache.c */
    void (*load_cache)(struct kl_task *task); /* its tasks, which read through the sources that post them */
    struct kl_pool *log_reader;               /* one thread: backup/log_reader.c */
    struct kl__log_readers *log_readers;
    pthread_mutex_t logged_lock;
    struct kl_map logged; /* backup schedule -> time up to which its log is with its backups; guarded by logged_lock */
    _Atomic(struct kl_duck *) spare_duck; /* see spare_duck.h */
    _Atomic bool makes_spare_duck;
    /* background work, one thread */
    struct kl_pool *background;
    struct kl__timer timers[56];
    size_t n_timers;
    bool disk_is_full;        /* a timer's */
    struct kl_map looked_at;  /* table id -> _seq, see flush_policy.c; the background thread's */
    struct kl_map files_seen; /* table id -> version, see files/unused.c; the same */
    pthread_mutex_t gc_horizons_lock;
    struct kl_map gc_horizons; /* table id -> struct in retention.c; guarded by gc_horizons_lock */
    /* counters */
    _Atomic uint64_t statements, writes, batch_max, plans, slow, gave_up;
    _Atomic unsigned failing_schedules;      /* of backups */
    struct kl__commit_counts *commit_counts; /* one a writer; freed after the writers */
    struct kl_histogram flush_ns;            /* durations of flush jobs; any job thread writes it */
    struct kl__history *history;
    struct kl__request_log *requests;
    struct kl__storage_health *storage_health;
    struct kl__survey *survey;
    struct kl__digests *digests;
};

/* Figures of one writer, which alone stores them; read by system/counters.c. */
struct kl__commit_counts {
    struct kl_histogram ns;       /* from the start of a commit until it is durable */
    struct kl_histogram commands; /* that it made durable */
};

/* ---- closed partitions (closed.c) ---- */
/* Commits of rows by others wait. On the partition's writer, or while all stand still. */
struct kl__closed {
    struct kl__closed *next; /* of the writer */
    uint32_t table;
    struct kl_scope scope;
};
void kl__partition_close(struct kl__writer *w, struct kl__closed *c);
void kl__partition_open(struct kl__writer *w, const struct kl__closed *c); /* who waits goes on */
bool kl__scope_is_closed(const struct kl_engine *e, const struct kl_scope *scope, uint32_t table);
/* The task runs again, on this writer, when a partition has been opened. */
void kl__wait_for_opening(struct kl__writer *w, struct kl_task *t);

/* ---- watched tables (watch.c) ---- */
/* Rows that were committed to a table, replaced ones too. */
struct kl__watched {
    struct kl__watched_row {
        int64_t seq;
        struct kl_slice user; /* in `users`; empty: SHARED */
    } * rows;
    size_t n, cap;
    char **users;
    size_t n_users, cap_users;
    bool too_many; /* some are missing */
    bool any_updated, any_deleted;
};
struct kl__watch {
    struct kl__watch *next;
    uint32_t table;
    struct kl__watched noted; /* guarded by engine->watches_lock */
};
/* While the writers stand still: what they commit from now on is noted. */
void kl__watch_begin(struct kl_engine *e, struct kl__watch *x, uint32_t table);
void kl__watch_end(struct kl_engine *e, struct kl__watch *x);
struct kl__watched kl__watch_take(struct kl_engine *e, struct kl__watch *x); /* since the last time */
void kl__watched_free(struct kl__watched *w);
/* After a commit. */
void kl__watch_note(struct kl_engine *e, const struct kl_change *changes, size_t n);

/* ---- STREAM partitions (stream.c) ---- */
struct kl__streams *kl__streams_new(struct kl_engine *e, uint16_t shard);
void kl__streams_free(struct kl__streams *s);
struct kl__stream_row {
    int64_t seq;
    int64_t deadline_ns;
    struct kl_slice bytes;
    struct kl_slice key;    /* encoded primary key; empty when the table has none */
    struct kl_slice writer; /* who wrote it into a shared stream; else empty */
};
/* What one statement appends. */
struct kl__stream_rows {
    struct kl_table *table;
    struct kl_scope scope;
    const struct kl__stream_row *rows; /* all of one writer */
    size_t n;
    bool is_guarded;        /* policies bind that writer */
    struct kl_steps *steps; /* of the statement, for the conditions of topic sources */
};
/* Returns KL_E_TOO_LARGE if x->n rows exceed the table's buffer. It does not read x->rows, so a statement can call it
 * before it spends the writer's time on them. */
enum kl_rc kl__stream_check_count(const struct kl__streams *s, const struct kl__stream_rows *x, struct kl_err *err);
/* Appends rows (copied), tells of them, and evicts those with the same keys and what is over the bounds: all of it or,
 * after an error, nothing. On the writer. */
enum kl_rc kl__stream_append(
    struct kl__streams *s, struct kl__writer *w, const struct kl__stream_rows *x, struct kl_err *err);
/* The live row with this encoded primary key, borrowed until the partition changes. False: none. On the writer. */
bool kl__stream_find(
    struct kl__streams *s, uint32_t table, struct kl_slice user, struct kl_slice key, struct kl__stream_row *ret);
/* Lists the live rows with after < _seq <= upto (0: no bound) in the arena, ascending. Any thread. With `borrow` their
 * bytes are not copied, so only the writer may read them, and only until the partition changes. */
enum kl_rc kl__stream_read(struct kl__streams *s, uint32_t table, struct kl_slice user, int64_t after, int64_t upto,
    bool borrow, struct kl_arena *arena, struct kl__stream_row **ret, size_t *ret_n, struct kl_err *err);
/* Removes one row, unless it is gone already. On the writer. */
void kl__stream_remove(struct kl__streams *s, uint32_t table, struct kl_slice user, int64_t seq);
/* Removes all rows of a large partition in one step, and notifies the listener with one KL_CHANGE_MANY. Returns the
 * number of live rows. Returns 0 and does nothing if the partition is small, or if its followers need each row. The
 * table and the user are borrowed until the flush. On the writer. */
size_t kl__stream_clear(struct kl__streams *s, struct kl__writer *w, struct kl_table *t, struct kl_slice user);
int64_t kl__stream_gc_horizon(struct kl__streams *s, uint32_t table, struct kl_slice user);
/* Expires what is due; returns the next deadline (mono ns) or INT64_MAX. On the writer. */
int64_t kl__streams_expire(struct kl__streams *s, struct kl__writer *w, int64_t now_ns);
void kl__streams_drop_table(struct kl__streams *s, uint32_t table);
void kl__streams_drop_user(struct kl__streams *s, struct kl_slice user);
/* Removes what a user has written into shared streams, and tells of it. On the writer. */
void kl__streams_drop_writer(struct kl__streams *s, struct kl__writer *w, struct kl_slice user);
/* STREAM partitions of the table that have rows. Any thread. */
bool kl__streams_any(struct kl__streams *s, uint32_t table);

/* ---- users who are being erased (erased.c) ---- */
struct kl__erased *kl__erased_new(void);
void kl__erased_free(struct kl__erased *x); /* accepts NULL */
/* An erasure of the user begins, or is done. */
void kl__erased_set(struct kl_engine *e, struct kl_slice user, bool erased);
/* Forgets those that were done before: no request is left that began earlier (kl_clock_mono_ns). */
void kl__erased_forget(struct kl_engine *e, int64_t before_ns);
/* Whether an erasure of the user has begun and is not done. One atomic read while there is none. Any thread. */
bool kl__is_erased(const struct kl_engine *e, struct kl_slice user);
/* The same, or it was done after since_ns (kl_clock_mono_ns). The name may belong to a new user by then, so a request
 * that began earlier must not write as this user. */
bool kl__is_erased_since(const struct kl_engine *e, struct kl_slice user, int64_t since_ns);

/* ---- threads that read ---- */
struct kl_engine_loop {
    struct kl_engine *engine;
    struct kl_engine_loop *next; /* guarded by engine->loops_lock */
    struct kl_loop *loop;
    struct kl_plan_cache *cache;
    struct kl_arena scratch;
    struct kl__row_cache *rows;
    size_t plans_counted;
    struct kl_cat *cat; /* newest one seen: a statement need not take the lock of the catalog for it */
};
/* State of a query pool thread. */
struct kl__worker {
    struct kl_engine *engine;
    struct kl_plan_cache *cache;
    struct kl_plan_cache *duck_plans; /* of SELECTs that would run natively, but read many archived rows */
    struct kl_duck *duck;             /* made at first need */
    struct kl_duck *duck_files;       /* the same, and it may read archived files */
    struct kl_duck *duck_joins;       /* for statements with many tables */
    struct kl_duck *duck_deep;        /* for those with deep expressions */
    struct kl_arena scratch;
};
/* Before the writers run: `run` is called on the background thread first_ms from now, then every interval_ms. It is
 * what the server does that writes; with `everywhere` what each does for itself. */
void kl__timer_add(
    struct kl_engine *e, void (*run)(struct kl_engine *e), int64_t first_ms, int64_t interval_ms, bool everywhere);
/* Runs it soon, whenever it is due. Any thread. */
void kl__timer_hurry(struct kl_engine *e, void (*run)(struct kl_engine *e));
/* Posts what is due; returns when the next is. On writer 0. */
int64_t kl__timers_tick(struct kl_engine *e, int64_t now_ns);
void kl__pools_start(struct kl_engine *e);
/* State of a thread that runs queries. */
struct kl__worker *kl__worker_new(struct kl_engine *e);
/* Between them its scratch memory counts against `charge`, which may be NULL. */
void kl__worker_begin(struct kl__worker *w, struct kl_charge *charge);
void kl__worker_end(struct kl__worker *w);
void kl__worker_free(struct kl__worker *w);

#endif
