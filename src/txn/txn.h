/* Optimistic transactions. A transaction runs in a private workspace, in the query pool or on an event loop, and a
 * writer thread commits it in one short step.
 *
 *   statements   see a snapshot with the transaction's own changes on top. INSERT, UPDATE and DELETE use the code in
 *                dml/ with a private writer (KL__PRIVATE), whose batches are never committed directly. Rows get
 *                provisional _seq values from KL_PROVISIONAL_SEQ upward, above all real values.
 *   validation   (validate.c) checks whether later commits have changed anything in the transaction's read set. It
 *                repeats in the query pool, on newer snapshots, until few new rows appear.
 *   commit       (commit.c) runs on the writer that owns the shards. It validates once more against the latest
 *                commits and the pending batch, and then moves the private operations into that batch with real _seq
 *                values. _seq thus rises in commit order, and live queries, flushes and uploads need no special case.
 *
 * Validation always checks that the rows that the transaction replaced or deleted are unchanged, and that the primary
 * keys and unique values that it wrote are still free. kl__workspace_reads and kl__workspace_reads_key add the rows
 * that it has read. The transaction is then serializable, as if it had run alone at the time of its commit. Without
 * them it may have read older data, like a single statement in PostgreSQL's READ COMMITTED.
 *
 * Any step can return KL_E_CONFLICT, which means that another transaction committed first and this one must restart in
 * a new workspace. KL_E_STALE_PLAN means that a table that it wrote to has changed, so its statements must be bound
 * again before it restarts.
 *
 * Between kl__workspace_pause and the next kl__workspace_begin, a workspace needs no snapshot, although it may retain
 * one until that expires (range_reads.c). It can wait for its client without delaying writers. Each kl__workspace_begin
 * validates it and moves it to the newest snapshot. A serializable transaction cannot observe this, because nothing
 * that it has read has changed.
 *
 * A workspace belongs to one thread at a time. */
#ifndef KL_TXN_TXN_H
#define KL_TXN_TXN_H

#include "txn/dml/dml.h"

struct kl__workspace;
/* Returns the memory budget for a transaction. One of a trusted account, which is not `is_limited`, may need more than
 * a user's share. */
struct kl_budget *kl__workspace_budget(const struct kl_engine *e, bool is_limited);
/* Creates a workspace, which holds a transaction's snapshot, uncommitted changes and read set. It starts empty and
 * without a snapshot. Its memory is accounted to `charge`, which the caller begins on kl__workspace_budget. */
struct kl__workspace *kl__workspace_new(struct kl_engine *e, struct kl_charge *charge);
/* Frees a transaction's workspace. Accepts NULL. Afterwards, the caller must end the memory charge that it passed to
 * kl__workspace_new. */
void kl__workspace_free(struct kl__workspace *ws);
/* Returns rc, unless the transaction failed because it exceeded its memory budget. In that case, sets err and returns
 * KL_E_TOO_LARGE. */
enum kl_rc kl__workspace_error(const struct kl__workspace *ws, enum kl_rc rc, struct kl_err *err);

/* ---- running statements, in the query pool or on an event loop ---- */
/* Returns true if the transaction has no DDL, and is small enough to be validated and rolled back on an event loop. */
bool kl__workspace_is_small(const struct kl__workspace *ws);
/* Declares that a small transaction is used on an event loop, whose queries run with `worker`, until the call with
 * NULL. Meanwhile, any function that would block or take long returns a code of kl__needs_pool instead. */
void kl__workspace_set_loop(struct kl__workspace *ws, struct kl__worker *worker);
/* Takes the newest snapshot, and then the newest catalog, so that no row in the snapshot is newer than the catalog. A
 * transaction that has already run statements is validated first. */
enum kl_rc kl__workspace_begin(struct kl__workspace *ws, struct kl_err *err);
/* Stops reading the transaction's snapshot until the next kl__workspace_begin. Calling it twice is harmless. */
void kl__workspace_pause(struct kl__workspace *ws);
/* Returns the transaction's snapshot, or NULL after kl__workspace_pause. */
struct kl_snapshot *kl__workspace_snapshot(const struct kl__workspace *ws);
/* Returns the catalog snapshot that the transaction currently uses. The result is borrowed from `ws`. */
const struct kl_cat *kl__workspace_cat(const struct kl__workspace *ws);
/* Registers the user's partition of t. It must be called before a statement reads or writes the partition. Returns
 * KL_E_STALE_PLAN if the table no longer exists. */
enum kl_rc kl__workspace_open(struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, struct kl_err *err);
/* Returns the transaction's private writer, which collects its uncommitted changes, and makes it the current writer of
 * this thread. Statements run through it until kl__workspace_leave is called. */
struct kl__writer *kl__workspace_enter(struct kl__workspace *ws);
/* Ends the use of the private writer on this thread, and marks the partitions that it changed as written. */
void kl__workspace_leave(struct kl__workspace *ws);
/* If `set` is true, makes queries see only the changes made so far, until it is called again with false. This keeps the
 * steps of one statement from seeing each other's writes. */
void kl__workspace_mark(struct kl__workspace *ws, bool set);
/* Sets a mark for a nested statement, and returns the previous one, through which scans may still be reading. */
struct kl__read_mark *kl__workspace_push_mark(struct kl__workspace *ws);
/* Restores and frees the result of kl__workspace_push_mark. Does nothing if it is NULL. */
void kl__workspace_pop_mark(struct kl__workspace *ws, struct kl__read_mark *previous);
/* Returns the size of the transaction's uncommitted changes in bytes. */
size_t kl__workspace_bytes(const struct kl__workspace *ws);
/* Returns true if the changes are so large that other writes should not wait for them to reach the disk. */
bool kl__workspace_is_large(const struct kl__workspace *ws);
/* A state to which a transaction's changes can be rolled back. Savepoints must be restored or forgotten newest first,
 * and not between kl__workspace_enter and kl__workspace_leave. A rollback does not shrink the read set. */
struct kl__savepoint {
    size_t n_changes, n_topic_ops, n_shards;
    struct kl__deferred deferred;
    struct kl__journal *journal;
    struct kl_catalog_state definitions; /* state of the private catalog; zero if the transaction had none */
    size_t n_quota_changes, n_commit_locks, n_locked_rows, n_parents, n_checks_of_all_users, notification_bytes;
};
/* Returns a savepoint for the transaction's current state. The caller must later restore or forget it. */
struct kl__savepoint kl__workspace_save(struct kl__workspace *ws);
/* Rolls the transaction back to the savepoint, which is invalid afterwards. */
void kl__workspace_restore(struct kl__workspace *ws, struct kl__savepoint *s);
/* Stops depending on the parent rows that foreign key checks have found since the savepoint. */
void kl__workspace_forget_parents(struct kl__workspace *ws, const struct kl__savepoint *s);
/* Discards the savepoint and keeps the changes made since. */
void kl__workspace_forget(struct kl__workspace *ws, struct kl__savepoint *s);

/* ---- DDL (definitions.c) ---- */
/* Returns the catalog against which the transaction's statements are bound. This is the engine's catalog until the
 * transaction runs DDL, and a private one afterwards. */
struct kl_catalog *kl__workspace_catalog(const struct kl__workspace *ws);
/* Begins one operation on the transaction's private catalog, which is returned in *ret. Other records for the same
 * commit go into *ret_batch. Call it after kl__workspace_enter; kl__workspace_end_ddl must follow. */
enum kl_rc kl__workspace_begin_ddl(
    struct kl__workspace *ws, struct kl_catalog **ret, struct kl_batch **ret_batch, struct kl_err *err);
/* Ends the catalog operation. Keeps its changes if `keep` is true, and rolls them back otherwise. */
void kl__workspace_end_ddl(struct kl__workspace *ws, bool keep);
/* Returns true if committing the transaction changes the catalog. */
bool kl__workspace_has_ddl(const struct kl__workspace *ws);
/* Declares that the writes skip NOT VALID checks, so that the commit returns KL_E_STALE_PLAN if one has been
 * validated. */
void kl__workspace_skips_checks(struct kl__workspace *ws);
/* Starts watching a table, so that the commit validates the rows that other transactions write to it from now on. If
 * `none` is true, any such row is a conflict. Called before a statement that changes the requirements on the table's
 * rows. It waits for the writer threads, so it must run in the query pool. */
enum kl_rc kl__workspace_watch(struct kl__workspace *ws, uint32_t table, bool none, struct kl_err *err);
/* Returns true if the transaction created the table, so that other transactions cannot see it yet. */
bool kl__workspace_created_table(const struct kl__workspace *ws, uint32_t table);
/* Calls `visit` for every partition of a table that has rows, including the partitions that the transaction has
 * opened. */
enum kl_rc kl__workspace_each_partition(
    struct kl__workspace *ws, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err);
/* Sets the snapshot or batch in *at through which the transaction reads a partition. The caller sets its table and
 * scope first. */
void kl__workspace_set_source(const struct kl__workspace *ws, struct kl__partition_at *at);

/* ---- the read set ---- */
/* Adds a whole partition, registered with kl__workspace_open, to the read set, so that any change to it, including an
 * insert, is a conflict. */
void kl__workspace_reads(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user);
/* Returns true if the partition must be read through the private batch of its shard, because the transaction may have
 * written to it. w is a workspace's private writer. */
bool kl__txn_has_written(struct kl__writer *w, const struct kl_table *t, struct kl_slice user);
/* Adds the row with this primary key, or its absence, to the read set. `vals` holds the values of the key columns. */
enum kl_rc kl__workspace_reads_key(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user,
    const struct kl_val *vals, struct kl_err *err);
/* Returns KL_E_CONFLICT if a commit since the snapshot has changed the rows that policies have read. If only the
 * current statement has read them, returns KL_E_STALE_PLAN, and it can run again at a newer snapshot. */
enum kl_rc kl__workspace_validate_policies(struct kl__workspace *ws, struct kl_err *err);

/* ---- row locks (locked_rows.c) ---- */
/* Waits for the writer threads' batches that began without locks before `locker` took its own. Returns false if there
 * were none. Called in the query pool. */
bool kl__await_unlocked_batches(struct kl_engine *e, struct kl__locker *locker);
/* Sets *ret to true if a row that the latest statement locked had changed since the snapshot, so that the statement
 * must be rolled back and run again. Otherwise its rows can no longer change. Called after kl__workspace_leave. It may
 * wait for a writer thread's commit; on an event loop, it returns KL_E_NEEDS_POOL instead. */
enum kl_rc kl__workspace_check_outdated(
    struct kl__workspace *ws, struct kl__locker *locker, bool has_new_locks, bool *ret);
/* Returns true if the transaction has locked rows without changing them. */
bool kl__workspace_has_locked_rows(const struct kl__workspace *ws);
/* Acquires the locks on the transaction's changes for the writer thread w, before kl__workspace_commit. Returns
 * KL_E_LOCKED if `locker` must wait. The workspace can then be committed later. Returns KL_E_CONFLICT if `locker`
 * has lost a lock. */
enum kl_rc kl__workspace_lock(
    struct kl__workspace *ws, struct kl__writer *w, struct kl__locker *locker, struct kl_err *err);

/* ---- committing ---- */
/* Does the part of the commit that can be done before the writer thread takes over. Called in the query pool after the
 * last statement and kl__workspace_pause. */
enum kl_rc kl__workspace_prepare(struct kl__workspace *ws, struct kl_err *err);
/* Prepares the commit of a small transaction on an event loop, if little remains for the writer thread to
 * validate. Returns false if the transaction needs kl__workspace_prepare instead. */
bool kl__workspace_try_fast_prepare(struct kl__workspace *ws);
/* Validates a prepared workspace and moves its changes into the pending batches of their shards. Called on the writer
 * thread that owns the shards, or while the other writers are paused. After an error, the caller rolls the batches
 * back. The workspace cannot run more statements, but must stay allocated until the commit has finished, because the
 * changes point into its memory. */
enum kl_rc kl__workspace_commit(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);
/* Returns true after kl__workspace_commit has failed only because its validation was too costly there. The commit
 * can be repeated after kl__workspace_prepare. */
bool kl__workspace_needs_prepare(const struct kl__workspace *ws);
/* Returns true if deferred foreign key checks are pending. */
bool kl__workspace_has_deferred_checks(const struct kl__workspace *ws);
/* Returns true if the transaction has changed any rows, sequence counters, topics or definitions, or has
 * notifications to deliver. */
bool kl__workspace_writes(const struct kl__workspace *ws);
/* Returns true if the transaction has written to auth.users, and so may change the claims of accounts. */
bool kl__workspace_writes_accounts(const struct kl__workspace *ws);
/* Stores in *ret the ID of the i-th shard, counting from 0, that the transaction has read or written. Returns false if
 * there is no such shard. */
bool kl__workspace_shard(const struct kl__workspace *ws, size_t i, uint16_t *ret);
/* Returns true, and the shard in *ret_shard, if another transaction has exclusive use (hold.c) of a partition that this
 * one has written. Called after kl__workspace_prepare. */
bool kl__workspace_is_closed(const struct kl__workspace *ws, uint16_t *ret_shard);
/* Returns true if the transaction has read or written a partition that belongs to this user. */
bool kl__workspace_touches_user(const struct kl__workspace *ws, struct kl_slice user);
/* Converts a provisional _seq (KL_PROVISIONAL_SEQ or above) of the transaction's rows to its committed value, or to 0
 * if there was no commit. Other values are returned unchanged. */
int64_t kl__workspace_seq(const struct kl__workspace *ws, int64_t seq);
/* Returns the ID of the transaction's commit in the undo history, or 0 if there is none. */
int64_t kl__workspace_change(const struct kl__workspace *ws);

/* ---- commands that span several shards (command.c) ---- */
struct kl__txn_shard {
    struct kl__shard *shard;
    int64_t last_seq; /* the shard's last _seq before the command ran */
    size_t ops;
};
/* A writer command that can change several shards, used instead of a plain kl__cmd. The caller sets the engine, loop
 * and finish fields of `cmd`, and finds the result in its rc and err fields. */
struct kl__txn_command {
    struct kl__cmd cmd;
    struct kl_shard_call call;
    /* shards whose batches `run` changes; empty if the command only writes topic messages */
    struct kl__txn_shard *shards;
    size_t n_shards;
    bool alone;       /* commits the command separately, so that other commands do not wait for a large one */
    bool no_messages; /* commits the command separately, and publishes no topic messages for its changes */
    /* true if the command changes the catalog; it then runs between kl_catalog_begin and kl_catalog_publish */
    bool changes_catalog;
    /* For a command that changes the catalog, a _seq lower than that of every row that the command writes. */
    int64_t defined_seq;
    /* true if the shards belong to several writers or the command changes the catalog; it then runs alone on writer 0
     * while all other writers are paused */
    bool pauses_writers;
    enum kl_rc (*run)(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err);
    /* Optional callback that returns true, and the shard, if the command must wait because another transaction has
     * exclusive use of one of its partitions. */
    bool (*closed)(const struct kl__txn_command *c, uint16_t *ret_shard);
};
/* Posts the command to a writer thread, which then owns it and may finish it before this function returns. Fails with
 * KL_E_OVERLOADED or KL_E_SHUTTING_DOWN. */
enum kl_rc kl__txn_command_post(struct kl__txn_command *c);

/* ---- commits that change the catalog (catalog_change.c) ---- */
/* Records cleanup work for the tables and indexes that the pending catalog change drops. Called on writer 0 before the
 * commit. */
void kl__catalog_record(struct kl__writer *w);
/* Publishes the catalog change and starts the cleanup. Called on writer 0 after the commit. If `all` is true, the other
 * writers are paused, and their listeners have been notified when this returns; otherwise each writer notifies its
 * listeners before its next batch. Rows committed with the change have a _seq above `seq`. */
void kl__catalog_publish(struct kl__writer *w, bool all, int64_t seq);

/* ---- holds for transactions that conflict repeatedly (hold.c) ---- */
/* A hold closes the partitions that a transaction was using when it hit a conflict, so that other transactions cannot
 * commit to them until it ends. All partitions are closed in one step, so a holder never waits for another hold. A hold
 * covers only partitions that the role may write to: a user with read-only access cannot block a table's writers, and
 * may therefore keep conflicting. */
struct kl__txn_hold;
/* Creates a hold (an exclusive right to commit) for those partitions of the transaction that `role` may write to,
 * without acquiring it yet. The caller frees it with kl__txn_hold_end. */
struct kl__txn_hold *kl__workspace_hold(struct kl__workspace *ws, enum kl_role role);
/* Waits until no other transaction holds the partitions, closes them to other transactions' commits, and then calls
 * `held` on a writer thread. */
void kl__txn_hold_begin(struct kl__txn_hold *h, void (*held)(void *ctx), void *ctx);
/* Lets other transactions commit to the held partitions again and frees the hold, asynchronously. Accepts NULL. */
void kl__txn_hold_end(struct kl__txn_hold *h);

#endif
