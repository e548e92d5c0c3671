/* For those who keep a snapshot of the catalog to compare it with later ones. */
#ifndef KL_CATALOG_COMPARE_H
#define KL_CATALOG_COMPARE_H

#include "catalog/catalog.h"

/* One more reference, for kl_cat_release. */
struct kl_cat *kl_cat_hold(const struct kl_cat *cat);
/* Both have the same enums, and the same namespaces but for temporary ones. */
bool kl_cat_same_namespaces(const struct kl_cat *a, const struct kl_cat *b);

#endif
