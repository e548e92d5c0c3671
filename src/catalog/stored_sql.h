/* Operations that depend on the meaning of stored SQL. The caller supplies that, because the catalog scans no SQL. */
#ifndef KL_CATALOG_STORED_SQL_H
#define KL_CATALOG_STORED_SQL_H

#include "catalog/catalog.h"

/* Replaces the query of a view with an equivalent one, and keeps its columns and comments. Call it after
 * kl_catalog_begin. It may free `view`. */
enum kl_rc kl_cat_set_view_text(
    struct kl_catalog *c, const struct kl_table *view, const char *sql, int64_t now_us, struct kl_err *err);

struct kl_text_change {
    const char *old; /* the table's own pointer to the text */
    const char *text;
    bool adds_version;
};
/* Does the same for an expression of a default, generated column, constraint, index, policy or trigger. May free t. */
enum kl_rc kl_cat_set_expression(
    struct kl_catalog *c, const struct kl_table *t, struct kl_text_change change, int64_t now_us, struct kl_err *err);
/* Returns an unused name for a CHECK constraint of `t`, which need not exist yet, or NULL if the arena is full.
 * `column` is empty unless the condition reads exactly one column. */
const char *kl_cat_check_name(
    const struct kl_cat *cat, const struct kl_table *t, struct kl_slice column, struct kl_arena *arena);

#endif
