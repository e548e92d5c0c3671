/* Lets row sources record, for EXPLAIN ANALYZE, which access path they actually used. */
#ifndef KL_ENGINE_SCAN_NOTE_WAY_H
#define KL_ENGINE_SCAN_NOTE_WAY_H

#include "engine/scan/scan.h"
#include "sql/explain.h"

/* Adds the counters in `more` to the scan's statistics for the same planned and actual path. If the statistics list is
 * full, the counters are dropped, and EXPLAIN shows the path as it was planned. */
static inline void kl__note_way(const struct kl_scan *scan, const struct kl_way *more) {
    if (scan->scanned == NULL) {
        return;
    }
    struct kl_ways *all = scan->scanned->ways;
    struct kl_way *w = all->list;
    while (w < all->list + all->n && (w->path != more->path || w->by != more->by)) {
        w++;
    }
    scan->scanned->rows += more->passed_over;
    if (w < all->list + all->n) {
        w->times += more->times;
        w->walked += more->walked;
        w->passed_over += more->passed_over;
        w->counted += more->counted;
    } else if (all->n < KL_LEN(all->list)) {
        all->list[all->n++] = *more;
    }
}

#endif
