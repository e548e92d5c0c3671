/* Changes to a view that follow from changes to the objects that it uses. */
#ifndef KL_CATALOG_VIEW_H
#define KL_CATALOG_VIEW_H

#include "catalog/catalog.h"

/* Replaces the query of a view with an equivalent one, and keeps its columns and comments. Call it after
 * kl_catalog_begin. It may free `view`. */
enum kl_rc kl_cat_set_view_text(
    struct kl_catalog *c, const struct kl_table *view, const char *sql, int64_t now_us, struct kl_err *err);

#endif
