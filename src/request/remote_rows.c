/* Calls to other nodes wait outside the query pool, because that pool may be full of the very queries that are to be
 * listed or killed. */
#include "request/remote_rows.h"
#include "storage/writer/relay.h"
#include "system/remote.h"

static void run_step(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    r->step(r);
}

/* Posts `step` to the thread pool that contacts other nodes. Returns false, with r->rc set, if that pool is full. */
static bool post_remote_step(struct kl__run *r, void (*step)(struct kl__run *r)) {
    r->step = step;
    r->task.run = run_step;
    enum kl_rc rc = kl_pool_post(r->engine->replication.peer_pools->lists, &r->task);
    if (rc != KL_OK) {
        r->rc = kl_fail(r->err, rc, "too many requests are waiting for other nodes; try again");
    }
    return rc == KL_OK;
}

/* ---- rows from other nodes ---- */

/* Returns the next table that a statement reads, iterating as kl_plan_next_table does. */
static const struct kl_table *next_table_read(const struct kl__stmt *s, size_t *i) {
    const struct kl_plan *p = s->is_bound ? s->bound.plan : NULL;
    bool reads = p != NULL && (p->kind == KL_PLAN_SELECT || p->kind == KL_PLAN_SHOW_STATS);
    return reads ? kl_plan_next_table(p, i) : NULL;
}

static bool is_stream(const struct kl_table *t) { return t->type == KL_TABLE_STREAM; }
static bool is_cluster_wide(const struct kl_table *t) {
    return t->type == KL_TABLE_SYSTEM && kl__system_is_cluster_wide(t->id);
}

static bool reads(const struct kl__run *r, bool (*is)(const struct kl_table *t)) {
    const struct kl_table *t;
    for (const struct kl__stmt *s = r->stmts; s < r->stmts + r->n_stmts; s++) {
        for (size_t i = 0; (t = next_table_read(s, &i)) != NULL;) {
            if (is(t)) {
                return true;
            }
        }
    }
    return false;
}

static void gather_rows(struct kl__run *r) {
    const struct kl_table *t;
    for (const struct kl__stmt *s = r->stmts; s < r->stmts + r->n_stmts; s++) {
        for (size_t i = 0; r->rc == KL_OK && (t = next_table_read(s, &i)) != NULL;) {
            r->rc = is_cluster_wide(t) ? kl__system_fetch_remote(
                                             r->engine, &s->session, t->id, r->request->arena, &r->remote_rows, r->err)
                                       : KL_OK;
        }
    }
    kl__run_to_loop(r, r->after_remote_rows);
}

static void fetch_system_rows(struct kl__run *r) {
    if (r->rc != KL_OK || !reads(r, is_cluster_wide) || !post_remote_step(r, gather_rows)) {
        r->after_remote_rows(r);
    }
}

static void wait_for_relay(struct kl__run *r) {
    r->rc = kl__relay_wait(r->engine, r->err);
    kl__run_to_loop(r, fetch_system_rows);
}

void kl__run_fetch_remote_rows(struct kl__run *r, void (*next)(struct kl__run *r)) {
    r->after_remote_rows = next;
    if (r->rc != KL_OK || r->engine->replication.peer_pools == NULL) {
        next(r);
    } else if (r->request->max_staleness_ms < 0 || kl__relay_is_current(r->engine) || !reads(r, is_stream)) {
        fetch_system_rows(r);
    } else {
        enum kl_rc rc = kl__run_to_pool(r, wait_for_relay);
        if (rc != KL_OK) {
            r->rc = kl_fail(r->err, rc, "the server is overloaded; try again");
            next(r);
        }
    }
}

/* ---- KILL ---- */

static enum kl__kill_target target_of(const struct kl__stmt *s) {
    if (s->bound.plan->kind == KL_PLAN_KILL_TRANSACTION) {
        return KL__KILL_TRANSACTION;
    }
    return s->bound.plan->kind == KL_PLAN_KILL_LIVE ? KL__KILL_LIVE_QUERY : KL__KILL_QUERY;
}

static void report_killed(struct kl__run *r, const struct kl__stmt *s) {
    static const char *const nouns[] = {
        [KL__KILL_QUERY] = "Query", [KL__KILL_LIVE_QUERY] = "Live query", [KL__KILL_TRANSACTION] = "Transaction"};
    r->rc = KL_OK;
    kl_err_clear(r->err);
    kl__run_message(r, 0, "%s killed: %.*s", nouns[target_of(s)], KL_FMT(s->bound.plan->name));
}

static void kill_on_other_nodes(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    if (kl__kill_remote(r->engine, target_of(s), s->bound.plan->name, &s->session)) {
        report_killed(r, s);
    }
    kl__run_resume(r);
}

bool kl__kill_start(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    r->rc = kl__kill_local(r->engine, target_of(s), s->bound.plan->name, &s->session, r->err);
    if (r->rc == KL_OK) {
        report_killed(r, s);
    }
    return r->rc != KL_E_NOT_FOUND || r->engine->replication.peer_pools == NULL ||
           !post_remote_step(r, kill_on_other_nodes);
}
