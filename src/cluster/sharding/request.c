/* The waits of a request for the feed: before it reads SHARED tables, and after it has changed definitions or accounts.
 * Runs on the request's event loop. */
#include "cluster/sharding/internal.h"
#include "request/function_call.h"
#include "request/groups/home.h"
#include "txn/open.h"
#include "txn/validate.h"

static void await(struct kl__run *r, enum kl_feed_condition condition, bool with_streams,
    void (*done)(struct kl_task *t), void (*then)(struct kl__run *r)) {
    r->step = then;
    r->task.run = done;
    kl__run_enter(r);
    kl__feed_await(r->engine,
        &(struct kl_feed_wait){
            .condition = condition, .loop = r->engine_loop->loop, .then = &r->task, .ret_missing = &r->missing_group},
        with_streams);
}

/* ---- before the first statement ---- */

static bool may_write(const struct kl__run *r) {
    for (const struct kl__stmt *s = r->stmts; s < r->stmts + r->n_stmts; s++) {
        if (!s->is_bound || kl_plan_is_write(s->bound.plan) || kl__is_function_call(s)) {
            return true;
        }
    }
    return false;
}

/* A request that writes never accepts stale data, with which a user could exercise a revoked right. */
static bool accepts_stale_data(const struct kl__run *r, enum kl_table_type type) {
    if (may_write(r)) {
        return false;
    }
    int64_t allowed_ms = r->request->max_staleness_ms, current_ms = r->engine->sharding->layer->current_ms;
    return allowed_ms < 0 ||
           (type == KL_TABLE_SHARED && current_ms != 0 && kl_clock_mono_ms() - current_ms < allowed_ms);
}

static bool needs_current_data(const struct kl__run *r, enum kl_table_type type) {
    for (const struct kl__stmt *s = r->stmts; s < r->stmts + r->n_stmts; s++) {
        if (!s->is_bound || kl__plan_may_read_shared(s->bound.plan, type)) {
            return !accepts_stale_data(r, type);
        }
    }
    return false;
}

/* Returns false if neither the statement nor its foreign key actions can fire a trigger that accesses tables. */
static bool may_fire_triggers(struct kl_engine *e, const struct kl_plan *p) {
    if (!kl_plan_is_dml(p)) {
        return p->kind == KL_PLAN_COPY && p->table->n_triggers > 0;
    }
    bool fires = p->write->after_insert != NULL || p->write->after_update != NULL || p->write->after_delete != NULL ||
                 kl_triggers_need_host(p->write) || p->truncate; /* its triggers are bound when it runs */
    if (fires || (p->kind == KL_PLAN_INSERT && p->insert->conflict == NULL)) {
        return fires;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool is_referenced = kl_cat_next_referencing(cat, p->table, &(struct kl_referencing){0});
    for (size_t i = 0; is_referenced && !fires && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        fires = t->type == p->table->type && t->n_foreign_keys > 0 && t->n_triggers > 0;
    }
    kl_cat_release(cat);
    return fires;
}

/* Continues even without group 0. The request then fails only if a function or trigger reads a SHARED table. */
static void after_wait_for_routines(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    r->has_global_data = r->missing_group < 0;
    r->step(r);
}

static void after_current(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    r->has_global_data = r->missing_group < 0;
    r->rc = kl__run_check_global_data(r, r->err);
    r->step(r);
}

/* Returns true if the request commits changes that a policy has allowed. Validation detects a revoked right only if
 * this group has the change, so max_staleness_ms does not apply. */
static bool commits_under_policy(const struct kl__run *r) {
    const struct kl__workspace *ws = r->open != NULL && r->open->state == KL__OPEN ? r->open->ws : NULL;
    for (size_t i = 0; ws != NULL && i < r->n_stmts; i++) {
        if (r->stmts[i].is_bound && r->stmts[i].bound.plan->kind == KL_PLAN_COMMIT) {
            return (i > 0 || kl__workspace_writes(ws)) && kl__workspace_has_policy_reads(ws);
        }
    }
    return false;
}

static void after_wait_for_commit(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    r->has_global_data = r->missing_group < 0;
    if (!r->has_global_data) {
        kl__run_end_open(r);
        r->rc = kl_fail(r->err, KL_E_CONFLICT,
            "cannot check the transaction's policies, because group 0 is unavailable; retry the transaction");
    }
    r->step(r);
}

static void after_catch_up(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    kl__run_release_statements(r);
    r->n_stmts = 0;
    r->request->failed_sql = KL_SLICE_NONE;
    r->binding = (struct kl_sql_budget){.max_steps = KL__TURN_STEPS};
    r->rc = KL_OK;
    kl_err_clear(r->err);
    r->step(r);
}

static bool is_unknown_object(const struct kl__run *r) {
    const char *state = kl_err_sqlstate(r->err, r->rc);
    return strcmp(state, "42P01") == 0 || strcmp(state, "42703") == 0 || strcmp(state, "42704") == 0 ||
           strcmp(state, "3F000") == 0;
}

bool kl__run_await_feed(struct kl__run *r, void (*then)(struct kl__run *r), void (*prepare_again)(struct kl__run *r)) {
    if (kl__owns_global_data(r->engine)) {
        return false;
    }
    bool with_streams = r->rc == KL_OK && needs_current_data(r, KL_TABLE_STREAM);
    if (r->rc == KL_OK && commits_under_policy(r)) {
        await(r, KL_FEED_CURRENT, with_streams, after_wait_for_commit, then);
        return true;
    }
    if (with_streams || (r->rc == KL_OK && needs_current_data(r, KL_TABLE_SHARED))) {
        await(r, KL_FEED_CURRENT, with_streams, after_current, then);
        return true;
    }
    r->has_global_data = accepts_stale_data(r, KL_TABLE_SHARED);
    bool calls_function = false, runs_routine = false;
    for (size_t i = 0; r->rc == KL_OK && i < r->n_stmts; i++) {
        calls_function |= kl__is_function_call(&r->stmts[i]);
        runs_routine |= !r->stmts[i].is_bound || may_fire_triggers(r->engine, r->stmts[i].bound.plan);
    }
    if (calls_function || runs_routine) {
        await(r, KL_FEED_CATCH_UP, calls_function, after_wait_for_routines, then);
        return true;
    }
    if (r->rc != KL_OK && !r->has_awaited_feed && is_unknown_object(r)) {
        r->has_awaited_feed = true;
        await(r, KL_FEED_CATCH_UP, false, after_catch_up, prepare_again);
        return true;
    }
    return false;
}

/* ---- after a statement ---- */

static void after_confirmation(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    if (r->missing_group >= 0) {
        kl_log_warn("groups", "group %d has not confirmed a change of definitions or accounts", r->missing_group);
        kl_autofree char *warning = kl_xprintf(KL_UNCONFIRMED_WARNING, r->missing_group);
        const char *text = kl_arena_printf(
            r->request->arena, "%.*s%sWarning: %s", KL_FMT(r->message), r->message.len > 0 ? ". " : "", warning);
        bool has_sent_result = r->message.len == 0 && r->compound_results == NULL;
        if (text != NULL && !has_sent_result) {
            kl__run_add_warning(r, warning);
            r->message = kl_slice_str(text);
        }
    }
    r->step(r);
}

/* Returns true for a write that changes more than rows or messages. */
static bool changes_definitions(const struct kl_plan *p) {
    switch (p->kind) {
    case KL_PLAN_COPY:
    case KL_PLAN_UNDO:
    case KL_PLAN_CONSUME:
    case KL_PLAN_ACK:
    case KL_PLAN_NACK:
    case KL_PLAN_PUBLISH:
    case KL_PLAN_DO:
    case KL_PLAN_SELECT:
        return false;
    case KL_PLAN_CLUSTER:
        return p->cluster->action == KL_CLUSTER_MOVE_SHARD || p->cluster->action == KL_CLUSTER_RESET_SHARD ||
               p->cluster->action == KL_CLUSTER_UPGRADE || p->cluster->action >= KL_CLUSTER_SET_TAG;
    case KL_PLAN_KILL_SESSION:
        return true;
    default:
        return kl_plan_is_write(p) && !kl_plan_is_dml(p);
    }
}

bool kl__run_await_groups(struct kl__run *r, bool has_committed_ddl, void (*then)(struct kl__run *r)) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (r->rc != KL_OK || !kl__owns_global_data(r->engine)) {
        return false;
    }
    bool is_definition =
        r->open == NULL && s->is_bound && !kl__is_function_call(s) && changes_definitions(s->bound.plan);
    if (!is_definition && !has_committed_ddl && !r->commits_accounts) {
        return false;
    }
    await(r, KL_FEED_CONFIRMED, false, after_confirmation, then);
    return true;
}
