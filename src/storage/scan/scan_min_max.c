/* Row source for MIN and MAX. For each path in path->ends, it returns the first row that passes the residual filter. */
#include "sql/expr/node.h"
#include "storage/scan/path_entries.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/scan_internal.h"

#include <stdlib.h>

struct ends_scan {
    struct kl_source source;
    const struct kl_access_path *path;
    struct kl_scan scan;
    struct kl_engine *engine;
    struct kl_snapshot *own_snap;
    struct kl_eval ev;
    size_t at, n_open;
    /* value sets of IN conditions, built while evaluating the filters; owned by this source */
    struct kl_expr_set *sets;
    struct kl_source *ends[];
};

/* Reads the first row of source number `end` that passes its residual filter. Returns KL_E_END if no row passes. */
static enum kl_rc find_first(struct ends_scan *s, size_t end, struct kl_val *row, struct kl_err *err) {
    struct kl_eval ev = s->ev;
    ev.row = row;
    ev.sets = &s->sets;
    for (size_t n = 1;; n++) {
        bool passes;
        KL_TRY(s->ends[end]->next(s->ends[end], row, err));
        struct kl_arena_mark mark = kl_arena_mark(ev.arena);
        KL_TRY(kl_expr_test_row(s->path->ends[end].residual->test, &ev, &passes, err));
        kl_arena_rewind(ev.arena, mark);
        if (passes) {
            return KL_OK;
        }
        const struct kl_access_path *path = &s->path->ends[end];
        kl__record_path_stats(&s->scan, &(struct kl_path_stats){.path = path, .chosen = path, .discarded_rows = 1});
        KL_TRY(kl__scan_charge_discarded(&s->scan, &ev, n, err));
    }
}

static enum kl_rc ends_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct ends_scan *s = KL_CONTAINER_OF(source, struct ends_scan, source);
    enum kl_rc rc = KL_E_END;
    while (rc == KL_E_END && s->at < s->n_open) {
        rc = find_first(s, s->at++, row, err);
    }
    return rc;
}

static enum kl_rc ends_rescan(struct kl_source *source, struct kl_eval *ev, struct kl_err *err) {
    struct ends_scan *s = KL_CONTAINER_OF(source, struct ends_scan, source);
    s->ev = *ev;
    s->at = 0;
    for (size_t i = 0; i < s->n_open; i++) {
        KL_TRY(s->ends[i]->rescan(s->ends[i], ev, err));
    }
    return KL_OK;
}

static void ends_close(struct kl_source *source) {
    struct ends_scan *s = KL_CONTAINER_OF(source, struct ends_scan, source);
    for (size_t i = 0; i < s->n_open; i++) {
        s->ends[i]->close(s->ends[i]);
    }
    kl_snapshot_release(s->engine->options.store, s->own_snap);
    kl_expr__sets_free(s->sets);
    free(s);
}

struct kl_source *kl__scan_ends(
    struct kl_engine *e, struct kl_scan *scan, const struct kl_access_path *path, const struct kl_eval *ev) {
    struct ends_scan *s = kl_xcalloc(1, sizeof(*s) + path->n_ends * sizeof(*s->ends));
    s->source = (struct kl_source){.next = ends_next, .close = ends_close, .rescan = ends_rescan};
    s->path = path;
    s->scan = *scan;
    s->engine = e;
    s->ev = *ev;
    if (!scan->batch && !scan->snap && !scan->view) {
        /* all paths share one snapshot; the caller checks afterwards that the plan is still valid */
        scan->snap = s->own_snap = kl_snapshot_take(e->options.store);
    }
    return &s->source;
}

void kl__scan_ends_add(struct kl_source *ends, struct kl_source *end) {
    struct ends_scan *s = KL_CONTAINER_OF(ends, struct ends_scan, source);
    s->ends[s->n_open++] = end;
    ends->rescan = end->rescan != NULL ? ends->rescan : NULL;
}
