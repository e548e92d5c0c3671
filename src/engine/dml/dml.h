/* INSERT, UPDATE and DELETE on the writer. */
#ifndef KL_ENGINE_DML_DML_H
#define KL_ENGINE_DML_DML_H

#include "engine/scan/guard.h"
#include "engine/shard/writer.h"
#include "file/file.h"

/* For whom a statement runs, until when, and who pays. Its request has one; whoever works on the statement, on
 * whichever thread, gets a pointer to it. */
struct kl__context {
    const struct kl_session *session;
    int64_t now_us;       /* now(): the start of the transaction */
    int64_t statement_us; /* the start of the statement */
    int64_t begun_ns;     /* when the request left its loop */
    struct kl_until until;
    bool brings_files;            /* of the table as it was when they came */
    bool erases;                  /* part of an erasure: it keeps no history, and its files are due at once */
    struct kl_charge *charge;     /* pays for rows that are kept in memory, or NULL */
    struct kl_last_ids *last_ids; /* of its client, or NULL */
    struct kl_steps steps;        /* of the expressions under way */
};

/* Rows that an INSERT of given rows may leave out when they cannot go in. */
struct kl__refusals {
    size_t most; /* the one after them ends the statement, and the rows before it stay */
    size_t n, cap;
    struct {
        size_t row; /* of the given ones, from 0 */
        char *why;
    } * all;
    bool ended; /* the last of them was one too many */
};
void kl__refusals_clear(struct kl__refusals *f);

/* When the foreign keys of a statement have to hold. For all but the first, kl__keys_check_deferred follows. */
enum kl__keys_time {
    KL__KEYS_NOW,         /* at its end: it is a transaction of its own */
    KL__KEYS_AS_DECLARED, /* at its end, unless they are deferred */
    KL__KEYS_LATER,       /* it is one of the steps of a statement */
    KL__KEYS_NO_ACTIONS,  /* later too, and children stay as they are: rows are being restored */
};

/* An INSERT, UPDATE or DELETE on its way to a writer. */
struct kl__write {
    struct kl__cmd cmd;
    struct kl__context *ctx;
    const struct kl_bound *bound;
    struct kl__rows *given;     /* rows of the query inside the statement, or NULL; owned */
    struct kl__rows *returning; /* what RETURNING answers, made when there is one; owned */
    int64_t unseen_seq; /* rows with this _seq or above were written by the same statement, which does not see them; 0:
                           none */
    struct kl_sets
        *sets; /* of all subqueries of its guards, read in the query pool; NULL: the writer looks up; owned */
    enum kl__keys_time keys;
    uint64_t affected, unchanged;  /* out: rows written, and rows that an update left as they were */
    bool skipped_other_users;      /* its result gets a notice (request/migration.h) */
    int64_t change;                /* out, of kl__dml_apply: the number by which UNDO takes it back; 0: none */
    struct kl__refusals *refusals; /* out; NULL: a row that cannot go in fails the statement */
    /* Adds to the batch what has to be committed with the rows, or NULL. */
    enum kl_rc (*keep)(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
};
void kl__write_deinit(struct kl__write *x); /* twice is fine */
/* On the writer, against store + batch. KL_E_CONFLICT: a row that `given` names has a newer version, ask the query
 * again. */
enum kl_rc kl__dml_run(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err);
/* The same as a command of its own. */
enum kl_rc kl__dml_apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s);

/* One statement while it runs. */
struct kl__dml {
    struct kl__write *cmd;
    struct kl__writer *w;
    struct kl__shard *shard;
    struct kl_table *t;   /* newest version; the plan's has the same */
    struct kl_slice user; /* of the session */
    struct kl_scope scope;
    struct kl_eval ev;
    struct kl_serials serials;
    struct kl_guarding *guarding; /* NULL: the plan has no guard */
    int64_t first_seq;            /* rows at or above it were written by this statement */
    struct kl__max_key *max_key;  /* of the partition's keys, or NULL */
    int64_t flush_watermark;      /* of the partition: kl__flush_watermark, once it is known */
    bool flush_watermark_known;
    size_t bytes;          /* of rows that were read and written */
    size_t plan_bytes;     /* a measure of the expressions that are evaluated for each row */
    struct kl__keys *keys; /* foreign_keys.c; NULL: the table has none, and is not referenced */
    bool hides_values;     /* errors show none: a foreign key has led to rows that the caller must not read */
    struct kl_err *err;
};

/* ---- dml.c ---- */
/* Every few hundred rows: deadline and cancellation. */
enum kl_rc kl__dml_check_stop(struct kl__dml *d, size_t i);
/* The primary key of these column values, as the store has it. */
enum kl_rc kl__dml_key(struct kl__dml *d, const struct kl_val *vals, struct kl_key *ret);
/* Place of the live version with this key; KL_E_NOT_FOUND. */
enum kl_rc kl__dml_find_key(struct kl__dml *d, const struct kl_key *key, int64_t *ret_seq);
/* Removes the key entry of a row that goes. */
enum kl_rc kl__dml_drop_key(struct kl__dml *d, const struct kl_val *vals);
/* A stored row's bytes, in the writer's buffer `old` until its next use. KL_E_NOT_FOUND: replaced or deleted.
 * KL_E_ARCHIVED: it would have to be read from a file, and others wait. */
enum kl_rc kl__dml_get_row(struct kl__dml *d, int64_t seq, struct kl_slice *ret);
/* The same for rows that are not archived: of others it is KL_E_NOT_FOUND. */
enum kl_rc kl__dml_get_hot(struct kl__dml *d, int64_t seq, struct kl_slice *ret);
/* A version that is replaced or deleted, wherever it is. */
enum kl_rc kl__dml_remove_version(struct kl__dml *d, int64_t seq);
/* Every column in order, then _seq. */
enum kl_rc kl__dml_open_row(
    struct kl__dml *d, struct kl_slice bytes, int64_t seq, struct kl_row_view *view, struct kl_val *row);
enum kl_rc kl__dml_tell(struct kl__dml *d, enum kl_change_op op, int64_t seq, int64_t prev, struct kl_slice new_row,
    struct kl_slice old_row);
/* Over vals[n_cols + 1] of a row that is written: the guard, which may be NULL, then CHECK constraints. */
enum kl_rc kl__dml_check_row(struct kl__dml *d, const struct kl_guard *guard, const struct kl_val *vals);
/* After that: kl__files_resolve, and the guard once more. old_vals: of the version before, or NULL. */
enum kl_rc kl__dml_check_files(struct kl__dml *d, const struct kl_val *old_vals, struct kl_val *vals);
/* RETURNING over vals[n_cols + 1]; nothing without. */
enum kl_rc kl__dml_return(struct kl__dml *d, const struct kl_val *vals);
/* Appends the version of vals to the stored partition: row, key entry; not the indexes. vals[n_cols] becomes its _seq.
 * The bytes stay in w->row. key: that of vals; not looked at when the table has none. */
enum kl_rc kl__dml_put_row(
    struct kl__dml *d, const struct kl_key *key, struct kl_val *vals, int64_t origin, int64_t prev);
/* Replaces a stored version: checks, row, key, indexes, change, RETURNING. old_bytes and old_vals are the row's as it
 * was. */
enum kl_rc kl__dml_replace(struct kl__dml *d, struct kl_slice old_bytes, const struct kl_row_view *old,
    const struct kl_val *old_vals, struct kl_val *vals);

/* ---- serials.c ---- */
enum kl_rc kl__dml_next_id(struct kl_serials *s, const struct kl_column *c, int64_t *ret, struct kl_err *err);
/* After the rows, whose code is rc: the statement's counters go into the batch, or stay with the transaction. */
enum kl_rc kl__dml_end_counters(struct kl__dml *d, enum kl_rc rc);
void kl__last_id_note(struct kl_last_ids *last, struct kl_last_id id); /* last may be NULL */

/* ---- max_key.c ---- */
/* The max key of a partition (its prefix in the pk family), valid until the next call for its shard; NULL: none is
 * known. */
struct kl__max_key *kl__max_key_find(struct kl__shard *s, struct kl_slice partition);
/* The same, from store and batch: looks at each operation of the batch. NULL: none can be known. */
struct kl__max_key *kl__max_key_learn(const struct kl__writer *w, struct kl__shard *s, struct kl_slice partition);
/* Whether the key is above every key that the partition has. */
bool kl__max_key_is_below(const struct kl__max_key *c, struct kl_slice key);
/* The key is put into the batch. */
void kl__max_key_raise(struct kl__max_key *c, struct kl_slice key);
/* Others have put keys into the partition. */
void kl__max_key_forget(struct kl__shard *s, struct kl_slice partition);

/* ---- dml_insert.c, dml_update.c ---- */
enum kl_rc kl__dml_insert(struct kl__dml *d);
enum kl_rc kl__dml_update_delete(struct kl__dml *d);
/* Deletes the row with these bytes; `row` is room for its values. */
enum kl_rc kl__dml_delete(struct kl__dml *d, struct kl_slice bytes, int64_t seq, struct kl_val *row);

/* ---- index_entries.c ---- */
/* PostgreSQL's error for a key that is taken. */
enum kl_rc kl__dml_fail_unique(
    struct kl__dml *d, const char *constraint, const uint16_t *cols, size_t n, const struct kl_val *vals);
/* KL_E_NOT_FOUND when no row has these values, or one of them is NULL. Unique indexes. */
enum kl_rc kl__index_find(struct kl__dml *d, const struct kl_index *ix, const struct kl_val *vals, int64_t *ret_seq);
/* Entries of all indexes follow a row. KL_E_CONSTRAINT when a unique one has it already. */
enum kl_rc kl__index_row_added(struct kl__dml *d, const struct kl_val *vals, int64_t seq);
enum kl_rc kl__index_row_changed(
    struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq, const struct kl_val *vals, int64_t seq);
enum kl_rc kl__index_row_removed(struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq);
/* ---- file_uses.c ---- */
/* Whether the guarded caller sees a stored row, the ith that is asked for. KL_E_NOT_FOUND: it is gone. */
typedef enum kl_rc kl__sees_row(struct kl__dml *d, size_t i, int64_t seq, bool *ret);
/* Makes every reference among vals that of a file of the partition which the caller may name. */
enum kl_rc kl__files_resolve(struct kl__dml *d, const struct kl_val *old_vals, struct kl_val *vals, kl__sees_row *sees);
/* Entries of the files that a row names; the functions above call them. */
enum kl_rc kl__files_row_added(struct kl__dml *d, const struct kl_val *vals, int64_t seq);
void kl__files_row_removed(
    struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq, const struct kl_val *vals);

/* ---- file_bytes.c ---- */
/* Whether files of the table may count for a user. */
static inline bool kl__files_may_count(const struct kl_table *t) {
    return t->has_files && (t->type == KL_TABLE_USER || (t->type == KL_TABLE_SHARED && kl_table_has_row_security(t)));
}
/* Of the files that count for a user, in those of his partitions and shared tables that this shard has. */
enum kl_rc kl__files_bytes(
    struct kl__writer *w, struct kl__shard *s, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* With each record that is put (sign 1) or deleted (-1). */
enum kl_rc kl__files_count(struct kl__shard *s, const struct kl_scope *scope, uint32_t table, const struct kl_file *f,
    int sign, struct kl_err *err);

/* ---- file_forget.c ---- */
/* Forgets a file, or nothing when there is none; its content is garbage unless another file has it. only_new: unless a
 * row has named it. */
enum kl_rc kl__file_forget(struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table,
    int64_t id, bool only_new, struct kl_err *err);
/* All files of a partition whose rows go: of a dropped table, of an erased user. Waits for the writer. */
enum kl_rc kl__files_forget_all(struct kl_engine *e, const struct kl_scope *scope, uint32_t table, struct kl_err *err);
#define KL__FILE_DUE_ERASED 1 /* time of an entry 'd' that an erasure has left: long ago */
/* For an erasure, in a SHARED table: of the files that the user has uploaded or that erased rows have named, those go
 * that no row names, and the others forget their uploader. Waits for the writer. */
enum kl_rc kl__files_disown(struct kl_engine *e, uint32_t table, struct kl_slice user, struct kl_err *err);
/* Whether a row names the file; yes after an error. */
bool kl__file_is_named(struct kl__shard *s, const struct kl_scope *scope, uint32_t table, int64_t id);

/* The entry of a row's primary key. */
void kl__key_put(struct kl_batch *b, struct kl_slice key, int64_t seq);

/* ---- index_entries.c: for others ---- */
/* ret_sole: the entry's key has no _seq, its value has it (a unique index, no NULL among the columns). */
enum kl_rc kl__index_key(const struct kl_index *ix, const struct kl_scope *scope, const struct kl_val *vals,
    int64_t seq, struct kl_buf *tmp, struct kl_key *ret, bool *ret_sole, struct kl_err *err);
void kl__index_put(struct kl_batch *b, const struct kl_key *k, bool sole, int64_t seq);
/* _seq of the row that a sole entry names; KL_E_NOT_FOUND. */
enum kl_rc kl__index_owner(
    struct kl_batch *b, const struct kl_key *k, struct kl_buf *tmp, int64_t *ret_seq, struct kl_err *err);

#endif
