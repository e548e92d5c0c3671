/* Foreign key definitions. This header is part of catalog.h.
 *
 * A foreign key belongs to the referencing table (the child) and names the referenced table (the parent). The parent
 * lists the tables that reference it. A write to a table without foreign keys therefore needs no lookup, and a
 * transaction that has written to a parent detects a new foreign key like any other change to that table's
 * definition. */
#ifndef KL_CATALOG_FOREIGN_KEY_H
#define KL_CATALOG_FOREIGN_KEY_H

#include "base/base.h"

struct kl_cat;
struct kl_catalog;
struct kl_index;
struct kl_table;

#define KL_FOREIGN_KEY_COLS_MAX 8
#define KL_FOREIGN_KEYS_MAX 64 /* maximum number of foreign keys per table */

struct kl_qualified {
    const char *ns, *name;
};

enum kl_key_action {
    KL_KEY_NO_ACTION,
    KL_KEY_RESTRICT,
    KL_KEY_CASCADE,
    KL_KEY_SET_NULL,
    KL_KEY_SET_DEFAULT
}; /* the numeric values of the referential actions are stored on disk */
/* Returns the SQL name of a referential action, such as "SET NULL". */
const char *kl_key_action_name(enum kl_key_action a);
struct kl_key_rules {
    enum kl_key_action on_delete, on_update;
    bool match_full; /* MATCH FULL: either all key columns are NULL or none is */
    bool deferrable, initially_deferred;
    bool not_valid;                       /* NOT VALID: rows that predate the constraint have not been checked */
    bool child_disabled, parent_disabled; /* DISABLE TRIGGER ALL has suspended the key for writes to that table */
    /* The column list of ON DELETE SET NULL or SET DEFAULT, as positions in the key. If it is empty, all are set. */
    uint8_t n_set, set[KL_FOREIGN_KEY_COLS_MAX];
};
struct kl_foreign_key {
    const char *name; /* constraint name, unique among the constraints of the referencing table */
    struct kl_qualified parent;
    struct kl_key_rules rules;
    size_t n_cols;
    uint32_t column_ids[KL_FOREIGN_KEY_COLS_MAX], parent_column_ids[KL_FOREIGN_KEY_COLS_MAX];
};
/* A foreign key as declared in a statement, with unresolved names. */
struct kl_foreign_key_def {
    struct kl_slice name; /* if empty, the name table_columns_fkey is generated */
    struct kl_slice parent_ns, parent;
    struct kl_key_rules rules;
    size_t n_cols, n_parent_cols; /* if n_parent_cols is 0, the key references the parent's primary key */
    struct kl_slice cols[KL_FOREIGN_KEY_COLS_MAX], parent_cols[KL_FOREIGN_KEY_COLS_MAX];
    struct kl_slice set_cols[KL_FOREIGN_KEY_COLS_MAX]; /* rules.n_set names, from which rules.set is derived */
};

/* A foreign key resolved to its two tables. All pointers are borrowed from one snapshot. */
struct kl_reference {
    const struct kl_foreign_key *key;
    struct kl_table *child, *parent;
    /* Positions of the key columns in child->cols and parent->cols. */
    uint16_t cols[KL_FOREIGN_KEY_COLS_MAX], parent_cols[KL_FOREIGN_KEY_COLS_MAX];
    uint16_t set_cols[KL_FOREIGN_KEY_COLS_MAX]; /* positions in child->cols of the columns in key->rules.set */
    const struct kl_index *index;               /* referenced unique index of the parent, or NULL for its primary key */
    /* For each column of the referenced index or primary key, its position in the foreign key. */
    uint8_t order[KL_FOREIGN_KEY_COLS_MAX];
};
/* Returns the table's foreign key with this name, or NULL. */
const struct kl_foreign_key *kl_table_foreign_key(const struct kl_table *t, struct kl_slice name);
/* Resolves a foreign key of the table `child` against the snapshot. Returns KL_E_CORRUPT if there is no matching
 * referenced table. */
enum kl_rc kl_cat_reference(const struct kl_cat *cat, struct kl_table *child, const struct kl_foreign_key *key,
    struct kl_reference *ret, struct kl_err *err);
/* Iterator over the foreign keys that reference a table:
 *     struct kl_referencing r = {0}; while (kl_cat_next_referencing(cat, t, &r)) ... */
struct kl_referencing {
    struct kl_table *child;
    const struct kl_foreign_key *key;
    size_t i, k; /* private iteration state */
};
/* Advances `r` to the next foreign key that references `parent`. Returns false if there are no more. */
bool kl_cat_next_referencing(const struct kl_cat *cat, const struct kl_table *parent, struct kl_referencing *r);
/* Validates a foreign key definition for `child`, and resolves its names into *ret, which borrows from `cat` and
 * `arena`. Does not modify the catalog. */
enum kl_rc kl_cat_resolve_foreign_key(const struct kl_cat *cat, struct kl_table *child,
    const struct kl_foreign_key_def *def, struct kl_arena *arena, struct kl_foreign_key *ret, struct kl_err *err);
/* Restores the foreign keys of `t`, which kl_cat_copy_table omits, on the table with the same name. If `only` is not
 * empty, restores only the keys that reference a table in that namespace. The referenced tables must have been restored
 * from the same backup. Call it after kl_catalog_begin. */
enum kl_rc kl_cat_copy_foreign_keys(
    struct kl_catalog *c, const struct kl_table *t, struct kl_slice only, struct kl_err *err);

#endif
