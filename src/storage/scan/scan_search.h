/* Access paths that compete with a search of a text, GIN or vector index. */
#ifndef KL_STORAGE_SCAN_SCAN_SEARCH_H
#define KL_STORAGE_SCAN_SCAN_SEARCH_H

#include "sql/plan/plan.h"
#include "storage/scan/scan.h"

/* Returns the alternative of a path that is a search, or NULL. */
static inline const struct kl_access_path *kl__search_alternative(const struct kl_access_path *p) {
    const struct kl_access_path *last = p->n_alternatives > 0 ? &p->alternatives[p->n_alternatives - 1] : NULL;
    return last != NULL && last->search != NULL ? last : NULL;
}
/* Opens a source over such a path that provides an order. It sorts the rows in `found`, the result of the search, if
 * that is cheaper than scanning the index. Requires scan->snap or scan->batch. The caller closes the source. */
enum kl_rc kl__scan_ranges_or_found(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, const struct kl__found *found, struct kl_source **ret, struct kl_err *err);

#endif
