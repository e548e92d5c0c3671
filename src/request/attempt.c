/* Runs on the thread that owns the request. */
#include "request/attempt.h"

#include "request/run.h"
#include "sql/exec/exec.h"
#include "sql/settings/settings.h"

void kl__attempt_begin(struct kl__attempt *a, struct kl__context *ctx) {
    KL_ASSERT(ctx->counter_moves == NULL);
    a->moves.n = 0;
    a->last_ids = *ctx->last_ids;
    ctx->counter_moves = &a->moves;
    a->settings = ctx->session->settings;
    a->settings_mark = a->settings != NULL ? kl_settings_mark(a->settings) : 0;
}

enum kl_rc kl__attempt_end(struct kl__attempt *a, struct kl_engine *e, struct kl__context *ctx, enum kl_rc rc) {
    ctx->counter_moves = NULL;
    bool is_abandoned = kl__needs_pool(rc) || rc == KL_E_LOCKED;
    kl__counter_moves_end(e, &a->moves, kl__needs_pool(rc)); /* a waiting statement keeps the locks on its IDs */
    if (is_abandoned) {
        *ctx->last_ids = a->last_ids;
    }
    if (is_abandoned && a->settings != NULL) {
        kl_settings_roll_back(a->settings, a->settings_mark);
    }
    if (a->settings != NULL && a->settings_mark > 0) {
        kl_settings_release(a->settings, a->settings_mark);
    }
    return rc;
}

int64_t kl__deadline_shorten(struct kl__context *ctx, int64_t limit_ns) {
    int64_t own_ns = ctx->until.deadline_ns, stop_ns = kl_clock_mono_ns() + limit_ns;
    ctx->until.deadline_ns = own_ns > 0 ? KL_MIN(own_ns, stop_ns) : stop_ns;
    return own_ns;
}

enum kl_rc kl__deadline_restore(struct kl__context *ctx, int64_t deadline_ns, enum kl_rc rc) {
    ctx->until.deadline_ns = deadline_ns;
    return rc == KL_E_TIMEOUT && (deadline_ns == 0 || kl_clock_mono_ns() < deadline_ns) ? KL_E_NEEDS_POOL : rc;
}

bool kl__plan_may_be_short(const struct kl_plan *p) {
    bool joins = p->kind == KL_PLAN_SELECT && (p->n_steps > 0 || p->select->stages != NULL);
    bool runs_queries = joins || (kl_plan_is_dml(p) && kl_write_runs_queries(p));
    bool locks_many_rows = kl__plan_locks_rows(p) && p->access.pk == NULL;
    bool needs_workspace = p->kind == KL_PLAN_SET_CONSTRAINTS || p->kind == KL_PLAN_UNDO ||
                           p->kind == KL_PLAN_SHOW_CHANGE || p->uses & (KL_USES_NOTIFY | KL_USES_CATALOG);
    return !runs_queries && !locks_many_rows && !needs_workspace;
}
