/* Runs the queries of the functions that policies call (sql/bind/policy/routines.c). Runs in the query pool.
 *
 * Unlike request/routine_host.c, this host needs no transaction, so it also serves live queries, downloads and history.
 * It reads the same snapshot as the policy's subqueries, and only the tables that the client's plan has declared. The
 * result of a call therefore depends only on its arguments, and is cached until the statement ends. */
#include "storage/scan/policy_host.h"
#include "auth/auth.h"
#include "sql/bind/routine/dynamic.h"
#include "sql/exec/join.h"
#include "sql/exec/reads.h"
#include "sql/exec/routine.h"
#include "sql/sql.h"
#include "types/array.h"

#include <stdlib.h>

#define PLANS_MAX 32
#define QUERY_BYTES ((size_t)64 << 20)
#define RESULTS_BYTES ((size_t)4 << 20)
#define QUERY_STEPS 20000
#define ASSUMED_ROWS 1000 /* the size of every table for the planner, because real sizes include hidden rows */

struct kl_policy_host {
    struct kl_routine_host base;
    struct kl_policy_state *root; /* the state of the client's statement */
    struct kl_plan_cache *plans;
    struct kl_ambiguity_checker ambiguity;
};

/* One statement of a function. */
struct query {
    struct kl_opener opener;
    struct kl_sink sink;
    struct kl_policy_host *host;
    struct kl_frame *frame;
    struct kl_routine_result *result;
    struct kl_session session;
    struct kl_sql_budget budget;
    struct kl_arena arena;
    struct kl_policy_state policies; /* for the policies of the query's own tables */
};

/* ---- binding ---- */

static enum kl_rc bind_sql(struct query *q, struct kl_slice sql, struct kl_bound *ret, struct kl_err *err) {
    const struct kl_params params = kl_routine_parameters(q->frame);
    struct kl_session session = q->session;
    session.agent = NULL; /* the scope of a token does not restrict policies */
    const struct kl_sql_ctx ctx = {.cat = q->host->root->subqueries.plan->policy_cat,
        .cache = q->host->plans,
        .session = &session,
        .executor = KL_EXECUTOR_NATIVE,
        .budget = &q->budget};
    return kl_sql_bind(&ctx, sql, params.vals, params.n, &q->arena, ret, err);
}

static enum kl_rc probe_statement(void *ctx, struct kl_slice sql, struct kl_err *err) {
    struct kl_bound bound;
    KL_TRY(bind_sql(ctx, sql, &bound, err));
    kl_bound_release(&bound);
    return KL_OK;
}

/* Returns the declaration of a table in the client's plan, or NULL. */
static const struct kl_subquery *find_declaration(const struct query *q, const struct kl_table *t) {
    const struct kl_plan *plan = q->host->root->subqueries.plan;
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        if (plan->subqueries[i]->kind == KL_SUBQUERY_TABLE && plan->subqueries[i]->table->id == t->id) {
            return plan->subqueries[i];
        }
    }
    return NULL;
}

static enum kl_rc check_declared(const struct query *q, const struct kl_table *t, struct kl_err *err) {
    if (find_declaration(q, t) != NULL) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_PERMISSION_DENIED, KL_STATE_FEATURE_NOT_SUPPORTED,
        "a function in a policy cannot read table %s", t->qualified.ptr);
    kl_err_hint(err, "It can read only SHARED tables that it names. If it computes a name, add that in a comment.");
    return KL_E_PERMISSION_DENIED;
}

/* Checks that a statement only reads the current rows of declared tables. The code of the errors keeps them from being
 * masked, and their condition keeps a handler from catching them and allowing the row. */
static enum kl_rc check_query(const struct query *q, const struct kl_bound *b, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    if (p->kind != KL_PLAN_SELECT || b->explain != KL_EXPLAIN_NONE || b->as_of_us != 0 || p->select->tombstones ||
        p->uses & (KL_USES_LOCKS | KL_USES_NOTIFY | KL_USES_CATALOG)) {
        return kl_fail_state(err, KL_E_PERMISSION_DENIED, KL_STATE_FEATURE_NOT_SUPPORTED,
            "a function in a policy can only query SHARED tables, without locks or notifications");
    }

    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        KL_TRY(check_declared(q, t, err));
    }
    for (size_t i = 0; i < p->n_subqueries; i++) {
        KL_TRY(p->subqueries[i]->kind == KL_SUBQUERY_TABLE ? KL_OK : check_declared(q, p->subqueries[i]->table, err));
    }
    return KL_OK;
}

/* ---- running a query ---- */

static enum kl_rc open_step(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    struct query *q = KL_CONTAINER_OF(o, struct query, opener);
    struct kl_scan scan;
    KL_TRY(kl__policy_begin_scan(&q->policies, find_declaration(q, step->table), path, ev, &scan, err));
    scan.slots = step->slots;
    scan.n_slots = step->n_slots;
    scan.policy_filter = step->policy_filter;
    scan.policy_state = &q->policies;
    scan.bypass_policies = !kl_auth_has_policy_filter(&q->session, step->table);
    return kl__open_path(q->policies.engine, &scan, path, ev, NULL, ret, err);
}

static void step_costs(struct kl_opener *o, const struct kl_step *step, struct kl_table_costs *ret) {
    *ret = (struct kl_table_costs){KL_COST_STORED_LOOKUP, KL_COST_STORED_ENTRY, KL_COST_STORED_ENTRY, .in_files = true};
}

static uint64_t size_step(struct kl_opener *o, const struct kl_step *step) { return ASSUMED_ROWS; }

static bool count_step(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
    struct kl_eval *ev, uint64_t *ret) {
    return false;
}

static enum kl_rc begin_rows(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct query *q = KL_CONTAINER_OF(s, struct query, sink);
    return kl_routine_begin_rows(q->frame, cols, n, q->result, err);
}

static enum kl_rc add_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct query *q = KL_CONTAINER_OF(s, struct query, sink);
    return kl_routine_add_row(q->frame, vals, q->result, err);
}

static void end_rows(struct kl_sink *s, uint64_t n) {}

/* Sends the rows of a plan to the query's sink. */
static enum kl_rc select_rows(struct query *q, const struct kl_plan *p, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_select_limits limits = {.until = q->budget.until};
    if (kl_plan_has_steps(p)) {
        __attribute__((cleanup(kl_joins_deinit))) struct kl_joins joins = {0};
        KL_TRY(kl_joins_init(&joins, p, &q->opener, q->arena.charge, err));
        struct kl_eval joined = *ev;
        joined.joins = &joins;
        joined.budget = &(struct kl_budget){.limit = UINT64_MAX};
        struct kl_query_cost best, safe;
        kl_joins_estimate_cost(p->select, &joined, &best, &safe);
        return kl_joins_run(safe.select, &joined, &q->sink, &limits, err);
    }

    struct kl_source *source;
    if (p->table == NULL) {
        source = kl__scan_dual();
    } else {
        const struct kl_step step = {.table = p->table,
            .slots = p->select->slots,
            .n_slots = p->select->n_slots,
            .policy_filter = p->policy_filter};
        if (ev->reads != NULL) {
            kl_reads_record(ev, p->table, p->policy_filter, &p->access, 0);
        }
        KL_TRY(open_step(&q->opener, &step, &p->access, ev, &source, err));
    }
    enum kl_rc rc = kl_select_run(p->select, ev, source, &q->sink, &limits, err);
    source->close(source);
    return rc;
}

/* Runs a bound query with the snapshot, clock and budget of the client's statement. */
static enum kl_rc run_query(struct query *q, const struct kl_bound *b, struct kl_err *err) {
    const struct kl_policy_state *root = q->host->root;
    struct kl_reads reads = {.clock_adds_rows = true}; /* separate, because the numbers of the steps overlap */
    struct kl_eval ev = {.params = b->vals,
        .n_params = b->n_vals,
        .session = &q->session,
        .now_us = root->ev.now_us,
        .statement_us = root->ev.statement_us,
        .time = b->plan->time,
        .ids = root->ev.ids,
        .arena = &q->arena,
        .steps = root->ev.steps,
        .reads = root->ev.reads != NULL ? &reads : NULL,
        .routines = &q->host->base};
    KL_TRY(kl_eval_charge(&ev, QUERY_STEPS, err));
    kl_policy_state_init(&q->policies, root->engine, b->plan, &ev);
    q->policies.base_scan = root->base_scan;
    q->policies.uses_shared_batch = root->uses_shared_batch;
    q->policies.writer = root->writer;
    q->policies.host = q->host;
    q->policies.is_nested = true;

    enum kl_rc rc = select_rows(q, b->plan, &ev, err);

    if (root->ev.reads != NULL) {
        kl_reads_merge(root->ev.reads, &reads);
    }
    kl_reads_deinit(&reads);
    kl_policy_state_deinit(&q->policies);
    return rc;
}

static enum kl_rc bind_and_run(struct query *q, struct kl_err *err) {
    __attribute__((cleanup(kl_bound_release))) struct kl_bound bound = {0};
    struct kl_slice sql;
    KL_TRY(kl_routine_statement(q->frame, &q->budget, &sql, err));
    enum kl_rc rc = bind_sql(q, sql, &bound, err);
    if (rc == KL_E_PERMISSION_DENIED) { /* PostgreSQL may allow the statement, so no handler may catch this either */
        err->state = KL_STATE_FEATURE_NOT_SUPPORTED;
    }
    KL_TRY(rc);
    KL_TRY(check_query(q, &bound, err));
    const struct kl_slice written = kl_slice_str(q->frame->at->sql);
    KL_TRY(kl_routine_check_ambiguity(&q->host->ambiguity, q->frame, written, bound.plan->id, q, err));
    return run_query(q, &bound, err);
}

/* Implements kl_routine_host.run. */
static enum kl_rc run_statement(struct kl_routine_host *base, struct kl_frame *f, const struct kl_session *session,
    struct kl_routine_result *ret, struct kl_err *err) {
    struct kl_policy_host *host = KL_CONTAINER_OF(base, struct kl_policy_host, base);
    const struct kl_steps *steps = host->root->ev.steps;
    struct query q = {.opener = {open_step, step_costs, size_step, count_step},
        .sink = {.begin = begin_rows, .row = add_row, .end = end_rows},
        .host = host,
        .frame = f,
        .result = ret,
        .session = *session,
        .budget.until = steps != NULL ? steps->until : (struct kl_deadline){0}};
    kl_arena_init(&q.arena, QUERY_BYTES);
    q.arena.charge = q.budget.charge = host->root->charge;
    enum kl_rc rc = bind_and_run(&q, err);
    kl_arena_deinit(&q.arena);
    err->position = 0; /* it does not refer to the client's statement */
    return rc;
}

/* A block with exception handlers needs no savepoint, because nothing is written. */
static enum kl_rc begin_block(struct kl_routine_host *host, struct kl_err *err) { return KL_OK; }
static enum kl_rc end_block(struct kl_routine_host *host, bool keeps_changes, struct kl_err *err) { return KL_OK; }

/* ---- calls ---- */

struct kl_call_cache {
    struct kl_map results; /* maps a routine and its arguments to a struct kl_val in the arena */
    struct kl_arena arena;
    size_t bytes;
};

/* Caches a result if there is space. Results are never evicted, because callers borrow them. */
static void cache_result(struct kl_call_cache *cache, struct kl_slice key, const struct kl_val *result) {
    cache->bytes += key.len + sizeof(*result);
    struct kl_val *copy = cache->bytes < RESULTS_BYTES ? KL_ARENA_NEW(&cache->arena, struct kl_val) : NULL;
    if (copy != NULL && kl_val_dup(&cache->arena, result, copy)) {
        kl_map_put(&cache->results, key, copy);
    }
}

enum kl_rc kl__policy_call(struct kl_subqueries *s, struct kl_frame *f, size_t n_args, struct kl_eval *ev,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_policy_state *g = KL_CONTAINER_OF(s, struct kl_policy_state, subqueries);
    if (ev->steps != NULL && ev->steps->brief) {
        return KL_E_NEEDS_POOL;
    }
    if (g->host == NULL) {
        g->host = kl_xmalloc(sizeof(*g->host));
        *g->host =
            (struct kl_policy_host){.base = {.run = run_statement, .begin_block = begin_block, .end_block = end_block},
                .root = g,
                .plans = kl_plan_cache_new(PLANS_MAX),
                .ambiguity.probe = probe_statement};
    }
    if (g->results == NULL) {
        g->results = kl_xcalloc(1, sizeof(*g->results));
        kl_arena_init(&g->results->arena, RESULTS_BYTES);
    }

    /* Each call in the plan has its own compiled routine, which therefore identifies it. */
    kl_auto_buf key = {0};
    kl_buf_slice(&key, kl_slice(&f->routine, sizeof(f->routine)));
    for (size_t i = 0; i < n_args; i++) {
        kl_array_encode_element(&f->values[i], &key);
    }
    KL_TRY_ALLOC(!key.failed, err);
    const struct kl_val *cached = kl_map_get(&g->results->results, kl_buf_view(&key));
    if (cached != NULL) {
        *ret = *cached;
        return KL_OK;
    }

    ev->routines = &g->host->base;
    KL_TRY(kl_routine_eval(f, ev, err));
    *ret = f->values[f->routine->result];
    cache_result(g->results, kl_buf_view(&key), ret);
    return KL_OK;
}

void kl__policy_calls_deinit(struct kl_policy_state *g) {
    if (g->results != NULL) {
        kl_map_deinit(&g->results->results);
        kl_arena_deinit(&g->results->arena);
        free(g->results);
    }
    if (g->host != NULL && !g->is_nested) {
        kl_plan_cache_free(g->host->plans);
        free(g->host);
    }
}
