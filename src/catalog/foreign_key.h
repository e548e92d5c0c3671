/* Foreign keys, as the catalog has them. Part of catalog.h.
 *
 * A key belongs to the referencing table, the child, and names the referenced table, its parent. The parent lists the
 * tables that reference it. So a write to a table without keys looks nothing up, and a transaction that has written to
 * a parent notices a new key as it notices any other change of that table. */
#ifndef KL_CATALOG_FOREIGN_KEY_H
#define KL_CATALOG_FOREIGN_KEY_H

#include "base/base.h"

struct kl_cat;
struct kl_catalog;
struct kl_index;
struct kl_table;

#define KL_FOREIGN_KEY_COLS_MAX 8
#define KL_FOREIGN_KEYS_MAX 64 /* of one child */

struct kl_qualified {
    const char *ns, *name;
};

enum kl_key_action {
    KL_KEY_NO_ACTION,
    KL_KEY_RESTRICT,
    KL_KEY_CASCADE,
    KL_KEY_SET_NULL,
    KL_KEY_SET_DEFAULT
};                                                    /* on disk */
const char *kl_key_action_name(enum kl_key_action a); /* "SET NULL" */
struct kl_key_rules {
    enum kl_key_action on_delete, on_update;
    bool match_full; /* all columns are NULL, or none */
    bool deferrable, initially_deferred;
    bool not_valid; /* rows from before it was added have not been checked */
};
struct kl_foreign_key {
    const char *name; /* unique among the constraints of the child */
    struct kl_qualified parent;
    struct kl_key_rules rules;
    size_t n_cols;
    uint32_t column_ids[KL_FOREIGN_KEY_COLS_MAX], parent_column_ids[KL_FOREIGN_KEY_COLS_MAX];
};
/* As a statement has it. */
struct kl_foreign_key_def {
    struct kl_slice name; /* empty: table_columns_fkey */
    struct kl_slice parent_ns, parent;
    struct kl_key_rules rules;
    size_t n_cols, n_parent_cols; /* n_parent_cols 0: the primary key */
    struct kl_slice cols[KL_FOREIGN_KEY_COLS_MAX], parent_cols[KL_FOREIGN_KEY_COLS_MAX];
};

/* A key with both tables as one snapshot has them; all of it is borrowed. */
struct kl_reference {
    const struct kl_foreign_key *key;
    struct kl_table *child, *parent;
    uint16_t cols[KL_FOREIGN_KEY_COLS_MAX], parent_cols[KL_FOREIGN_KEY_COLS_MAX]; /* indexes into their cols */
    const struct kl_index *index;           /* the parent's unique index; NULL: its primary key */
    uint8_t order[KL_FOREIGN_KEY_COLS_MAX]; /* for each column of that: its place in the foreign key */
};
const struct kl_foreign_key *kl_table_foreign_key(const struct kl_table *t, struct kl_slice name); /* NULL */
/* KL_E_CORRUPT: the snapshot has no such parent. */
enum kl_rc kl_cat_reference(const struct kl_cat *cat, struct kl_table *child, const struct kl_foreign_key *key,
    struct kl_reference *ret, struct kl_err *err);
/* The keys that reference a table: `struct kl_referencing r = {0}; while (kl_cat_next_referencing(cat, t, &r))`. */
struct kl_referencing {
    struct kl_table *child;
    const struct kl_foreign_key *key;
    size_t i, k; /* its own */
};
bool kl_cat_next_referencing(const struct kl_cat *cat, const struct kl_table *parent, struct kl_referencing *r);
/* The key that a definition describes, if the child can have it. Borrows from cat and arena. */
enum kl_rc kl_cat_make_foreign_key(const struct kl_cat *cat, struct kl_table *child,
    const struct kl_foreign_key_def *def, struct kl_arena *arena, struct kl_foreign_key *ret, struct kl_err *err);
/* A change. kl_cat_copy_table leaves keys out: this gives the table of t's name those of t's keys whose parents are in
 * the namespace `only`, or (empty) all of them. The parents have been copied from the same backup. */
enum kl_rc kl_cat_copy_foreign_keys(
    struct kl_catalog *c, const struct kl_table *t, struct kl_slice only, struct kl_err *err);

#endif
