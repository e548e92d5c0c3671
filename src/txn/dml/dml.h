/* Execution of INSERT, UPDATE and DELETE, on a writer thread or in an optimistic transaction. */
#ifndef KL_TXN_DML_DML_H
#define KL_TXN_DML_DML_H

#include "file_column/file_column.h"
#include "storage/scan/policy_state.h"
#include "storage/writer/writer.h"

/* The execution context of a statement: its session, deadline and memory account. Each request has one, shared by
 * pointer with every thread that works on the statement. */
struct kl__context {
    const struct kl_session *session;
    int64_t now_us;       /* value of now(), which is the start of the transaction */
    int64_t statement_us; /* start time of the statement */
    int64_t begun_ns;     /* when the request was dispatched from its event loop */
    struct kl_deadline until;
    bool has_uploads; /* the request uploaded files or a document, which belong to the table as it was then */
    /* the only document id that the statement may store, which the server has generated, and its table; or 0 */
    int64_t document_id;
    uint32_t document_table;
    /* set if the statement is part of an erasure: it records no history, and its files are due immediately */
    struct kl__erasure_hooks *erasure;
    bool is_restore;                         /* the statement inserts rows from a backup, which keep their documents */
    struct kl_charge *charge;                /* account charged for rows held in memory, or NULL */
    struct kl_last_ids *last_ids;            /* the client's latest sequence values, or NULL */
    struct kl__counter_moves *counter_moves; /* set while the statement may have to give its sequence values back */
    /* owner of the statement's row locks; if NULL, its writes ignore the locks of others */
    struct kl__locker *locker;
    bool holds_locks;      /* writes lock their rows until the transaction ends, and not only for its commit */
    struct kl_steps steps; /* limit on the work that evaluating expressions may do */
    struct kl_routine_host *routines; /* runs the statements of functions and triggers, or NULL */
    struct kl_notices *notices;       /* receives the messages of RAISE NOTICE, or NULL */
    /* receives the lookups of writes in a workspace (read_tracker.h), or NULL */
    struct kl__read_tracker *read_tracker;
    /* While a write has rejected_rows, the 1-based number of the input row that has caused the current work or the
     * error, including that of triggers. Otherwise 0. */
    size_t input_row;
};

/* When a statement's foreign keys are checked. Except with KL__KEYS_NOW, the caller must call kl__keys_check_deferred
 * later. */
enum kl__keys_time {
    KL__KEYS_NOW,         /* check at the end of the statement, because the statement is a transaction of its own */
    KL__KEYS_AS_DECLARED, /* check at the end of the statement, unless the foreign key is deferred */
    KL__KEYS_LATER,       /* check later, because the write is one step of a larger statement */
    KL__KEYS_NO_ACTIONS,  /* check later, and run no referential actions; used to restore rows */
};

struct kl__dml;
struct kl__prefetched;
struct kl__rejected_rows;

/* An INSERT, UPDATE, DELETE or MERGE, as a command for a writer. */
struct kl__write {
    struct kl__cmd cmd;
    struct kl__context *ctx;
    const struct kl_bound *bound;
    struct kl__rows *input_rows; /* input rows from the statement's query or from COPY, or NULL; owned */
    /* If the rows of an INSERT name their _user, the indexes of the session user's rows; otherwise NULL. Borrowed. */
    const size_t *own_rows;
    size_t n_own_rows;
    /* The rows of the partition in the snapshot (scan/prefetch.h), or NULL. They are valid while the writer has
     * prefetched_changes changes. Borrowed. */
    const struct kl__prefetched *prefetched;
    size_t prefetched_changes;
    /* If set, an INSERT calls it to receive its input rows one at a time, so that the functions of its query see the
     * earlier rows, or so that `input_rows` is freed meanwhile. */
    enum kl_rc (*stream_input)(struct kl__write *x, struct kl_sink *to, struct kl_err *err);
    /* Calls `write` while d->ev can evaluate the plan's subqueries. Required if kl_write_has_subqueries is true. */
    enum kl_rc (*with_subqueries)(struct kl__dml *d, enum kl_rc (*write)(struct kl__dml *d));
    struct kl__rows *returning; /* result rows of RETURNING, created if the statement has that clause; owned */
    /* Rows with this _seq or higher were written by the current statement, which must not see them. 0 if there are no
     * such rows. */
    int64_t unseen_seq;
    /* Results of all policy subqueries, computed in the query pool and owned by this struct. If NULL, the writer thread
     * evaluates the subqueries itself. */
    struct kl_sets *sets;
    /* For a restore that continues the history of input_rows, the header that each row had in the backup; otherwise
     * NULL. Borrowed. */
    const struct kl_row_head *restored_heads;
    enum kl__keys_time keys;
    uint64_t earlier_nested_writes; /* kl_routine_host.n_writes when kl__dml_run was called */
    /* Receives the events for AFTER triggers, which the caller must fire. If NULL, a write that has any fails. */
    struct kl__trigger_queue *triggers;
    uint64_t affected, unchanged; /* out: numbers of rows written, and of rows that an update left unchanged */
    /* if true, the statement's result includes a notice that other users' rows were not affected
     * (request/migration/migration.h) */
    bool skipped_other_users;
    int64_t change;                          /* out, set by kl__dml_apply: the change number to use with UNDO, or 0 */
    struct kl__rejected_rows *rejected_rows; /* out: skipped rows; if NULL, an invalid row fails the statement */
    /* Optional callback that adds operations to the batch that must be committed together with the rows. */
    enum kl_rc (*extend_batch)(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
};
/* Returns the number of rows that an INSERT is known to have for the session's user. */
size_t kl__write_n_rows(const struct kl__write *x);
/* Frees the input rows, RETURNING rows and policy subquery results that the write owns. Idempotent. */
void kl__write_deinit(struct kl__write *x);
/* Runs the statement against the store and the writer's batch. Returns KL_E_CONFLICT if a row in input_rows has since
 * been changed; the caller must then run the query again. */
enum kl_rc kl__dml_run(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
/* Runs the statement as a standalone command, including its quota and history updates. For use as kl__cmd.apply. */
enum kl_rc kl__dml_apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s);

/* The state of a running statement. */
struct kl__dml {
    struct kl__write *cmd;
    struct kl__writer *writer;
    struct kl__shard *shard;
    struct kl_table *table; /* the table from the writer's catalog; same version as in the plan */
    struct kl_slice user;   /* the session's user */
    struct kl_scope scope;
    bool is_undo;
    const struct kl_val *earlier_vals; /* UNDO: a version in the history whose files the caller may reference */
    struct kl_eval ev;
    struct kl_serials serials;
    struct kl_policy_state *policy_state; /* NULL if the plan has no policy filter */
    int64_t first_seq;                    /* rows with this _seq or higher were written by this statement */
    struct kl__max_key *max_key;          /* upper bound of the partition's primary keys, or NULL */
    /* cached kl__flush_watermark: the partition's row versions up to this _seq may be archived */
    int64_t flush_watermark;
    bool flush_watermark_known;
    /* the row version that was written last, if the batch has borrowed it from the arena and no change has it yet */
    struct kl_slice lent_row;
    size_t bytes;      /* total size of the rows read and written */
    size_t plan_bytes; /* size of the plan, as an estimate of the cost of evaluating its expressions per row */
    /* foreign key state (foreign_keys.c); NULL if the table has no foreign keys and is not referenced */
    struct kl__keys *keys;
    const struct kl_bound_trigger *after_insert, *after_update, *after_delete; /* triggers of `table`, or NULL */
    bool hides_values; /* omit values from errors, because a foreign key led to rows that the caller may not read */
    struct kl_err *err;
};

/* ---- dml.c ---- */
/* Checks the deadline, cancellation and the writer thread's work limit every few hundred rows. i is the row number. */
enum kl_rc kl__dml_check_stop(struct kl__dml *d, size_t i);
/* Builds the store key of the primary key entry for these column values. */
enum kl_rc kl__dml_key(struct kl__dml *d, const struct kl_val *vals, struct kl_key *ret);
/* Returns the _seq of the live row with this primary key, or KL_E_NOT_FOUND. */
enum kl_rc kl__dml_find_key(struct kl__dml *d, const struct kl_key *key, int64_t *ret_seq);
/* Fails with a unique violation for the primary key of `vals`, or with KL_E_LOCKED if its row is being deleted. */
enum kl_rc kl__dml_fail_duplicate_key(struct kl__dml *d, const struct kl_key *key, const struct kl_val *vals);
/* Replaces the version old_seq, whose values are in `row`, by a tombstone, and removes its primary key entry. */
enum kl_rc kl__dml_put_tombstone(
    struct kl__dml *d, struct kl_slice tombstone, const struct kl_val *row, int64_t old_seq, int64_t seq);
/* Returns the bytes of a stored row, valid until the writer's buffer `old` is next used. Returns KL_E_NOT_FOUND if the
 * row was replaced or deleted. Returns KL_E_ARCHIVED if reading it from a file would block the writer thread. */
enum kl_rc kl__dml_get_row(struct kl__dml *d, int64_t seq, struct kl_slice *ret);
/* Returns the number of writes that the statement's functions and BEFORE triggers have started so far. */
uint64_t kl__dml_nested_writes(const struct kl__dml *d);
/* Fails if a function or trigger has replaced or deleted a row version that the statement is about to change. */
enum kl_rc kl__dml_check_unchanged(struct kl__dml *d, int64_t seq);
/* Like kl__dml_get_row, but returns KL_E_NOT_FOUND for archived rows. */
enum kl_rc kl__dml_get_hot(struct kl__dml *d, int64_t seq, struct kl_slice *ret);
/* Removes a row version that is being replaced or deleted. If the version may be archived, adds a marker that hides it
 * in its segment. */
enum kl_rc kl__dml_remove_version(struct kl__dml *d, int64_t seq);
/* Decodes a row into `row`, which receives all columns in order, followed by _seq. */
enum kl_rc kl__dml_open_row(
    struct kl__dml *d, struct kl_slice bytes, int64_t seq, struct kl_row_view *view, struct kl_val *row);
/* Records a row change for history, quotas, topics and live queries. */
enum kl_rc kl__dml_record_change(struct kl__dml *d, enum kl_change_op op, int64_t seq, int64_t prev,
    struct kl_slice new_row, struct kl_slice old_row);
/* Records the deletion whose tombstone is in the writer's buffer `row`. Unless `shortened` is empty, the commit holds
 * only that form of the tombstone, and no old row (tombstone.h). */
enum kl_rc kl__dml_record_deletion(
    struct kl__dml *d, int64_t seq, int64_t prev, struct kl_slice old_row, struct kl_slice shortened);
/* Evaluates the CHECK constraints on ev->row. An erasure and its foreign key actions skip those that read tables,
 * because they have no user whose partition a check could read. The statements of their triggers skip none. */
enum kl_rc kl__dml_check_constraints(struct kl__dml *d, struct kl_eval *ev);
/* Checks a row to be written against the policy filter, which may be NULL, and then the CHECK constraints. vals has
 * n_cols + 1 entries.
 * Computes the generated columns first, so call it after the BEFORE triggers. */
enum kl_rc kl__dml_finish_row(struct kl__dml *d, const struct kl_policy_filter *policy_filter, struct kl_val *vals);
/* Resolves the row's file references and checks the policy filter again. Call after kl__dml_finish_row. old_vals is the
 * previous version of the row, or NULL. */
enum kl_rc kl__dml_check_files(struct kl__dml *d, const struct kl_val *old_vals, struct kl_val *vals);
/* Evaluates RETURNING for a row of n_cols + 1 values, and appends the result. Does nothing if there is no RETURNING. */
enum kl_rc kl__dml_return(struct kl__dml *d, const struct kl_val *vals);
/* Writes a new row version and its primary key entry, but no index entries. Stores the new _seq in vals[n_cols] and
 * leaves the encoded row in w->row. key is the row's primary key, and is ignored if the table has none. */
enum kl_rc kl__dml_put_row(
    struct kl__dml *d, const struct kl_key *key, struct kl_val *vals, int64_t origin, int64_t prev);
/* Replaces a stored row with vals. Runs the checks, writes the row with its key and index entries, and records the
 * change. old_bytes and old_vals describe the previous version, which the caller has locked. A new primary key is
 * recorded as a deletion and an insertion, but foreign keys see an update. The caller queues the AFTER triggers. */
enum kl_rc kl__dml_replace(struct kl__dml *d, struct kl_slice old_bytes, const struct kl_row_view *old,
    const struct kl_val *old_vals, struct kl_val *vals);

/* ---- lock.c ---- */
/* Returns true for an uncommitted row without a primary key. It needs no lock, because no other transaction can refer
 * to it. */
static inline bool kl__row_is_private(const struct kl_table *t, const struct kl_row_head *head) {
    return t->n_pk == 0 && head->origin_seq >= KL_PROVISIONAL_SEQ;
}
/* Builds the store key whose lock represents a stored row. `row` must hold its primary key columns. */
enum kl_rc kl__row_lock_key(const struct kl_table *t, const struct kl_scope *scope, const struct kl_row_head *head,
    const struct kl_val *row, struct kl_buf *tmp, enum kl_cf *ret_cf, struct kl_key *ret, struct kl_err *err);
/* Locks a primary key or unique index entry of table t in the statement's scope. Returns KL_E_LOCKED if the statement
 * must be rolled back and wait. */
enum kl_rc kl__dml_lock(
    struct kl__dml *d, const struct kl_table *t, enum kl_cf cf, const struct kl_key *key, enum kl_lock_mode mode);
/* Locks an existing key on which the statement would fail or skip a row. Returns KL_E_LOCKED if a pending change may
 * remove the key, or if one has removed it since the snapshot. */
enum kl_rc kl__dml_lock_existing(struct kl__dml *d, enum kl_cf cf, const struct kl_key *key, enum kl_lock_mode mode);
/* Takes ROW SHARE or ROW EXCLUSIVE on a table and on the user's partition of it, or returns KL_E_LOCKED. If w is a
 * writer thread's, the locks last until its commit. w and `locker` may be NULL; without a locker, nothing is locked. */
enum kl_rc kl__lock_table_for_rows(struct kl__writer *w, struct kl__locker *locker, const struct kl_table *t,
    struct kl_slice user, enum kl_lock_mode mode);
/* Returns false for the role `user`, and for a service account that acts only for some users. */
static inline bool kl__may_block_others(const struct kl_session *s) {
    return kl_role_is_admin(s->actor_role) || (s->actor_role == KL_ROLE_SERVICE && s->acts_for_all);
}
/* Locks the session's partition of t for TRUNCATE, or returns KL_E_LOCKED. `locker` may be NULL. */
enum kl_rc kl__lock_for_truncate(struct kl__locker *locker, const struct kl_session *s, const struct kl_table *t);
/* Locks a stored row of the statement's table, like kl__dml_lock. Overwrites the writer's buffer `pk`. */
enum kl_rc kl__dml_lock_row(
    struct kl__dml *d, const struct kl_row_head *head, const struct kl_val *row, enum kl_lock_mode mode);
/* Records that an update has locked a row but left it unchanged, so that the transaction still depends on it. */
enum kl_rc kl__dml_keep_row(struct kl__dml *d, const struct kl_row_head *head);

/* ---- serials.c ---- */
/* Returns the next value of a SERIAL or identity column. s must be the `serials` member of a struct kl__dml. */
enum kl_rc kl__dml_next_id(struct kl_serials *s, const struct kl_column *c, int64_t *ret, struct kl_err *err);
/* Returns KL_E_PERMISSION_DENIED if TRUNCATE would let the role `user` bypass a DELETE trigger of the table. */
enum kl_rc kl__dml_check_truncate(const struct kl__dml *d, const struct kl_table *t);
/* Finishes the statement's use of SERIAL and identity counters, given the result rc of writing its rows. On a writer
 * thread, the counters' records are added to the batch; in an optimistic transaction, they are held until the
 * commit. */
enum kl_rc kl__dml_end_counters(struct kl__dml *d, enum kl_rc rc);
/* Records the latest id generated for a column, for currval() and lastval(). `last` may be NULL. */
void kl__last_id_record(struct kl_last_ids *last, struct kl_last_id id);

/* ---- max_key.c ---- */
/* Returns the cached upper bound of a partition's primary keys (its max key), or NULL. `partition` is its key prefix in
 * the pk column family. The result is valid until the next call for the same shard. */
struct kl__max_key *kl__max_key_find(struct kl__shard *s, struct kl_slice partition);
/* Reads a partition's greatest primary key from the store and the batch, and caches it. The cost grows with the size of
 * the batch. Returns NULL if the key cannot be read or is too long. */
struct kl__max_key *kl__max_key_load(const struct kl__writer *w, struct kl__shard *s, struct kl_slice partition);
/* Returns true if `key` is greater than every key in the partition. */
bool kl__max_key_is_below(const struct kl__max_key *c, struct kl_slice key);
/* Raises the cached upper bound of the partition's primary keys to `key` if that is greater. Call when the key is added
 * to the batch. */
void kl__max_key_raise(struct kl__max_key *c, struct kl_slice key);
/* Discards the cached upper bound of a partition's primary keys. Call after keys were added without
 * kl__max_key_raise. */
void kl__max_key_forget(struct kl__shard *s, struct kl_slice partition);

/* ---- dml_insert.c, dml_update.c, dml_merge.c ---- */
/* Executes an INSERT, including its ON CONFLICT clause. */
enum kl_rc kl__dml_insert(struct kl__dml *d);
/* Executes an UPDATE or a DELETE. */
enum kl_rc kl__dml_update_delete(struct kl__dml *d);
/* Executes a MERGE. */
enum kl_rc kl__dml_merge(struct kl__dml *d);
/* Applies the plan's UPDATE or DELETE, with its triggers, to the stored row with these bytes and _seq. `row` is scratch
 * space for 2 * (n_cols + 1) values. */
enum kl_rc kl__dml_change_row(struct kl__dml *d, struct kl_slice bytes, int64_t seq, struct kl_val *row);
/* Inserts the one row of the plan's VALUES list, regardless of the statement's input rows. */
enum kl_rc kl__dml_insert_row(struct kl__dml *d);
/* Deletes the row with the given bytes and _seq. `row` is scratch space for its n_cols + 1 values. */
enum kl_rc kl__dml_delete(struct kl__dml *d, struct kl_slice bytes, int64_t seq, struct kl_val *row);

/* ---- index_entries.c ---- */
/* Fails with PostgreSQL's unique violation error for an index, or for the primary key if `ix` is NULL.
 * Omits the values if the caller may not be allowed to read them. */
enum kl_rc kl__dml_fail_unique(struct kl__dml *d, const struct kl_index *ix, const struct kl_val *vals);
/* Returns the _seq of the row that has these values in a unique index. Returns KL_E_NOT_FOUND if there is none, or if
 * any of the indexed values is NULL. *ret_key receives the key of the entry. */
enum kl_rc kl__index_find(
    struct kl__dml *d, const struct kl_index *ix, const struct kl_val *vals, struct kl_key *ret_key, int64_t *ret_seq);
/* Adds the index and file entries of a new row. Returns KL_E_CONSTRAINT on a unique violation. */
enum kl_rc kl__index_row_added(struct kl__dml *d, const struct kl_val *vals, int64_t seq);
/* Moves the index and file entries of an updated row to its new version. Returns KL_E_CONSTRAINT on a unique
 * violation. */
enum kl_rc kl__index_row_changed(
    struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq, const struct kl_val *vals, int64_t seq);
/* Removes the index and file entries of a deleted row. */
enum kl_rc kl__index_row_removed(struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq);
/* ---- file_uses.c ---- */
/* Sets *ret to whether the policies let the caller see the stored row `seq`. i counts the calls, for
 * kl__dml_check_stop. Returns KL_E_NOT_FOUND if the row no longer exists. */
typedef enum kl_rc kl__row_visible_fn(struct kl__dml *d, size_t i, int64_t seq, bool *ret);
/* Checks that each new file reference in vals refers to a file in the partition that the caller may use, and replaces
 * it with the file's canonical reference. Returns KL_E_CONSTRAINT otherwise. */
enum kl_rc kl__files_resolve(
    struct kl__dml *d, const struct kl_val *old_vals, struct kl_val *vals, kl__row_visible_fn *is_visible);
/* Adds an entry for each file that the row references, which records that the row uses the file. Called by the
 * kl__index_row_* functions. */
enum kl_rc kl__files_row_added(struct kl__dml *d, const struct kl_val *vals, int64_t seq);
/* Removes the entries that record which files an old row version uses, and schedules a garbage check for each file that
 * the row no longer references. vals is the new version, or NULL for a deletion. */
void kl__files_row_removed(
    struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq, const struct kl_val *vals);

/* Adds the primary key entry that maps `key` to a row's _seq to the batch. */
void kl__key_put(struct kl_batch *b, struct kl_slice key, int64_t seq);

/* ---- index_entries.c: also used by index builds ---- */
/* A row's entry in a B-tree index. */
struct kl__index_entry {
    bool exists; /* false if the row does not satisfy the predicate of a partial index; `key` is then not set */
    /* The _seq is stored in the entry's value instead of its key, which is the case in a unique index when no indexed
     * value is NULL. */
    bool sole;
    struct kl_key key;
};
/* The partition for which index entries are computed, and scratch memory. */
struct kl__indexer {
    const struct kl_table *table;
    const struct kl_scope *scope;
    struct kl_arena *arena;
    struct kl_buf *tmp;
    struct kl_steps *steps; /* budget for the expressions of kl__index_entry_of, or NULL */
};
/* Computes the entry of a stored row. The row may belong to any user, so errors do not quote a USER table's values. */
enum kl_rc kl__index_entry_of(const struct kl__indexer *in, const struct kl_index *ix, const struct kl_row_view *row,
    struct kl__index_entry *ret, struct kl_err *err);
/* Returns true for a GIN index whose expressions must succeed for all rows, because one failing row would make every
 * search fail. An index with WHERE is exempt. kl__index_entry_of checks a row, and finds no entry. */
bool kl__index_checks_expressions(const struct kl_index *ix);
/* Adds an index entry to the batch. k and sole are the fields of a struct kl__index_entry. */
void kl__index_put(struct kl_batch *b, const struct kl_key *k, bool sole, int64_t seq);
/* Returns the _seq stored in the value of a unique index entry, or KL_E_NOT_FOUND. */
enum kl_rc kl__index_owner(
    struct kl_batch *b, const struct kl_key *k, struct kl_buf *tmp, int64_t *ret_seq, struct kl_err *err);

#endif
