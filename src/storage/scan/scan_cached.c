/* Row source that reads a cached partition row by row; see partition_cache.c. */
#include "storage/scan/scan_cached.h"
#include "sql/exec/exec.h"
#include "sql/expr/node.h"
#include "storage/scan/policy_state.h"

#include <stdlib.h>

static enum kl_rc cached_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct kl__cached_scan *s = KL_CONTAINER_OF(source, struct kl__cached_scan, base.source);
    struct kl_slice bytes;
    int64_t seq;
    enum kl_rc rc = KL_E_ROW_FILTERED;
    while (rc == KL_E_ROW_FILTERED) {
        if (!kl__cached_partition_next(s->partition, &s->pos, &seq, &bytes) ||
            (s->pos.backward ? seq <= s->after : s->upto > 0 && seq > s->upto)) {
            return KL_E_END;
        }
        rc = kl__row_source_decode(&s->base, bytes, seq, false, row, err);
    }
    return rc;
}

static void cached_close(struct kl_source *source) {
    struct kl__cached_scan *s = KL_CONTAINER_OF(source, struct kl__cached_scan, base.source);
    kl__batches_free(s->batches);
    kl__cached_partition_release(s->partition);
    free(s);
}

/* Returns true if e only compares columns, constants and parameters. */
static bool is_leakproof(const struct kl_expr *e) {
    switch (e->kind) {
    case KL_EXPR_KIND_CONST:
    case KL_EXPR_KIND_PARAM:
    case KL_EXPR_KIND_SLOT:
    case KL_EXPR_KIND_CMP:
    case KL_EXPR_KIND_BETWEEN:
    case KL_EXPR_KIND_IN:
    case KL_EXPR_KIND_IS:
    case KL_EXPR_KIND_LOGIC:
        break;
    default:
        return false;
    }

    bool all = true;
    for (uint32_t i = 0; all && i < e->n_args; i++) {
        all = is_leakproof(e->args[i]);
    }
    return all;
}

/* Returns true if the plan is a single-table SELECT whose filter and sort keys cannot fail and have no side effects,
 * so that the caller cannot observe for which rows they are evaluated. */
static bool is_plan_leakproof(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_SELECT || p->n_steps > 0) {
        return false;
    }
    const struct kl_select *sel = p->select;
    bool all = sel->filter == NULL || is_leakproof(sel->filter);
    for (size_t i = 0; all && i < sel->n_order; i++) {
        all = is_leakproof(sel->order[i].expr);
    }
    return all;
}

bool kl__scan_cached_partition(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret) {
    int64_t stamp;
    struct kl__cached_partition *p = kl__scan_cached(e, scan, &stamp);
    if (!p) {
        return false;
    }
    struct kl__cached_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(int16_t));
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->base.source.next = cached_next;
    s->base.source.close = cached_close;
    /* A batch tests the conditions in another order, so an error could show that the partition is cached. */
    bool is_observable = s->base.is_deterministic && !is_plan_leakproof(scan->policy_state->subqueries.plan);
    s->base.source.batch = scan->thread == KL_THREAD_LOOP || is_observable ? NULL : kl__cached_scan_batch;
    s->partition = p;
    s->after = scan->after_seq;
    s->upto = scan->upto_seq;
    kl__cached_partition_start(p, stamp, s->after, s->upto, scan->newest_first || scan->newest_likely, &s->pos);
    *ret = &s->base.source;
    return true;
}
