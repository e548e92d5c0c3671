/* Runs on the thread that owns the request. */
#include "request/attempt.h"

#include "request/run.h"
#include "sql/exec/exec.h"
#include "sql/exec/routine.h"
#include "sql/settings/settings.h"
#include "storage/writer/pool.h"

#define BYPASSED_WRITES_MAX 32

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

struct kl__outer_limits kl__limit_steps(struct kl__context *ctx, int64_t steps) {
    const struct kl__outer_limits outer = {ctx->until.deadline_ns, kl_meter.max_steps};
    const int64_t backstop_ns = kl_clock_mono_ns() + kl_meter_backstop_ns(KL_MAX(steps, 0));
    const uint64_t max_steps = kl_meter.steps + (uint64_t)KL_MAX(steps, 1);
    ctx->until.deadline_ns = outer.deadline_ns > 0 ? KL_MIN(outer.deadline_ns, backstop_ns) : backstop_ns;
    kl_meter.max_steps = outer.max_steps > 0 ? KL_MIN(outer.max_steps, max_steps) : max_steps;
    return outer;
}

enum kl_rc kl__restore_limits(struct kl__context *ctx, struct kl__outer_limits outer, enum kl_rc rc) {
    ctx->until.deadline_ns = outer.deadline_ns;
    kl_meter.max_steps = outer.max_steps;
    bool may_continue = rc == KL_E_TIMEOUT && (outer.deadline_ns == 0 || kl_clock_mono_ns() < outer.deadline_ns);
    return may_continue ? KL_E_NEEDS_POOL : rc;
}

bool kl__plan_may_be_short(const struct kl_plan *p) {
    bool joins = p->kind == KL_PLAN_SELECT && (p->n_steps > 0 || p->select->stages != NULL);
    bool runs_queries = joins || (kl_plan_is_dml(p) && kl_write_runs_queries(p));
    bool locks_many_rows = kl__plan_locks_rows(p) && p->access.pk == NULL;
    bool needs_workspace = p->kind == KL_PLAN_SET_CONSTRAINTS || p->kind == KL_PLAN_UNDO ||
                           p->kind == KL_PLAN_SHOW_CHANGE || p->uses & (KL_USES_NOTIFY | KL_USES_CATALOG);
    return !runs_queries && !locks_many_rows && !needs_workspace;
}

/* ---- costly triggers ---- */

bool kl__plan_has_triggers(const struct kl_plan *p) {
    if (!kl_plan_is_dml(p)) {
        return false;
    }
    const struct kl_plan_write *write = p->write;
    return write->after_insert != NULL || write->after_update != NULL || write->after_delete != NULL ||
           (kl_table_is_stored(p->table) && kl_triggers_need_host(write));
}

static struct kl__costly_triggers *recent_attempts(struct kl_engine_loop *l, const struct kl_plan *p) {
    size_t event = (p->kind == KL_PLAN_UPDATE) + 2 * (p->kind == KL_PLAN_DELETE);
    return &l->costly_triggers[(3 * (size_t)p->table->id + event) % KL_LEN(l->costly_triggers)];
}

bool kl__attempt_is_bypassed(struct kl_engine_loop *l, const struct kl_plan *p) {
    if (!kl__plan_has_triggers(p) || recent_attempts(l, p)->to_bypass == 0) {
        return false;
    }
    recent_attempts(l, p)->to_bypass--;
    return true;
}

void kl__attempt_record(struct kl_engine_loop *l, const struct kl_plan *p, enum kl_rc rc) {
    if (kl__needs_pool(rc)) {
        l->abandoned_writes++;
    }
    if (!kl__plan_has_triggers(p)) {
        return;
    }

    /* A trigger can be costly for only a few rows, and those must not move the others to the pool, where they would
     * conflict. The backoff therefore starts at zero, and grows only with successive abandoned attempts. */
    struct kl__costly_triggers *recent = recent_attempts(l, p);
    if (rc == KL_OK) {
        *recent = (struct kl__costly_triggers){0};
    } else if (kl__needs_pool(rc) && rc != KL_E_ARCHIVED) {
        recent->to_bypass = recent->next_bypass;
        recent->next_bypass = (uint8_t)KL_MIN(4 * recent->next_bypass + 2, BYPASSED_WRITES_MAX);
    }
}
