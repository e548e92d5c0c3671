/* Sources tell EXPLAIN ANALYZE by which way they have reached their rows. */
#ifndef KL_ENGINE_SCAN_NOTE_WAY_H
#define KL_ENGINE_SCAN_NOTE_WAY_H

#include "engine/scan/scan.h"
#include "sql/explain.h"

/* Adds the figures of `more` to those of its way. Ways that find no room are shown as they were planned. */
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
