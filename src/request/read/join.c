/* Runs a nested-loop join plan within a cost budget. See join.h.
 *
 * The join order with the lowest optimistic cost estimate runs first. If that estimate relies on a LIMIT stopping
 * early, the order may spend only what the safe order (the cheapest without an early stop) would cost, and the query
 * then restarts with the safe order. If the statement's budget is exceeded too, the caller restarts the query on
 * another thread or executor. Rows are buffered in the meantime, so that none is sent twice. */
#include "request/read/join.h"
#include "base/steps_scope.h"
#include "request/read/sorted.h"
#include "sql/exec/trials.h"

#include <stdlib.h>

#define BUFFER_BYTES ((size_t)4 << 20)
#define SORT_TRIAL_COST (4 * KL_COST_DUCKDB) /* enough for a sort in a file to notice that its rows are wide */

/* The statistics that a deterministic plan (sql/plan/hidden_rows.h) assumes for every stored table. */
#define ASSUMED_SHARED_ROWS 20000
#define ASSUMED_USER_ROWS 1000
#define ASSUMED_SCAN_COST 4 /* for each visible row of a SHARED table; this exceeds an entry's, to favor indexes */

/* ---- tables ---- */

struct tables {
    struct kl_opener opener;
    struct kl__run *run;
    const struct kl__steps_read *in;
    struct kl__table_sizes sizes;
    const struct kl_joins *joins;
};

static bool has_assumed_statistics(const struct tables *t, const struct kl_table *table) {
    return t->joins->is_deterministic && kl_table_is_stored(table) && table->id < KL_ROWS_TABLE_BASE &&
           table->per_user == NULL;
}

static enum kl_rc open_step(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    const struct tables *t = KL_CONTAINER_OF(o, struct tables, opener);
    struct kl_scan scan = {
        .slots = step->slots, .n_slots = step->n_slots, .policy_filter = step->policy_filter, .arena = ev->arena};
    /* The plan was valid when the snapshot was taken. A joined table may be opened much later, but an index that has
     * been dropped since is still complete in that snapshot. */
    scan.plan_checked = true;
    const struct kl_step_run *run = t->joins->steps[step->number];
    scan.filter_ranges = run != NULL ? run->top_n_range : NULL;
    return t->in->open(t->run, step->table, path, &scan, ev, ret, err);
}

static void step_costs(struct kl_opener *o, const struct kl_step *step, struct kl_table_costs *ret) {
    const struct tables *t = KL_CONTAINER_OF(o, struct tables, opener);
    *ret = kl__table_costs(t->run, step->table);
    if (has_assumed_statistics(t, step->table)) {
        ret->lookup = KL_COST_LOOKUP;
        ret->entry = KL_COST_ENTRY;
        ret->scan = kl_table_is_shared(step->table) ? ASSUMED_SCAN_COST : KL_COST_ROW;
    }
}

static uint64_t size_step(struct kl_opener *o, const struct kl_step *step) {
    struct tables *t = KL_CONTAINER_OF(o, struct tables, opener);
    if (has_assumed_statistics(t, step->table)) {
        return kl_table_is_shared(step->table) ? ASSUMED_SHARED_ROWS : ASSUMED_USER_ROWS;
    }
    return kl__table_rows(t->run, &t->sizes, step->table);
}

static bool count_step(struct kl_opener *o, const struct kl_step *step, const struct kl_access_path *path,
    struct kl_eval *ev, uint64_t *ret) {
    const struct tables *t = KL_CONTAINER_OF(o, struct tables, opener);
    KL_ASSERT(!t->joins->is_deterministic);
    uint64_t store_max = KL_MAX(kl__run_thread(t->run) == KL_THREAD_LOOP ? 0 : o->count_limit, KL_COUNTED_ENTRIES);
    /* Counting evaluates the access path's key values, which may be subqueries, and each join order has its own copy of
     * those. Do not count if the plan uses a sequence, because the extra evaluation could advance it. */
    return !(t->in->plan->uses & KL_USES_SEQUENCE) && t->in->count(t->run, step->table, path, ev, store_max, ret);
}

/* ---- buffered rows ---- */

struct row_buffer {
    struct kl_sink sink;
    struct kl_sink *to;
    struct kl_budget *budget;
    struct kl_steps *steps; /* the CPU budget for encoding the rows */
    enum kl_thread_kind thread;
    bool is_flushed;
    const struct kl_sink_col *cols;
    size_t n_cols;
    struct kl_materialized rows;
};

/* Sends the buffered rows and stops buffering. Also removes the cost budget, because the query can no longer
 * restart. */
static enum kl_rc flush_rows(struct row_buffer *h, struct kl_err *err) {
    h->is_flushed = true;
    h->budget->limit = UINT64_MAX;
    KL_TRY(h->to->begin(h->to, h->cols, h->n_cols, err));
    for (const struct kl_materialized_row *row = h->rows.first; row != NULL; row = row->next) {
        struct kl_steps *outer = kl_steps_enter(h->steps);
        KL_TRY(kl_steps_leave(outer, h->to->row(h->to, row->vals, err), err));
    }
    kl_materialized_clear(&h->rows);
    return KL_OK;
}

static enum kl_rc buffer_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct row_buffer *h = KL_CONTAINER_OF(s, struct row_buffer, sink);
    h->cols = cols;
    h->n_cols = n;
    return h->budget->limit == UINT64_MAX ? flush_rows(h, err) : KL_OK;
}

/* Buffers a row. If the buffer is full, a query on the event loop moves to the query pool. A query in the pool starts
 * sending instead, because it evidently finds rows about as fast as they can be sent. */
static enum kl_rc buffer_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct row_buffer *h = KL_CONTAINER_OF(s, struct row_buffer, sink);
    if (!h->is_flushed && h->rows.arena.used < (h->thread == KL_THREAD_LOOP ? KL__LOOP_BYTES_MAX : BUFFER_BYTES) &&
        kl_materialized_add(&h->rows, vals, h->n_cols, 0)) {
        return KL_OK;
    }
    if (!h->is_flushed) {
        if (h->thread == KL_THREAD_LOOP) {
            return KL_E_NEEDS_POOL;
        }
        KL_TRY(flush_rows(h, err));
    }
    return h->to->row(h->to, vals, err);
}

static void buffer_end(struct kl_sink *s, uint64_t rows) {
    struct row_buffer *h = KL_CONTAINER_OF(s, struct row_buffer, sink);
    if (h->is_flushed) {
        h->to->end(h->to, rows);
    }
}

/* Runs one join order with its rows buffered, and sends them if it succeeds. `rows` is the source of a single-table
 * query, or NULL for a join. */
static enum kl_rc run_buffered(struct kl__run *r, const struct kl_select *order, struct kl_source *rows,
    struct kl_sink *to, struct kl_eval *ev, struct kl_err *err) {
    struct row_buffer h = {.sink = {buffer_begin, buffer_row, buffer_end, NULL},
        .to = to,
        .budget = ev->budget,
        .steps = ev->steps,
        .thread = kl__run_thread(r)};
    struct kl_select_limits limits = {
        .until = {.cancelled = r->ctx.until.cancelled,
            .deadline_ns = kl__run_thread(r) == KL_THREAD_LOOP ? 0 : r->ctx.until.deadline_ns},
        .external_sort = kl__file_sort_new(r, order, to, ev)};
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    kl_materialized_init(&h.rows, r->ctx.charge);
    enum kl_rc rc = rows != NULL ? kl_select_run(order, ev, rows, &h.sink, &limits, err)
                                 : kl_joins_run(order, ev, &h.sink, &limits, err);
    size_t n = h.rows.n;
    bool is_sent = h.is_flushed || (limits.external_sort != NULL && limits.external_sort->has_begun);
    kl__file_sort_free(limits.external_sort);
    if (rc == KL_OK && !is_sent && (rc = flush_rows(&h, err)) == KL_OK) {
        to->end(to, n);
    }
    kl_materialized_deinit(&h.rows);
    kl_arena_rewind(ev->arena, mark);
    return rc;
}

enum kl_rc kl__read_buffered(struct kl__run *r, const struct kl_select *sel, struct kl_source *rows, struct kl_sink *to,
    struct kl_eval *ev, struct kl_err *err) {
    return ev->budget->limit > 0 ? run_buffered(r, sel, rows, to, ev, err) : KL_E_COSTLY;
}

/* ---- choosing the join order ---- */

/* Returns the cost budget `most`, or sometimes a random one if the test setting execution.random_ways is set. */
static uint64_t randomize_budget(const struct kl_eval *ev, uint64_t most) {
    return most != UINT64_MAX && kl_eval_pick(ev, 4, 1) == 0 ? (uint64_t)1 << kl_eval_pick(ev, 14, 0) : most;
}

/* Runs the trials (sql/exec/trials.h) of the top-level query. Sets *ret_exceeded if they all exceed their budget, and
 * then resets ev->joins, which frees their materialized rows. */
static enum kl_rc try_orders(
    struct tables *t, const struct kl_select *guessed, struct kl_eval *ev, bool *ret_exceeded, struct kl_err *err) {
    struct kl_budget *budget = ev->budget;
    uint64_t most = budget->limit;
    *ret_exceeded = false;

    const struct kl_select *query = t->in->plan->select, *order = kl_trials_first(ev->joins, query, guessed);
    while (order != NULL) {
        budget->limit = KL_MIN(most, budget->spent + randomize_budget(ev, kl_trials_budget(guessed)));
        enum kl_rc rc = run_buffered(t->run, order, NULL, t->in->sink, ev, err);
        /* Hidden rows count toward the limits of the thread, so those must not change the join order. */
        if ((rc != KL_E_COSTLY && rc != KL_E_NEEDS_POOL) || budget->spent <= budget->limit || budget->spent > most) {
            return rc;
        }
        kl_err_clear(err);
        order = kl_trials_next(query, guessed, order);
    }

    *ret_exceeded = true;
    budget->limit = most;
    kl_joins_deinit(ev->joins);
    KL_TRY(kl_joins_init(ev->joins, t->in->plan, &t->opener, t->run->ctx.charge, err));
    ev->joins->is_timed = t->run->analysis != NULL;
    return KL_OK;
}

/* Starts a join that is expected to be faster in DuckDB. Completes it only if it sorts wide rows in a file, which
 * removes the budget, and otherwise returns KL_E_COSTLY. */
static enum kl_rc try_file_sort(
    struct tables *t, const struct kl_select *order, struct kl_eval *ev, struct kl_err *err) {
    struct kl_budget *budget = ev->budget;
    const struct kl_budget before = *budget;
    if (order->limit != NULL || order->stages != NULL || !kl__may_sort_in_file(t->run, order)) {
        return KL_E_COSTLY;
    }
    budget->limit = KL_MIN(budget->limit, budget->spent + SORT_TRIAL_COST);
    enum kl_rc rc = run_buffered(t->run, order, NULL, t->in->sink, ev, err);
    if (rc == KL_E_COSTLY) {
        *budget = before;
    }
    return rc;
}

/* Runs the most promising join order. If that exceeds its share of the cost budget, runs the order that is cheapest
 * without an early stop by LIMIT. Returns KL_E_COSTLY if the estimated or actual cost exceeds the statement's
 * budget. */
static enum kl_rc run_orders(struct tables *t, struct kl_eval *ev, struct kl_err *err) {
    const struct kl__steps_read *in = t->in;
    struct kl__run *r = t->run;
    const struct kl_select *sel = in->plan->select;
    struct kl_budget *budget = ev->budget;
    struct kl_query_cost best = {.select = sel}, safe = best;
    uint64_t most = in->must_finish ? UINT64_MAX : randomize_budget(ev, kl__native_budget(r, &t->sizes, in->plan));
    budget->limit = most;
    if (sel->alternative != NULL || (kl__run_thread(r) != KL_THREAD_LOOP && most != UINT64_MAX)) {
        kl_joins_estimate_cost(sel, ev, &best, &safe);
    }
    if (r->analysis != NULL) {
        r->analysis->budget = most;
        r->analysis->expected = best.best_case;
    }
    /* The estimates of a deterministic plan are good enough only to compare join orders. */
    bool is_deterministic = t->joins->is_deterministic;
    if (kl_eval_pick(ev, 8, is_deterministic || best.best_case <= (double)most) == 0 && most != UINT64_MAX) {
        return try_file_sort(t, best.select, ev, err);
    }
    bool may_restart = !(in->plan->uses & KL_USES_SEQUENCE);
    if (kl_trials_first(t->joins, sel, best.select) != NULL) {
        bool exceeded;
        KL_TRY(try_orders(t, best.select, ev, &exceeded, err));
        if (!exceeded) {
            return KL_OK;
        }
        kl_joins_estimate_cost(sel, ev, &best, &safe);
    }
    if (best.select != safe.select && safe.worst_case < (double)most && may_restart) {
        uint64_t trial = budget->spent + randomize_budget(ev, (uint64_t)safe.worst_case + KL_COST_STORED_LOOKUP);
        budget->limit = KL_MIN(most, trial);
        enum kl_rc rc = run_buffered(r, best.select, NULL, in->sink, ev, err);
        /* Hidden rows count toward the limits of the thread, so those must not change the join order. */
        bool may_switch = budget->spent > budget->limit || !is_deterministic;
        if (!may_switch || (rc != KL_E_COSTLY && rc != KL_E_NEEDS_POOL) || budget->limit == UINT64_MAX) {
            return rc;
        }
        kl_err_clear(err);
        budget->limit = most == UINT64_MAX || kl__run_thread(r) == KL_THREAD_LOOP ? most : most + budget->spent;
        best = safe;
    }
    return run_buffered(r, best.select, NULL, in->sink, ev, err);
}

enum kl_rc kl__read_steps(struct kl__run *r, const struct kl__steps_read *in, struct kl_eval *ev, struct kl_err *err) {
    struct kl_joins joins;
    struct tables tables = {
        .opener = {open_step, step_costs, size_step, count_step, 0}, .run = r, .in = in, .joins = &joins};
    struct kl_budget budget = {0};
    enum kl_rc rc = kl_joins_init(&joins, in->plan, &tables.opener, r->ctx.charge, err);
    joins.is_timed = r->analysis != NULL;
    ev->joins = &joins;
    ev->budget = &budget;
    if (rc == KL_OK) {
        rc = run_orders(&tables, ev, err);
    }
    if (rc == KL_E_COSTLY && kl__run_thread(r) != KL_THREAD_LOOP && budget.limit != UINT64_MAX) {
        r->fallback_cost = budget.spent > budget.limit ? budget.spent : KL__IMMEDIATE_FALLBACK;
    }
    for (size_t i = 0; r->analysis != NULL && joins.steps != NULL && i < in->plan->n_steps; i++) {
        r->analysis->steps[i] = joins.steps[i] != NULL ? joins.steps[i]->stats : (struct kl_step_stats){0};
    }
    if (r->analysis != NULL) {
        r->analysis->spent = budget.spent;
    }
    kl_joins_deinit(&joins);
    return rc;
}

enum kl_rc kl__with_steps(struct kl__run *r, const struct kl__steps_read *in, struct kl_eval *ev, kl_query_fn *fn,
    void *ctx, struct kl_err *err) {
    struct kl_joins joins;
    struct tables tables = {
        .opener = {open_step, step_costs, size_step, count_step, 0}, .run = r, .in = in, .joins = &joins};
    struct kl_budget budget = {.limit = UINT64_MAX};
    enum kl_rc rc = kl_joins_init(&joins, in->plan, &tables.opener, r->ctx.charge, err);
    if (rc == KL_OK) {
        ev->joins = &joins;
        ev->budget = &budget;
        rc = fn(ctx, ev, err);
        ev->joins = NULL;
        ev->budget = NULL;
    }
    kl_joins_deinit(&joins);
    return rc;
}
