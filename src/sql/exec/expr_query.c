/* Runs nested queries, and evaluates subqueries in expressions: EXISTS, scalar subqueries, ANY and ALL. See
 * plan/step.h.
 *
 * A correlated subquery runs with the current outer parameters until its result is known. It caches its last result,
 * because consecutive rows often have the same values. An uncorrelated subquery runs once; ANY and ALL then materialize
 * its rows, and IN also builds a hash index over them. */
#include "base/sort.h"
#include "sql/exec/join_internal.h"
#include "sql/exec/trials.h"

#include <stdlib.h>

#define TEST_STEPS 50
#define RUN_STEPS 100     /* CPU steps (struct kl_steps) charged for starting one run of a subquery */
#define REPLAN_FACTOR 4   /* the join order is chosen again if a run costs this many times the estimate */
#define PLANNING_COST 200 /* approximate cost of choosing a join order */

/* ---- running nested queries ---- */

/* A sink that buffers the rows of a speculative run.
 *
 * The join order is chosen for the values of the first run, and again after a run that cost far more than expected. An
 * order that relies on LIMIT ending it early runs speculatively, just as a top-level query does. Its budget
 * is the cost of the safe order, which is the one with the lowest worst-case cost. If it exceeds that budget, the safe
 * order is used from then on. */

struct buffering_sink {
    struct kl_sink sink;
    struct kl_eval *ev;
    size_t width;
    struct kl_materialized rows;
};

static enum kl_rc buffer_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct buffering_sink *w = KL_CONTAINER_OF(sink, struct buffering_sink, sink);
    return kl_materialized_add(&w->rows, vals, w->width, 0) ? KL_OK : kl_joins__out_of_memory(w->ev, err);
}

/* Runs a join order speculatively, and forwards its rows only if it finishes within max_cost. Sets *ret_exceeded if it
 * did not, but the statement still has budget left; the sink has then received nothing. */
static enum kl_rc run_speculatively(const struct kl_select *order, uint64_t max_cost, struct kl_eval *ev,
    struct kl_sink *sink, bool *ret_exceeded, struct kl_err *err) {
    struct buffering_sink w = {.sink = kl_joins__sink(buffer_row), .ev = ev, .width = order->n_output};
    struct kl_budget *budget = ev->budget;
    uint64_t statement_limit = budget->limit, run_limit = KL_MIN(statement_limit, budget->spent + max_cost);
    budget->limit = run_limit;
    kl_materialized_init(&w.rows, ev->joins->arena.charge);
    enum kl_rc rc = kl_joins__run_steps(order, ev->outer_params != NULL, ev, &w.sink, NULL, err);
    /* A scan can also stop at the limits of its thread. Hidden rows count toward those, so they must not change the
     * join order. */
    bool may_switch = budget->spent > budget->limit || !ev->joins->is_deterministic;
    budget->limit = statement_limit;
    *ret_exceeded = may_switch && (rc == KL_E_COSTLY || rc == KL_E_NEEDS_POOL) && budget->spent <= statement_limit;
    for (const struct kl_materialized_row *row = w.rows.first; rc == KL_OK && row != NULL; row = row->next) {
        rc = sink->row(sink, row->vals, err);
    }
    kl_materialized_deinit(&w.rows);
    return rc;
}

static void choose_order(const struct kl_select *query, struct kl_eval *ev, struct kl_query_order *ret) {
    struct kl_query_cost best, safe;
    kl_joins_estimate_cost(query, ev, &best, &safe);
    bool is_speculative =
        best.select != safe.select && query->limit != NULL && !(ev->joins->plan->uses & KL_USES_SEQUENCE);
    uint64_t safe_cost = (uint64_t)safe.worst_case + KL_COST_STORED_LOOKUP;
    *ret = (struct kl_query_order){.select = best.select,
        .safe = is_speculative ? safe.select : NULL,
        .safe_cost = kl_eval_pick(ev, 2, 1) == 1 ? safe_cost : (uint64_t)1 << kl_eval_pick(ev, 10, 0),
        .expected_cost = (uint64_t)best.worst_case};
}

/* Runs a nested query in its chosen join order, and falls back to the order with the lowest worst-case cost if the run
 * costs more than that order would. Discards the choice if the run costs far more than expected. */
static enum kl_rc run_chosen(
    struct kl_query_order *order, struct kl_eval *ev, struct kl_sink *sink, struct kl_err *err) {
    if (order->safe != NULL) {
        bool exceeded;
        enum kl_rc rc = run_speculatively(order->select, order->safe_cost, ev, sink, &exceeded, err);
        if (!exceeded) {
            return rc;
        }
        kl_err_clear(err);
        *order = (struct kl_query_order){.select = order->safe, .expected_cost = order->safe_cost};
    }
    uint64_t before = ev->budget->spent;
    enum kl_rc rc = kl_joins__run_steps(order->select, ev->outer_params != NULL, ev, sink, NULL, err);
    if (ev->budget->spent - before > REPLAN_FACTOR * order->expected_cost + PLANNING_COST) {
        order->select = NULL;
    }
    return rc;
}

/* Runs the trials of a nested query, starting with `trial`, and makes the order that finishes the chosen one. Runs the
 * guessed order if none finishes. */
static enum kl_rc run_trials(
    const struct kl_nested_run *run, const struct kl_select *trial, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_select *guessed = run->order->select;
    for (; trial != NULL; trial = kl_trials_next(run->query, guessed, trial)) {
        uint64_t cost =
            kl_eval_pick(ev, 2, 1) == 1 ? kl_trials_budget(guessed) : (uint64_t)1 << kl_eval_pick(ev, 10, 0);
        bool exceeded;
        enum kl_rc rc = run_speculatively(trial, cost, ev, run->sink, &exceeded, err);
        if (!exceeded) {
            *run->order =
                trial == guessed ? *run->order : (struct kl_query_order){.select = trial, .expected_cost = cost};
            return rc;
        }
        kl_err_clear(err);
    }
    return run_chosen(run->order, ev, run->sink, err);
}

enum kl_rc kl_joins__run_nested(const struct kl_nested_run *run, struct kl_eval *ev, struct kl_err *err) {
    if (run->query->alternative == NULL) {
        return kl_joins__run_steps(run->query, run->n_outer_params > 0, ev, run->sink, NULL, err);
    }
    struct kl_query_order *order = run->order;
    const struct kl_select *trial = NULL;
    const uint64_t until_trials = order->until_trials; /* survives a new choice of the order */
    if (order->select == NULL) {
        choose_order(run->query, ev, order);
        /* A maintained result would depend on all rows that the abandoned trials have read. */
        bool may_try = until_trials == 0 && ev->joins->hook == NULL;
        trial = may_try ? kl_trials_first(ev->joins, run->query, order->select) : NULL;
    }
    uint64_t before = ev->budget->spent;
    enum kl_rc rc = trial != NULL ? run_trials(run, trial, ev, err) : run_chosen(order, ev, run->sink, err);

    /* Another order may be best for other outer values, so the trials repeat, but only for a fraction of the cost. */
    uint64_t cost = ev->budget->spent - before;
    if (trial != NULL && (rc == KL_OK || rc == KL_E_END)) {
        order->until_trials = REPLAN_FACTOR * KL_MAX(cost, kl_trials_budget(trial));
    } else if (until_trials > cost) {
        order->until_trials = until_trials - cost;
    } else if (trial != NULL || until_trials > 0) {
        *order = (struct kl_query_order){0};
    }
    return rc;
}

enum kl_rc kl_joins__run_inner(const struct kl_nested_run *run, const struct kl_eval *ev, struct kl_err *err) {
    struct kl_eval inner = *ev;
    inner.row = inner.results = NULL;
    inner.outer_params = run->n_outer_params > 0 ? run->outer_params : NULL;
    inner.sets = &ev->joins->sets;
    KL_TRY(kl_eval_spend(&inner, KL_COST_ROW));
    KL_TRY(kl_eval_charge(&inner, RUN_STEPS, err));
    struct kl_nested_hook *hook = ev->joins->hook;
    enum kl_rc rc = hook != NULL ? hook->run(hook, run, &inner, err) : kl_joins__run_nested(run, &inner, err);
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- subqueries in expressions ---- */

/* The state of one evaluation of a subquery node. */
struct evaluation {
    struct kl_sink sink;
    const struct kl_expr_query *query;
    struct kl_query_run_state *state;
    struct kl_eval *ev;
    struct kl_val *pair; /* for ANY and ALL: the left values, followed by space for one row of the subquery */
    struct kl_val result;
    uint64_t n_rows;
};

static struct kl_query_run_state *state_of(const struct kl_expr *e, struct kl_joins *j) {
    struct kl_query_run_state **s = &j->query_states[e->query->number];
    if (*s == NULL && (*s = kl_arena_calloc(&j->arena, 1, sizeof(**s) + e->n_args * sizeof((*s)->args[0]))) != NULL) {
        kl_materialized_init(&(*s)->materialized, j->arena.charge);
    }
    return *s;
}

static bool compares(const struct kl_expr_query *q) { return q->kind == KL_QUERY_ANY || q->kind == KL_QUERY_ALL; }

/* ---- row-by-row evaluation (KL_E_END means that the result is known) ---- */

/* Compares the left values with one row of the subquery. ANY is true if any comparison is true, and ALL is false if any
 * is false. Otherwise, both are NULL if any comparison is NULL. */
static enum kl_rc compare_row(struct evaluation *a, const struct kl_val *vals, struct kl_err *err) {
    const struct kl_val *outer = a->ev->row;
    struct kl_arena_mark mark = kl_arena_mark(a->ev->arena);
    struct kl_val holds;
    KL_TRY(kl_eval_spend(a->ev, KL_COST_ROW));
    KL_TRY(kl_eval_charge(a->ev, TEST_STEPS, err));
    memcpy(a->pair + a->query->n_left, vals, a->query->n_left * sizeof(*vals));
    a->ev->row = a->pair;
    enum kl_rc rc = kl_expr_eval(a->query->test, a->ev, &holds, err);
    a->ev->row = outer;
    KL_TRY(rc);
    kl_arena_rewind(a->ev->arena, mark);
    bool decides = !holds.null && holds.b == (a->query->kind == KL_QUERY_ANY);
    if (holds.null || decides) {
        a->result = holds;
    }
    return decides ? KL_E_END : KL_OK;
}

/* Consumes one row of a subquery. Returns KL_E_END as soon as the result is known. */
static enum kl_rc process_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct evaluation *a = KL_CONTAINER_OF(sink, struct evaluation, sink);
    if (compares(a->query)) {
        return compare_row(a, vals, err);
    }
    if (a->query->kind == KL_QUERY_EXISTS) {
        a->result = kl_val_bool(true);
        return KL_E_END;
    }
    if (a->n_rows++ > 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_CARDINALITY_VIOLATION,
            "more than one row returned by a subquery used as an expression");
    }
    return vals->null || kl_val_dup(&a->state->materialized.arena, vals, &a->result)
               ? KL_OK
               : kl_joins__out_of_memory(a->ev, err);
}

/* ---- ANY and ALL over materialized rows ---- */

/* Hashes n values. Returns false if any of them is NULL. */
static bool hash_row(const struct kl_val *vals, size_t n, uint64_t *ret) {
    *ret = 0;
    for (size_t i = 0; i < n; i++) {
        if (vals[i].null) {
            return false;
        }
        *ret = kl_materialized_hash(*ret, &vals[i]);
    }
    return true;
}

/* Materializes one row of the subquery. All rows that contain a NULL get the hash 0. */
static enum kl_rc materialize_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct evaluation *a = KL_CONTAINER_OF(sink, struct evaluation, sink);
    uint64_t hash = 0;
    if (a->query->is_set && !hash_row(vals, a->query->n_left, &hash)) {
        if (a->state->has_null && a->query->n_left == 1) {
            return KL_OK;
        }
        a->state->has_null = true;
        hash = 0;
    }
    KL_TRY(kl_eval_spend(a->ev, KL_COST_ROW));
    return kl_materialized_add(&a->state->materialized, vals, a->query->n_left, hash)
               ? KL_OK
               : kl_joins__out_of_memory(a->ev, err);
}

static enum kl_rc materialize_rows(struct evaluation *a, struct kl_err *err) {
    struct kl_query_run_state *s = a->state;
    if (s->is_cached) {
        return KL_OK;
    }
    struct kl_arena_mark mark = kl_arena_mark(a->ev->arena);
    a->sink = kl_joins__sink(materialize_row);
    kl_materialized_clear(&s->materialized);
    s->has_null = false;
    KL_TRY(kl_joins__run_inner(&(struct kl_nested_run){a->query->select, &s->order, NULL, 0, &a->sink}, a->ev, err));
    kl_arena_rewind(a->ev->arena, mark);
    s->is_cached = kl_materialized_build_index(&s->materialized);
    return s->is_cached ? KL_OK : kl_joins__out_of_memory(a->ev, err);
}

static enum kl_rc compare_hashed(struct evaluation *a, uint64_t hash, struct kl_err *err) {
    for (const struct kl_materialized_row *row = kl_materialized_find(&a->state->materialized, hash); row != NULL;
         row = row->next) {
        if (row->hash == hash) {
            KL_TRY(compare_row(a, row->vals, err));
        } else {
            KL_TRY(kl_eval_charge(a->ev, 1, err));
        }
    }
    return KL_OK;
}

/* Evaluates ANY or ALL against the materialized rows, using the hash index if possible. Returns KL_E_END if a row
 * decided the result. */
static enum kl_rc compare_materialized(struct evaluation *a, struct kl_err *err) {
    const struct kl_materialized *k = &a->state->materialized;
    uint64_t hash = 0;
    if (!a->query->is_set || hash_row(a->pair, a->query->n_left, &hash)) {
        KL_TRY(compare_hashed(a, hash, err));
        return a->state->has_null ? compare_hashed(a, 0, err) : KL_OK;
    }
    /* If a left value is NULL, no row can be equal, but a comparison may still yield NULL. */
    if (a->query->n_left == 1) {
        a->result = k->n > 0 ? kl_val_null(KL_T_BOOLEAN) : a->result;
        return KL_OK;
    }
    for (size_t i = 0; i < k->n_buckets && !a->result.null; i++) {
        for (const struct kl_materialized_row *row = k->buckets[i]; row != NULL; row = row->next) {
            KL_TRY(compare_row(a, row->vals, err));
        }
    }
    return KL_OK;
}

static int compare_values(const void *a, const void *b, void *ctx) { return kl_val_cmp(a, b); }

enum kl_rc kl_query_keys(const struct kl_expr *e, struct kl_eval *ev, struct kl_type type, struct kl_arena *arena,
    struct kl_range_values *ret, struct kl_err *err) {
    struct evaluation a = {.query = e->query, .state = state_of(e, ev->joins), .ev = ev};
    KL_ASSERT(a.query->is_set && a.query->n_left == 1);
    KL_TRY_ALLOC(a.state != NULL, err);
    KL_TRY(materialize_rows(&a, err));
    const struct kl_materialized *k = &a.state->materialized;
    struct kl_val *keys = KL_ARENA_ARRAY(arena, struct kl_val, k->n + 1);
    size_t n = 0;
    if (keys == NULL) {
        return kl_joins__out_of_memory(ev, err);
    }
    KL_TRY(kl_eval_spend(ev, k->n * KL_COST_ROW));
    for (size_t i = 0; i < k->n_buckets; i++) {
        for (const struct kl_materialized_row *row = k->buckets[i]; row != NULL; row = row->next) {
            /* Skip a value that cannot be cast, because it equals no value of the target type. */
            n += !row->vals->null && kl_val_cast(row->vals, type, KL_CAST_EXPLICIT, arena, &keys[n], NULL) == KL_OK;
        }
    }
    KL_TRY(kl_sort((struct kl_sort){keys, n, sizeof(*keys), compare_values, NULL}, ev->steps, err));
    ret->in = keys;
    ret->n_in = 0;
    for (size_t i = 0; i < n; i++) {
        if (i == 0 || kl_val_cmp(&keys[ret->n_in - 1], &keys[i]) != 0) {
            keys[ret->n_in++] = keys[i];
        }
    }
    ret->none = ret->n_in == 0;
    return KL_OK;
}

/* ---- evaluating the subquery node ---- */

static bool has_cached_result(const struct kl_expr *e, const struct kl_query_run_state *s, const struct kl_val *args) {
    bool same = s->is_cached && (e->n_args == 0 || !(e->flags & KL_EXPR_VOLATILE));
    for (size_t i = 0; same && i < e->n_args; i++) {
        same = kl_val_same(&s->args[i], &args[i]);
    }
    return same;
}

/* Runs a subquery, and caches its result together with the values that it read from the outer query. */
static enum kl_rc run_and_cache(
    const struct kl_expr *e, struct evaluation *a, const struct kl_val *args, struct kl_err *err) {
    struct kl_query_run_state *s = a->state;
    s->is_cached = false;
    kl_materialized_clear(&s->materialized);
    for (size_t i = 0; i < e->n_args; i++) {
        KL_TRY_ALLOC(kl_val_dup(&s->materialized.arena, &args[i], &s->args[i]), err);
    }
    a->sink = kl_joins__sink(process_row);
    const struct kl_nested_run run = {a->query->select, &s->order, args, a->query->n_outer_params, &a->sink};
    KL_TRY(kl_joins__run_inner(&run, a->ev, err));
    s->epoch = a->ev->joins->epoch;
    s->result = a->result;
    s->is_cached = true;
    return KL_OK;
}

enum kl_rc kl_query_eval(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_expr_query *q = e->query;
    if (ev->joins == NULL) {
        return kl_fail(err, KL_E_INTERNAL, "cannot evaluate a subquery without the execution state of its statement");
    }
    struct evaluation a = {.query = q, .state = state_of(e, ev->joins), .ev = ev};
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    struct kl_val *args = kl_arena_alloc(ev->arena, (e->n_args + q->n_left) * sizeof(*args));
    KL_TRY_ALLOC(a.state != NULL && args != NULL, err);
    for (size_t i = 0; i < e->n_args; i++) {
        KL_TRY(kl_expr_eval(e->args[i], ev, &args[i], err));
    }
    a.pair = args + q->n_outer_params;
    a.result = q->kind == KL_QUERY_VALUE ? kl_val_null(e->type.id) : kl_val_bool(q->kind == KL_QUERY_ALL);
    if (compares(q) && q->n_outer_params == 0) {
        KL_TRY(materialize_rows(&a, err));
        enum kl_rc rc = compare_materialized(&a, err);
        if (rc != KL_OK && rc != KL_E_END) {
            return rc;
        }
    } else {
        bool is_expired = q->n_outer_params > 0 && a.state->epoch != ev->joins->epoch;
        if (is_expired || !has_cached_result(e, a.state, args)) {
            KL_TRY(run_and_cache(e, &a, args, err));
        }
        a.result = a.state->result;
    }
    kl_arena_rewind(ev->arena, mark);
    *ret = a.result;
    /* Copy a correlated result, because the next run frees its bytes, possibly while they are still in use. */
    bool is_stable = q->n_outer_params == 0 || kl_val_borrowed(ret) == 0;
    return is_stable || kl_val_dup(ev->arena, &a.result, ret) ? KL_OK : kl_fail_memory(err);
}
