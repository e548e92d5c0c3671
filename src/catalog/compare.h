/* Helpers for callers that retain a catalog snapshot in order to compare it with later ones. */
#ifndef KL_CATALOG_COMPARE_H
#define KL_CATALOG_COMPARE_H

#include "catalog/catalog.h"

/* Adds a reference to the snapshot and returns it. The caller releases it with kl_cat_release. */
struct kl_cat *kl_cat_ref(const struct kl_cat *cat);
/* Returns true if both snapshots have the same enum types and, ignoring temporary ones, the same namespaces. */
bool kl_cat_same_namespaces(const struct kl_cat *a, const struct kl_cat *b);

/* Callback that returns KL_E_CONFLICT if a definition of `side` has another meaning in `merged`, which also contains
 * concurrent changes. */
typedef enum kl_rc kl_merge_check(const struct kl_cat *side, const struct kl_cat *merged, struct kl_err *err);
/* Makes kl_catalog_rebase and kl_catalog_merge call `check` for both sides whenever they combine changes. */
void kl_catalog_set_merge_check(struct kl_catalog *fork, kl_merge_check *check);
/* Returns true if a function or its privileges differ between two snapshots. */
bool kl_cat_functions_differ(const struct kl_cat *a, const struct kl_cat *b);

#endif
