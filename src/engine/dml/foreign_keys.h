/* Foreign keys while rows are written.
 *
 * Both tables of a key are in the same scope, so the writer of a row sees all rows that can concern it. One rule is
 * checked from either side: where a child row has a value, a parent row has it.
 *
 *   a row is written    a child looks its parent up; a value that is missing, and one that a parent loses, is noted
 *   the statement ends  the actions of lost values run, wave after wave: their rows lose values in turn. Then the
 *                       noted values are checked
 *   the commit          values that broke a deferred key when their statement ended are checked again
 *
 * Beside the writer (txn/txn.h) the checks see a snapshot, and the commit looks at what others have written since. */
#ifndef KL_ENGINE_DML_FOREIGN_KEYS_H
#define KL_ENGINE_DML_FOREIGN_KEYS_H

#include "engine/dml/dml.h"

/* ---- entries of parents (foreign_key_lookup.c) ---- */
/* A parent's entry in its primary key or unique index. */
struct kl__parent_entry {
    enum kl_cf cf;
    struct kl_key key;
};
/* The values of the key's columns, out of a row. Returns how many are NULL. */
size_t kl__key_values(const struct kl_reference *r, const uint16_t *cols, const struct kl_val *row, struct kl_val *ret);
/* The entry of a parent with these values, of which none is NULL. False: no parent can have them. */
bool kl__parent_entry(const struct kl_reference *r, const struct kl_scope *scope, const struct kl_val *vals,
    struct kl_arena *arena, struct kl__parent_entry *ret);
/* The same for a stored row of the child. KL_E_END: the row needs no parent. KL_E_NOT_FOUND: it can have none. */
enum kl_rc kl__parent_entry_of_row(const struct kl_reference *r, const struct kl_scope *scope,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl__parent_entry *ret);
/* KL_E_NOT_FOUND. Through the batch if there is one, else at the snapshot. */
enum kl_rc kl__parent_find(struct kl_store *store, struct kl_batch *batch, struct kl_snapshot *snap,
    const struct kl__parent_entry *entry, struct kl_err *err);
/* PostgreSQL's error for a child without a parent. vals NULL: the caller must not learn them. */
enum kl_rc kl__fail_no_parent(const struct kl_reference *r, const struct kl_val *vals, struct kl_err *err);
/* The same for a parent that has children. */
enum kl_rc kl__fail_has_children(const struct kl_reference *r, const struct kl_val *vals, struct kl_err *err);

/* After the rows of a child were checked for a new key, with what others have written to the parent meanwhile.
 * KL_E_CONFLICT: a parent may be gone. */
enum kl_rc kl__check_parents_stayed(const struct kl_reference *r, const struct kl__watched *w, struct kl_err *err);

/* ---- children (foreign_key_lookup.c) ---- */
/* Values of a key that a statement has to come back to. */
struct kl__key_value {
    struct kl__key_value *next;
    struct kl_val *vals;
    struct kl_val *new_vals; /* of a parent that was updated; else NULL */
    bool of_child;           /* a child has it, and no parent was found; else a parent has lost it */
};
/* Visits the child rows that have one of the values, by an index or in one scan. Nothing is written meanwhile. rows:
 * counts those that were looked at. */
typedef enum kl_rc kl__visit_child(void *ctx, const struct kl__key_value *value, int64_t seq);
struct kl__children {
    const struct kl_reference *reference;
    const struct kl__key_value *values;
    bool all;      /* every row of the child, as one of the first value */
    bool one_each; /* one child of a value is enough */
    size_t *rows;
    kl__visit_child *visit;
    void *ctx;
};
enum kl_rc kl__each_child(struct kl__dml *d, const struct kl__children *c);

/* ---- a statement (foreign_keys.c) ---- */
/* Sets d->keys for a table that has keys or is referenced. kl__keys_end follows in any case. */
void kl__keys_begin(struct kl__dml *d);
/* A row was written. old_vals NULL: inserted; vals NULL: deleted. */
enum kl_rc kl__keys_row(struct kl__dml *d, const struct kl_val *old_vals, const struct kl_val *vals);
/* Runs actions and checks if rc is KL_OK, and returns the statement's code. */
enum kl_rc kl__keys_end(struct kl__dml *d, enum kl_rc rc);

/* ---- a transaction beside the writer (foreign_keys.c) ---- */
/* A value that broke a key when its statement ended. Lists of them and of modes only grow at their heads, in the
 * writer's arena `drain`: a savepoint is a copy of struct kl__deferred. */
struct kl__deferred_check {
    const struct kl__deferred_check *next;
    uint32_t child;
    const char *key;
    struct kl_slice user;
    struct kl__key_value value;
    size_t n_vals;
    bool is_shared;
    bool hidden; /* from the statement's caller */
};
struct kl__key_mode {
    const struct kl__key_mode *next;
    struct kl_qualified key; /* name NULL: all */
    bool deferred;
};
/* Checks them again. all false: only those whose keys are not deferred now. */
enum kl_rc kl__keys_check_deferred(struct kl__writer *w, struct kl__context *ctx, bool all, struct kl_err *err);
/* SET CONSTRAINTS. */
enum kl_rc kl__keys_set_mode(
    struct kl__writer *w, struct kl__context *ctx, const struct kl_plan *p, struct kl_err *err);

#endif
