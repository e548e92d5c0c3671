/* Foreign keys between table definitions that belong to no snapshot (foreign_key.c). */
#ifndef KL_CATALOG_REFERENCE_H
#define KL_CATALOG_REFERENCE_H

#include "catalog/catalog.h"

/* Resolves a foreign key of `child` against `parent`. Returns false if a column or the referenced key is missing. */
bool kl_reference_link(
    struct kl_table *child, struct kl_table *parent, const struct kl_foreign_key *key, struct kl_reference *ret);

#endif
