/* Row history: the row versions that commits have replaced, with the user, time and reason of each commit.
 *
 * A change is a commit that records history. History is recorded for tables WITH (HISTORY), and for all tables if the
 * commit was made by an agent or is an undo. A change's id is the first _seq that it records. A commit that writes both
 * a user's scope and the shared scope has a record in each, with the same id and time.
 *
 * All keys are in KL_CF_DEAD. Below, `v` is a varint, and `s` is a varint length followed by that many bytes:
 *
 *   record   scope | KL_CHANGES_ID u32 | id i64
 *            -> u8 1 | v last _seq - id | i64 le time | u8 flags (1 all tables, 2 undo, 4 all cascades, 8 others)
 *               | s user | s actor | s token id | s token name | s reason
 *               | v tables, each: v id | v inserted | v updated | v deleted
 *               | [v other tables, each: v id | v omitted writes]
 *   marker   scope | KL_CHANGES_ID u32 | id i64 | 'u'            -> id i64 be of the change that undid this one
 *   entry    scope | KL_HISTORY_ID u32 | table u32 | _seq i64       of the version or tombstone that the commit wrote
 *            -> u8 flags (1 old row, 2 new row, 4 erased, 8 origin, 16 the new row omits NULL vectors)
 *               | [v old _seq | s old row]
 *               | [v new schema version | v common prefix length | v common suffix length | differing body bytes]
 *               | [origin_seq i64 be, for an insert into a table without a primary key, or of a row whose key changed]
 *   hold     retains a file that an old row references; see files.h
 *   start    shard 0, shared | KL_HISTORY_ID u32 | table i64        -> i64 le time from which the history is complete
 *   rewrite  start key | 'r'                                     -> i64 le time at which all rows were rewritten
 *   by user  shared | KL_CHANGES_BY_USER_ID u32 | length u8 | user | id i64   -> empty; for a record's user and actor
 *   indexed  shared | KL_CHANGES_BY_USER_ID u32 | 0 u8           -> id i64 be from which all records are indexed
 *
 * An erasure records no history, and removes the earlier versions of the rows that it changes.
 *
 * The per-user index lacks restored records at first. Readers scan the records below `indexed`, and the sweep adds
 * those records to the index. An index key may outlive its record.
 *
 * An entry is the net effect of one commit on one row, so intermediate versions within the commit are not recorded. It
 * contains both versions and depends on no other key, so flush, compaction and tombstone collection do not affect it.
 *
 * Within a scope, both the ids and the times of records increase strictly, and their _seq ranges do not overlap. */
#ifndef KL_STORAGE_HISTORY_HISTORY_H
#define KL_STORAGE_HISTORY_HISTORY_H

#include "catalog/account_table.h"
#include "storage/scan/scan.h"
#include "storage/writer/writer.h"

#define KL__AGENT_HISTORY_SECONDS (7 * 86400) /* minimum retention of agent changes and undos */
/* Limits on one commit of an agent, well within what UNDO can revert with the default memory and time limits. The byte
 * limit counts both the old and the new rows. */
#define KL__AGENT_CHANGE_ROWS 25000
#define KL__AGENT_CHANGE_BYTES ((size_t)64 << 20)

struct kl__change_table {
    uint32_t id;
    uint64_t inserted, updated, deleted;
};
/* A table that the commit wrote, but whose rows are not in this record. */
struct kl__other_table {
    uint32_t id;
    uint64_t omitted_writes; /* the number of row versions without history, or 0 if another scope has recorded them */
};
struct kl__change_record {
    int64_t id, last_seq;
    int64_t at_us;
    /* true for agent changes and undos; otherwise the change omits the rows of tables without HISTORY */
    bool covers_all_tables;
    /* true if the change is known to omit no row that a referential action wrote; always false in format 26 */
    bool covers_cascades;
    bool is_undo;
    /* id of the undo that reverted this change; 0 if there is none, or if that undo was itself reverted */
    int64_t undone_by;
    /* the user as whom the change was written; empty if there were several, or if the user was erased */
    struct kl_slice user;
    struct kl_slice actor;                /* the user who requested the change; empty if that user was erased */
    struct kl_slice token_id, token_name; /* the agent token that made the change; empty if no agent made it */
    struct kl_slice reason;
    struct kl__change_table *tables; /* row counts for each affected table, including tables that were dropped since */
    size_t n_tables;
    struct kl__other_table *others; /* empty before format 29; lacks the tables that had HISTORY = 'ignore' */
    size_t n_others;
};
/* One row of a change. `before` and `after` can be read with kl_table_open_row. If a later commit replaced the version
 * `seq` and recorded history, its entry has that number as `before_seq`. origin_seq links the versions of a row only in
 * a table without a primary key, and from the DELETE to the INSERT of a row whose key was updated. */
struct kl__change_row {
    struct kl_table *table; /* the row's table, borrowed from the reader's catalog */
    enum kl_change_op op;
    int64_t seq;                   /* _seq of the new row, or of the tombstone for a DELETE */
    int64_t before_seq;            /* _seq of the old row; 0 for an INSERT */
    struct kl_slice before, after; /* the old row (empty for an INSERT) and the new row (empty for a DELETE) */
};

/* ---- reading (reader.c); call in the query pool or on a background thread ---- */
/* Reads the history of one scope at a snapshot. The reader reuses its iterators, so each call costs one seek. It does
 * not apply policies. */
struct kl__history_reader {
    struct kl_engine *engine;
    const struct kl_cat *cat; /* the catalog, which must be acquired after the snapshot was taken */
    struct kl_scope scope;
    struct kl_snapshot *snap;
    const struct kl_session *viewer; /* if not NULL, kl__change_next may skip changes that this session cannot see */
    /* The remaining fields are internal, and must be zero initially. */
    struct kl_iter *records, *entries, *by_user;
    int64_t indexed_from;
    struct kl_buf after;
};
/* Frees the reader's iterators and buffer. The catalog and the snapshot remain the caller's. */
void kl__history_reader_deinit(struct kl__history_reader *h);

/* Reads the change record `id` into the arena. Returns KL_E_NOT_FOUND, without a message, if the change does not exist,
 * has expired, or affects only dropped tables. */
enum kl_rc kl__change_find(struct kl__history_reader *h, int64_t id, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err);
/* Reads the first change with an id above `after`, skipping those that kl__change_find would not return. `after` is 0,
 * a result of kl__changes_until, or the id of the previous change. Returns KL_E_NOT_FOUND, without a message, at the
 * end. */
enum kl_rc kl__change_next(struct kl__history_reader *h, int64_t after, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err);
/* Finds the _seq that divides the scope's changes at a timestamp. Changes up to that time are at or below *ret_seq, and
 * later ones are above it. Sets *ret_seq to INT64_MAX if there is no later change. */
enum kl_rc kl__changes_until(struct kl__history_reader *h, int64_t timestamp_us, int64_t *ret_seq, struct kl_err *err);

/* Callback that receives one row of a change. The row's bytes are valid only during the call. The callback may use the
 * same reader to look up records, but not to read other rows. */
typedef enum kl_rc kl__visit_change_row(void *ctx, const struct kl__change_row *row, struct kl_err *err);
/* Calls `visit` for the rows of a change, table by table in _seq order. Skips the rows of dropped tables and erased
 * users. Returns KL_E_EXEC, possibly after visiting some rows, if the sweep has removed part of the change. */
enum kl_rc kl__change_rows(struct kl__history_reader *h, const struct kl__change_record *c, kl__visit_change_row *visit,
    void *ctx, struct kl_err *err);

/* Returns true if the session may see the change. A change in the shared scope is visible only to its user, its actor
 * and administrators. A token with NAMESPACE sees its own changes, and those that wrote only its namespace. */
bool kl__change_is_visible(
    const struct kl_session *s, const struct kl__history_reader *h, const struct kl__change_record *c);

/* ---- writing (journal.c); `w` is the state of a writer thread or of a workspace ---- */
/* Returns true if this session's writes to the table must be recorded in the history. */
static inline bool kl__keeps_history(const struct kl_table *t, const struct kl_session *s) {
    return (t->options.history_seconds > 0 || s->agent != NULL) && kl_table_is_stored(t) && !kl_table_has_accounts(t);
}
/* Marks the current commit as one that records history on behalf of this session. Call before passing kl__writer_change
 * a row that needs history. Returns KL_E_TOO_LARGE if memory runs out. */
enum kl_rc kl__journal_begin(struct kl__writer *w, const struct kl_session *s, struct kl_err *err);
/* Returns true if the current commit wrote the row version `seq` of a table whose history it records. */
bool kl__journal_has_version(const struct kl__writer *w, int64_t seq);
/* Marks the transaction's commit as this session's undo of the change `id` in the scope. Call once for each reverted
 * change, when no savepoint is open. The change is marked as undone only if the commit writes rows in that scope. */
enum kl_rc kl__journal_mark_undo(
    struct kl__writer *w, const struct kl_session *s, const struct kl_scope *scope, int64_t id, struct kl_err *err);
/* Records that the transaction rewrites all rows of the table. No history is recorded for those rows, and the table's
 * history restarts at this commit. */
enum kl_rc kl__journal_mark_rewrite(
    struct kl__writer *w, const struct kl_session *s, uint32_t table, struct kl_err *err);
/* Records that the inserted row `seq` is a copy of the version `former_seq` in a restored history. Its entry becomes an
 * update of that version, which AS OF then finds. Call in _seq order, when no savepoint is open. */
enum kl_rc kl__journal_mark_restored(
    struct kl__writer *w, const struct kl_session *s, int64_t seq, int64_t former_seq, struct kl_err *err);
/* Returns true if the current commit has begun to record history, and would record a change to this table. */
bool kl__journal_covers(const struct kl__writer *w, const struct kl_table *t);
/* Records that the inserted row `seq` is the row of the tombstone `former_seq` with a new key. Requires w->journal. */
enum kl_rc kl__journal_mark_moved(struct kl__writer *w, int64_t seq, int64_t former_seq, struct kl_err *err);
/* Adds the commit's history entries to the batches of `w`. Call after the last statement, if w->journal is set. Returns
 * KL_E_TOO_LARGE if the commit exceeds its limits or memory runs out.
 *
 * The entries are added to `charge`, which must last as long as the batches. The old rows that the changes lack
 * (txn/dml/tombstone.h) are read from storage; returns KL_E_CONFLICT if one has been replaced. A thread that may not
 * block passes NULL for `charge`, and gets KL_E_NEEDS_POOL for such a row. */
enum kl_rc kl__journal_put_entries(struct kl__writer *w, struct kl_charge *charge, struct kl_err *err);
/* Adds the change records to the batches of the shards. Call on the committing writer thread, after
 * kl__journal_put_entries. `seqs` maps an optimistic transaction's provisional _seq values to their final ones, and is
 * NULL for any other commit. Returns the id of the change, or 0 if no history was recorded. */
int64_t kl__journal_put_records(struct kl__writer *w, const struct kl_snowflake_block *seqs);
/* Adds the history entries and change records for a command that ran directly on the writer thread. Sets *ret_id to the
 * id of the change, or to 0 if the command records no history. */
enum kl_rc kl__journal_end(struct kl__writer *w, int64_t *ret_id, struct kl_err *err);

/* ---- the start of a table's history (start.c) ---- */
/* Reads the time from which a table's history is complete. If `snap` is NULL, reads the latest state. Returns
 * KL_E_NOT_FOUND if the table keeps no history. */
enum kl_rc kl__history_start(
    struct kl_engine *e, struct kl_snapshot *snap, uint32_t table, int64_t *ret_us, struct kl_err *err);
/* Sets *ret_us to the time at which ALTER TABLE last rewrote all rows of the table, or to 0 if it never did. Older row
 * versions do not reflect that rewrite. */
enum kl_rc kl__history_rewritten_at(
    struct kl_engine *e, struct kl_snapshot *snap, uint32_t table, int64_t *ret_us, struct kl_err *err);
/* Sets the start and rewrite times of a restored table, in the commit that makes it visible. A time of 0 is not stored.
 * Without a start time, the history begins with that commit. */
void kl__history_restore_times(struct kl_batch *b, uint32_t table, int64_t start_us, int64_t rewritten_us);
/* Starts, restarts or ends the history of the tables that differ between two catalogs. Call on writer thread 0, in the
 * commit of the catalog change. */
void kl__history_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after);

/* ---- SELECT .. AS OF (as_of.c); call in the query pool ---- */
/* The state of one statement that reads tables as of an earlier timestamp. */
struct kl__as_of;
/* Creates the state for reading as of the timestamp. The caller frees it with kl__as_of_free. */
struct kl__as_of *kl__as_of_new(struct kl_engine *e, int64_t timestamp_us);
void kl__as_of_free(struct kl__as_of *a); /* Frees the state. Its sources must have been closed. Accepts NULL. */
/* Checks that the table's history covers the timestamp. Call after taking the snapshot. Returns KL_E_EXEC if the table
 * has no history, or if its history starts later. */
enum kl_rc kl__as_of_check(struct kl__as_of *a, const struct kl_table *t, struct kl_snapshot *snap, struct kl_err *err);
/* Opens a row source like kl__open_path, but over the rows as of the timestamp and in no particular order. All scans of
 * the statement must use the same snapshot. The caller closes *ret. */
enum kl_rc kl__as_of_open(struct kl__as_of *a, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);

/* ---- removing history (sweep.c); these functions wait for the writer threads ---- */
/* Adds the shared scope's changes that the per-user index lacks to that index. Runs on the background thread. */
void kl__history_complete_index(struct kl_engine *e);
/* Makes the table's history, if it keeps one, start at *cut_us. If that is 0, first sets it to the time of the current
 * commit, which follows all earlier changes. Runs on writer thread 0. */
void kl__history_cut(struct kl_engine *e, const struct kl_table *t, int64_t *cut_us);
/* Deletes the entries that the changes up to a time have for a table, in the shards that this group serves. UNDO then
 * rejects those changes. The time must not be after the start of the table's history. */
enum kl_rc kl__history_remove(
    struct kl_engine *e, const struct kl_table *t, int64_t upto_us, const _Atomic bool *stop, struct kl_err *err);
struct kl_redactor; /* catalog/redaction.h */
/* Passes the row versions in the history of a SHARED table to the redactor, and removes those that it selects. */
enum kl_rc kl__history_redact(struct kl_engine *e, uint32_t table, struct kl_redactor *r, struct kl_err *err);
/* Removes the name, token and reason from the change records of `users` in the shared scope, and deletes their
 * keys in the per-user index. */
enum kl_rc kl__history_erase_actors(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err);

#endif
