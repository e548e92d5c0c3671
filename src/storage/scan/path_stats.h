/* Lets row sources record, for EXPLAIN ANALYZE, which access path they actually used. */
#ifndef KL_STORAGE_SCAN_PATH_STATS_H
#define KL_STORAGE_SCAN_PATH_STATS_H

#include "sql/explain.h"
#include "storage/scan/scan.h"

/* Adds the counters in `more` to the scan's statistics for the same planned and actual path. If the statistics list is
 * full, the counters are dropped, and EXPLAIN shows the path as it was planned. */
static inline void kl__record_path_stats(const struct kl_scan *scan, const struct kl_path_stats *more) {
    if (scan->scanned == NULL) {
        return;
    }
    struct kl_path_stats_list *all = scan->scanned->path_stats;
    struct kl_path_stats *w = all->list;
    while (w < all->list + all->n && (w->path != more->path || w->chosen != more->chosen)) {
        w++;
    }
    scan->scanned->rows += more->discarded_rows;
    if (w < all->list + all->n) {
        w->times += more->times;
        w->abandoned_entries += more->abandoned_entries;
        w->discarded_rows += more->discarded_rows;
        w->counted_entries += more->counted_entries;
    } else if (all->n < KL_LEN(all->list)) {
        all->list[all->n++] = *more;
    }
}

/* Records whether a planned text or vector search used its index, or read the whole partition. */
static inline void kl__record_search(const struct kl_scan *scan, const struct kl_access_path *path, bool used_index) {
    if (path->search != NULL || path->nearest != NULL) {
        kl__record_path_stats(
            scan, &(struct kl_path_stats){.path = path, .chosen = used_index ? path : NULL, .times = 1});
    }
}

#endif
