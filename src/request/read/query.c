/* Runs a query outside a request, which live queries do when the data that they read has changed. It follows the same
 * code path as any other SELECT (read.c), using a temporary struct kl__run and the memory and DuckDB instance of the
 * calling query pool thread. */
#include "os/pool_limits.h"
#include "request/read/join.h"
#include "request/run.h"
#include "request/timeout.h"
#include "storage/scan/load_cache.h"
#include "storage/writer/matcher.h"
#include "storage/writer/pool.h"

static size_t add_partition(
    struct kl_engine *e, struct kl_table *t, struct kl_slice user, struct kl_partition *list, size_t n) {
    if (t->type == KL_TABLE_SYSTEM) {
        return n;
    }
    for (size_t i = 0; i < n; i++) {
        if (list[i].table->id == t->id) {
            return n;
        }
    }
    struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
    list[n] = (struct kl_partition){.table = t, .user = scope.user, .shard = scope.shard};
    return n + 1;
}

size_t kl_engine_query_reads(struct kl_engine *e, const struct kl_plan *p, struct kl_slice user,
    struct kl_partition ret[KL_QUERY_PARTITIONS_MAX]) {
    struct kl_table *t;
    size_t n = 0;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        n = add_partition(e, t, user, ret, n);
    }
    for (size_t i = 0; i < p->n_subqueries; i++) {
        n = add_partition(e, p->subqueries[i]->table, user, ret, n);
    }
    return n;
}

bool kl_engine_await_reported(struct kl_engine *e, struct kl_snapshot *snap, uint16_t shard, int64_t *ret_seq) {
    return kl__last_seq_at(&(struct kl__partition){.engine = e, .scope.shard = shard, .snap = snap}, ret_seq) &&
           kl__matcher_await(e, shard, *ret_seq);
}

enum kl_rc kl_engine_query(struct kl_engine *e, const struct kl_query_run *q, struct kl_err *err) {
    struct kl__worker *w = kl_pool_thread_state();
    const struct kl_plan *p = q->bound->plan;
    KL_ASSERT(w != NULL && w->engine == e);
    KL_ASSERT(p->kind == KL_PLAN_SELECT);
    if (p->catalog_version != kl_catalog_version(e->options.catalog)) {
        return KL_E_STALE_PLAN;
    }
    int64_t timeout_ms =
        q->timeout_ms > 0 ? q->timeout_ms : kl_statement_timeout_ms(q->session, e->options.statement_timeout_ms);
    struct kl_exec x = {.session = *q->session, .has_caller_session = true, .sink = q->sink};

    /* The run has the limits of a SELECT. Its charge is forced, because other users may share the result. */
    struct kl_charge charge = {0};
    kl_charge_begin(&charge, e->options.budget, q->session->user.len > 0 ? q->session->user : KL_S("(shared)"));
    charge.forced = true;
    struct kl__run r = {.request = &x,
        .engine = e,
        .thread = KL_THREAD_BACKGROUND,
        .err = err,
        .turns_us = q->turns_us,
        .reads = q->reads,
        .snap = q->snap,
        .ctx = {.session = q->session,
            .charge = &charge,
            .now_us = kl_clock_wall_us(),
            .until = {.cancelled = q->cancelled != NULL ? q->cancelled : &x.cancelled,
                .deadline_ns = timeout_ms > 0 ? kl_clock_mono_ns() + timeout_ms * 1000000 : 0}}};
    if (!kl_auth_bypasses_policies(q->session)) {
        kl_pool_allow_preemption(r.ctx.until.cancelled);
    }
    const size_t scratch_limit = w->scratch.limit;
    w->scratch.limit = KL_MIN(scratch_limit, kl_charge_limit(&charge)); /* a forced charge does not limit it */
    enum kl_rc rc = q->evaluate != NULL ? kl__read_with(&r, q, w, err) : kl__read(&r, q->bound, q->sink, w, err);
    w->scratch.limit = scratch_limit;
    kl_charge_end(&charge);
    return rc;
}
