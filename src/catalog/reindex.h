/* The catalog change of REINDEX, which constraint.c implements. */
#ifndef KL_CATALOG_REINDEX_H
#define KL_CATALOG_REINDEX_H

#include "catalog/catalog.h"

/* Assigns a new ID to the index `name` of `t`, or to all of its indexes if `name` is empty, which discards their
 * entries. They keep their positions, and enter state BUILDING. A unique index stays READY, because foreign keys may
 * need it, so the caller must write its entries in the same transaction. Fails if an index is not READY. */
enum kl_rc kl_cat_reindex(struct kl_catalog *c, const struct kl_table *t, struct kl_slice name, struct kl_err *err);

#endif
