/* Helpers for callers that retain a catalog snapshot in order to compare it with later ones. */
#ifndef KL_CATALOG_COMPARE_H
#define KL_CATALOG_COMPARE_H

#include "catalog/catalog.h"

/* Adds a reference to the snapshot and returns it. The caller releases it with kl_cat_release. */
struct kl_cat *kl_cat_ref(const struct kl_cat *cat);
/* Returns true if both snapshots have the same enum types and, ignoring temporary ones, the same namespaces. */
bool kl_cat_same_namespaces(const struct kl_cat *a, const struct kl_cat *b);

#endif
