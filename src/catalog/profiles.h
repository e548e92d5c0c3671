/* Recognizes the foreign keys that name an account. A profile is a row whose primary key references auth.users.
 * Implemented in foreign_key.c. */
#ifndef KL_CATALOG_PROFILES_H
#define KL_CATALOG_PROFILES_H

#include "catalog/account_table.h"

/* Returns true if the primary key consists of exactly one column, and the list has only that column's id. */
static inline bool kl_is_sole_primary_key(const struct kl_table *t, const uint32_t *column_ids, size_t n) {
    return n == 1 && t->n_pk == 1 && t->cols[t->pk[0]].id == column_ids[0];
}

/* Returns true for auth.users and for a table of profiles. `t` may be NULL. Any thread. */
bool kl_cat_identifies_accounts(const struct kl_cat *cat, const struct kl_table *t);

/* Adds the foreign keys of `t` that its restored table, which has the same id, still lacks. They become NOT VALID,
 * because their parents were not restored, and are omitted if no such parent exists. If `is_copy` is true, it adds only
 * those on which erasures depend: they hold the id of an account, and cannot block a deletion. Call it after
 * kl_catalog_begin. */
enum kl_rc kl_cat_copy_outside_keys(struct kl_catalog *c, const struct kl_table *t, bool is_copy, struct kl_err *err);

#endif
