/* History: the rows that commits have replaced, who replaced them, when and why.
 *
 * A change is a commit that keeps history. It does so for tables WITH (HISTORY), and for all tables when an agent wrote
 * it or when it is an undo. Its id is the first _seq that it keeps. A commit that writes a user's scope and the shared
 * one has a record in each, with the same id and time.
 *
 * Keys, all in the dead family (v: varint, s: v length and bytes):
 *
 *   record   scope | KL_CHANGES_ID u32 | id i64
 *            -> u8 1 | v last _seq - id | i64 le time | u8 flags (1 of all tables, 2 undo) | s user | s actor
 *               | s token id | s token name | s reason | v tables, each: v id | v inserted | v updated | v deleted
 *   mark     scope | KL_CHANGES_ID u32 | id i64 | 'u'            -> id i64 be of the change that undid it
 *   entry    scope | KL_PAST_ID u32 | table u32 | _seq i64       of the version or tombstone that the commit left
 *            -> u8 flags (1 before, 2 after, 4 erased, 8 origin) | [v _seq before | s row before]
 *               | [v schema version after | v bytes at the start of its body as before | v at the end | those between]
 *               | [origin_seq i64 be: of a row that was inserted into a table without a primary key]
 *   hold     of a file that a row before names: files.h
 *   start    shard 0, shared | KL_PAST_ID u32 | table i64        -> i64 le time from which the table's history is whole
 *   rewrite  the same | 'r'                                      -> i64 le time at which all rows were written anew
 *   by user  shared | KL_CHANGES_BY_USER_ID u32 | length u8 | user | id i64   -> empty: the user or actor of a record
 *   indexed  the same, with length 0 and nothing after it        -> id i64 be from which all records are in that index
 *   note     shared | KL_ERASED_ROWS_ID u32 | table u32 | _seq i64   of a version or tombstone that an erasure wrote
 *            -> u8 1 for a tombstone, else 0 | origin_seq i64 be | encoded primary key
 *
 * An erasure keeps no history. It commits a note with each row that it changes, and deletes the note after removing the
 * earlier versions of that row, so that a crash in between forgets none.
 *
 * The index exists from KL_FORMAT_LIMITS on. Readers scan the records below `indexed`, and the sweep adds those to the
 * index. An index key may outlive its record.
 *
 * An entry is the net effect of one commit on one row: versions that came and went inside the commit are in none. It
 * holds both versions, so it needs no other key. Flush, compaction and the collection of tombstones do not concern it.
 *
 * Within a scope ids and times of records both rise strictly, and ranges of _seq do not overlap. */
#ifndef KL_ENGINE_HISTORY_HISTORY_H
#define KL_ENGINE_HISTORY_HISTORY_H

#include "engine/scan/scan.h"
#include "engine/shard/writer.h"

#define KL__AGENT_HISTORY_SECONDS (7 * 86400) /* the least for changes of agents, and for undos */
/* Limits of one commit of an agent, well within what UNDO can do with the default memory and time limits. The bytes
 * are those of the rows before and after. */
#define KL__AGENT_CHANGE_ROWS 25000
#define KL__AGENT_CHANGE_BYTES ((size_t)64 << 20)

struct kl__change_table {
    uint32_t id;
    uint64_t inserted, updated, deleted;
};
struct kl__change_record {
    int64_t id, last_seq;
    int64_t at_us;
    bool of_all_tables; /* an agent's, or an undo: else it lacks the rows of tables without HISTORY */
    bool is_undo;
    int64_t undone_by;                    /* 0: no undo took it back, or that one was taken back in turn */
    struct kl_slice user;                 /* as whom it was written; empty: as several, or erased */
    struct kl_slice actor;                /* who asked for it; empty: erased */
    struct kl_slice token_id, token_name; /* empty: written in person */
    struct kl_slice reason;
    struct kl__change_table *tables; /* dropped ones too */
    size_t n_tables;
};
/* One row of a change. Bytes are those of kl_table_open_row. The version `seq` is the `before_seq` of the entry that
 * replaced it, if that commit kept history: origin_seq ties them together only in a table without a primary key. */
struct kl__change_row {
    struct kl_table *table; /* of the reader's catalog */
    enum kl_change_op op;
    int64_t seq;                   /* of `after`; DELETE: of the tombstone */
    int64_t before_seq;            /* INSERT: 0 */
    struct kl_slice before, after; /* empty for INSERT, and for DELETE */
};

/* ---- reading (reader.c); in the query pool or a background thread ---- */
/* The history of one scope at a snapshot. Its iterators are kept from call to call, so that each costs one seek.
 * Policies are not applied. */
struct kl__history_reader {
    struct kl_engine *engine;
    const struct kl_cat *cat; /* taken after the snapshot */
    struct kl_scope scope;
    struct kl_snapshot *snap;
    const struct kl_session *shown_to; /* kl__change_next may skip changes that it cannot see; or NULL */
    /* its own, zero at first: */
    struct kl_iter *records, *entries, *by_user;
    int64_t indexed_from;
    struct kl_buf after;
};
void kl__history_reader_deinit(struct kl__history_reader *h);

/* Records lie in the arena. These two pass over changes that are too old, or whose tables are all gone.
 * KL_E_NOT_FOUND, without a message. */
enum kl_rc kl__change_find(struct kl__history_reader *h, int64_t id, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err);
/* The first one with an id above `after`: 0, kl__changes_until(..), or the id of the one before. */
enum kl_rc kl__change_next(struct kl__history_reader *h, int64_t after, struct kl_arena *arena,
    struct kl__change_record *ret, struct kl_err *err);
/* The _seq that parts the scope's changes: those up to the moment lie at or below it, later ones above. INT64_MAX:
 * there is no later one. */
enum kl_rc kl__changes_until(struct kl__history_reader *h, int64_t moment_us, int64_t *ret_seq, struct kl_err *err);

/* Visits the rows of a change, table by table in the order of _seq, but for those of dropped tables and of erased
 * users. Bytes are borrowed for the call, in which `h` may find records but no other rows. KL_E_EXEC, perhaps after
 * some rows: a part of the change has been swept. */
typedef enum kl_rc kl__visit_change_row(void *ctx, const struct kl__change_row *row, struct kl_err *err);
enum kl_rc kl__change_rows(struct kl__history_reader *h, const struct kl__change_record *c, kl__visit_change_row *visit,
    void *ctx, struct kl_err *err);

/* A change of the shared scope is shown to its user, its actor and administrators. */
static inline bool kl__change_is_shown(
    const struct kl_session *s, const struct kl_scope *scope, const struct kl__change_record *c) {
    return scope->kind != KL_SCOPE_SHARED || kl_role_is_admin(s->role) || kl_slice_eq(c->user, s->user) ||
           kl_slice_eq(c->actor, s->user);
}

/* ---- writing (journal.c); w: a writer, or that of a workspace ---- */
static inline bool kl__keeps_history(const struct kl_table *t, const struct kl_session *s) {
    return (t->options.history_seconds > 0 || s->agent != NULL) && kl_table_is_stored(t);
}
/* The commit is a change of this session. Before kl__writer_change hears of a row that it has to keep. */
enum kl_rc kl__journal_begin(struct kl__writer *w, const struct kl_session *s, struct kl_err *err);
/* The workspace's commit is an undo by this session, and takes back the change `id` of the scope. Once for each such
 * change, when no savepoint is left. The change gets its mark if the commit writes rows in that scope. */
enum kl_rc kl__journal_undoes(
    struct kl__writer *w, const struct kl_session *s, const struct kl_scope *scope, int64_t id, struct kl_err *err);
/* The workspace writes all rows of the table anew: none of them is kept, and the table's history begins again. */
enum kl_rc kl__journal_rewrites(struct kl__writer *w, const struct kl_session *s, uint32_t table, struct kl_err *err);
/* After the last statement, if w->journal is set: the entries go into w's batches. KL_E_TOO_LARGE: an agent's
 * commit exceeds its limits. */
enum kl_rc kl__journal_put_entries(struct kl__writer *w, struct kl_err *err);
/* Then, on the writer that commits them: the records go into the batches of the shards. seqs: what the numbers of
 * a workspace have become. Returns the id of the change; 0: there is none. */
int64_t kl__journal_put_records(struct kl__writer *w, const struct kl_snowflake_block *seqs);
/* Both, for a command that has run on the writer; nothing if it keeps no history. */
enum kl_rc kl__journal_end(struct kl__writer *w, int64_t *ret_id, struct kl_err *err);

/* ---- where the history of a table starts (start.c) ---- */
/* When ALTER TABLE has last written all rows anew; 0: never. Earlier versions lack what it has made of the rows. */
enum kl_rc kl__history_rewritten_at(
    struct kl_engine *e, struct kl_snapshot *snap, uint32_t table, int64_t *ret_us, struct kl_err *err);
/* Sets both times of a restored table, in the commit that makes it visible. A time of 0 is not set; the history then
 * begins with that commit. */
void kl__history_restore_times(struct kl_batch *b, uint32_t table, int64_t start_us, int64_t rewritten_us);
/* On writer 0, in the commit of a change of the catalog. */
void kl__history_follow_catalog(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after);

/* ---- SELECT .. AS OF (as_of.c); in the query pool ---- */
/* One statement's view of the past. */
struct kl__as_of;
struct kl__as_of *kl__as_of_new(struct kl_engine *e, int64_t moment_us);
void kl__as_of_free(struct kl__as_of *a); /* accepts NULL; its sources are closed */
/* KL_E_EXEC: the table has no history, or none of that moment. Asked after the snapshot was taken. */
enum kl_rc kl__as_of_check(struct kl__as_of *a, const struct kl_table *t, struct kl_snapshot *snap, struct kl_err *err);
/* kl__open_path over the rows of that moment, in no order. All scans of the statement are at one snapshot. */
enum kl_rc kl__as_of_open(struct kl__as_of *a, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);

/* ---- removing (sweep.c); these wait for writers ---- */
/* Removes entries and records that are too old, and completes the index by user. Called by a timer. */
void kl__history_sweep(struct kl_engine *e);
enum kl_rc kl__history_drop_table(struct kl_engine *e, uint32_t table, const _Atomic bool *stop, struct kl_err *err);
/* For an erasure, in the shared scope: versions of the table's rows that have this value in its owner column. The
 * table was taken after the snapshot. */
enum kl_rc kl__history_erase_rows(struct kl_engine *e, struct kl_table *t, struct kl_snapshot *snap,
    const struct kl_val *owner, const _Atomic bool *stop, struct kl_err *err);
/* Adds a note for each row that the workspace of an erasure has changed, cascades included. `w` is its writer, after
 * the last statement. Does not wait. */
enum kl_rc kl__history_note_erased(struct kl__writer *w, struct kl_err *err);
/* Removes the earlier versions of all noted rows, and then the notes. Before that, it passes the _seq of the rows'
 * tombstones to `remove_tombstones`, in ascending order. */
typedef enum kl_rc kl__remove_tombstones(
    struct kl_engine *e, uint32_t table, const int64_t *seqs, size_t n, struct kl_err *err);
enum kl_rc kl__history_erase_noted(
    struct kl_engine *e, kl__remove_tombstones *remove_tombstones, const _Atomic bool *stop, struct kl_err *err);
/* Removes the name, token and reason in the records of the user's changes. */
enum kl_rc kl__history_erase_actor(
    struct kl_engine *e, struct kl_slice user, const _Atomic bool *stop, struct kl_err *err);

#endif
