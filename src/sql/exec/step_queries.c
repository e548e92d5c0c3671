/* Produces the rows of a join step that reads queries instead of a table: a single query, a materialized WITH item, a
 * set operation, VALUES, a set-returning function, or a recursive query.
 *
 * WITH RECURSIVE runs row by row, as in SQLite. Rows wait in a queue. For each row, the recursive term runs with that
 * row among its outer parameters, and appends its own rows to the queue. It runs only once the queue has no unread
 * rows, so an outer LIMIT ends an infinite recursion. A term that combines rows runs once for each level. */
#include "sql/exec/join_internal.h"
#include "sql/exec/key_table.h"
#include "sql/exec/list_rows.h"
#include "sql/expr/key.h"

#define LIST_ROW_STEPS 100 /* CPU steps (struct kl_steps) per row, so that a long WITH item checks its deadline */

struct queries {
    struct kl_sink sink;
    struct kl_sink *to;
    const struct kl_step *step;
    struct kl_eval *ev;
    kl_joins__run_fn *run_inner;
    struct kl_key_table *seen; /* maps each distinct row to a count */
};

struct kl_step_run *kl_joins__step(struct kl_joins *j, const struct kl_step *step) {
    struct kl_step_run **run = &j->steps[step->number];
    if (*run == NULL && (*run = KL_ARENA_NEW(&j->arena, struct kl_step_run)) != NULL) {
        kl_arena_init(&(*run)->arena, kl_charge_limit(j->arena.charge));
        (*run)->arena.charge = j->arena.charge;
        kl_materialized_init(&(*run)->materialized, j->arena.charge);
        if (step->table != NULL) {
            j->opener->costs(j->opener, step, &(*run)->costs);
            (*run)->stats.in_memory = (*run)->costs.in_memory;
        }
    }
    return *run;
}

enum kl_rc kl_joins__out_of_memory(const struct kl_eval *ev, struct kl_err *err) {
    if (ev->budget->limit == UINT64_MAX) {
        return kl_fail_memory(err);
    }
    ev->budget->limit = 0;
    return KL_E_COSTLY;
}

static enum kl_rc ignore_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static void ignore_end(struct kl_sink *s, uint64_t rows) {}

struct kl_sink kl_joins__sink(enum kl_rc (*row)(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err)) {
    return (struct kl_sink){.begin = ignore_begin, .row = row, .end = ignore_end};
}

static enum kl_rc run_one(struct queries *q, const struct kl_select *query, struct kl_query_order *order,
    struct kl_sink *sink, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(q->ev->arena);
    struct kl_val *outer_params = kl_arena_alloc(q->ev->arena, q->step->n_outer_params * sizeof(*outer_params));
    KL_TRY_ALLOC(outer_params != NULL, err);
    for (size_t i = 0; i < q->step->n_outer_params; i++) {
        KL_TRY(kl_expr_eval(q->step->outer_params[i], q->ev, &outer_params[i], err));
    }
    KL_TRY(
        q->run_inner(&(struct kl_nested_run){query, order, outer_params, q->step->n_outer_params, sink}, q->ev, err));
    kl_arena_rewind(q->ev->arena, mark);
    return KL_OK;
}

/* ---- WITH items that several steps reference ---- */

static enum kl_rc materialize_shared_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    const struct queries *q = KL_CONTAINER_OF(sink, struct queries, sink);
    struct kl_materialized *rows = &q->ev->joins->steps[q->step->shared->number]->materialized;
    return kl_materialized_add(rows, vals, q->step->query->n_output, 0) ? KL_OK : kl_joins__out_of_memory(q->ev, err);
}

/* Sends the rows of a WITH item that is shared by all of its references to the sink, running and materializing its
 * query on first use. */
static enum kl_rc read_shared(struct queries *q, struct kl_err *err) {
    struct kl_step_run *run = kl_joins__step(q->ev->joins, q->step->shared);
    KL_TRY_ALLOC(run != NULL, err);
    if (!run->stats.is_materialized) {
        kl_materialized_clear(&run->materialized); /* an abandoned join order may have left partial rows */
        q->sink.row = materialize_shared_row;
        KL_TRY(run_one(q, q->step->query, &run->query, &q->sink, err));
        run->stats.is_materialized = true;
    }
    for (const struct kl_materialized_row *row = run->materialized.first; row != NULL; row = row->next) {
        KL_TRY(kl_eval_spend(q->ev, KL_COST_ROW));
        KL_TRY(kl_eval_charge(q->ev, LIST_ROW_STEPS, err));
        KL_TRY(q->to->row(q->to, row->vals, err));
    }
    return KL_OK;
}

/* ---- lists ---- */

/* Expands the cells of VALUES, or the arguments of set-returning functions, into numbered rows. */
static enum kl_rc expand_list(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    const struct queries *q = KL_CONTAINER_OF(sink, struct queries, sink);
    struct kl_list_rows *rows;
    const struct kl_val *row;
    enum kl_rc rc;
    KL_TRY(kl_list_rows_new(q->step, vals, q->ev->arena, &rows, err));
    while ((rc = kl_list_rows_next(rows, q->ev, &row, err)) == KL_OK) {
        KL_TRY(q->to->row(q->to, row, err));
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- INTERSECT and EXCEPT ---- */

/* Finds or adds a row in q->seen.  */
static enum kl_rc find_row(
    struct queries *q, const struct kl_val *vals, uint64_t **ret_count, bool *ret_new, struct kl_err *err) {
    struct kl_arena *arena = q->ev->arena;
    struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_val *keys = kl_arena_alloc(arena, q->seen->n_keys * sizeof(*keys));
    KL_TRY_ALLOC(keys != NULL, err);
    for (size_t i = 0; i < q->seen->n_keys; i++) {
        keys[i] = vals[i];
        KL_TRY(kl_eval_key(q->ev, q->step->query->output[i]->type, KL_KEY_EQUALITY, &keys[i], err));
    }
    *ret_count = kl_key_table_find_or_add(q->seen, keys, ret_new);
    kl_arena_rewind(arena, mark);
    return *ret_count != NULL ? kl_eval_spend(q->ev, KL_COST_ROW) : kl_joins__out_of_memory(q->ev, err);
}

static enum kl_rc count_right_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    uint64_t *count;
    bool is_new;
    KL_TRY(find_row(KL_CONTAINER_OF(sink, struct queries, sink), vals, &count, &is_new, err));
    ++*count;
    return KL_OK;
}

/* Emits a row of the left side if INTERSECT or EXCEPT retains it. With ALL, each right row matches one left row;
 * otherwise it matches all equal rows. */
static enum kl_rc match_left_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct queries *q = KL_CONTAINER_OF(sink, struct queries, sink);
    uint64_t *count;
    bool is_new;
    KL_TRY(find_row(q, vals, &count, &is_new, err));
    bool has_partner = *count > 0, is_distinct = q->step->is_distinct;
    bool passes = has_partner;
    if (q->step->operation != KL_SET_INTERSECT) {
        passes = is_distinct ? is_new : !has_partner;
    }
    *count = is_distinct ? 0 : *count - has_partner;
    return passes ? q->to->row(q->to, vals, err) : KL_OK;
}

/* Returns the state for a later operand of a set operation, which lasts for one run. A correlated operand gets no
 * trials, because it would repeat them for every outer row. */
static struct kl_query_order operand_order(const struct kl_step *step) {
    return (struct kl_query_order){.until_trials = step->n_outer_params > 0 ? UINT64_MAX : 0};
}

/* Counts the rows of the right query, and then matches the rows of the left query against them. */
static enum kl_rc run_intersect_or_except(struct queries *q, struct kl_step_run *run, struct kl_err *err) {
    struct kl_query_order order = operand_order(q->step);
    struct kl_materialized memory;
    struct kl_key_table seen = {.arena = &memory.arena, .n_keys = q->step->n_slots, .entry_bytes = sizeof(uint64_t)};
    struct queries counting = *q;
    kl_materialized_init(&memory, q->ev->joins->arena.charge);
    counting.seen = &seen;
    counting.sink.row = count_right_row;
    enum kl_rc rc = run_one(q, q->step->more[0], &order, &counting.sink, err);
    counting.sink.row = match_left_row;
    if (rc == KL_OK) {
        rc = run_one(q, q->step->query, &run->query, &counting.sink, err);
    }
    kl_materialized_deinit(&memory);
    return rc;
}

/* ---- recursive queries ---- */

static enum kl_rc enqueue(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct queries *q = KL_CONTAINER_OF(sink, struct queries, sink);
    uint64_t *count;
    bool is_new = true;
    if (q->step->is_distinct) {
        KL_TRY(find_row(q, vals, &count, &is_new, err));
    } else {
        KL_TRY(kl_eval_spend(q->ev, KL_COST_ROW));
    }
    struct kl_materialized *rows = &q->ev->joins->steps[q->step->number]->recursion->rows;
    return !is_new || kl_materialized_add(rows, vals, q->step->n_slots, 0) ? KL_OK
                                                                           : kl_joins__out_of_memory(q->ev, err);
}

/* Runs the initial query or the recursive term, and queues its rows. */
static enum kl_rc run_term(
    const struct kl_step_queries *in, const struct kl_select *term, struct kl_query_order *order, struct kl_err *err) {
    struct kl_recursion *r = in->run->recursion;
    struct queries q = {
        .sink = kl_joins__sink(enqueue), .step = in->step, .ev = in->ev, .run_inner = in->run_inner, .seen = &r->seen};
    enum kl_rc rc = run_one(&q, term, order, &q.sink, err);
    r->is_valid = rc == KL_OK;
    return rc;
}

enum kl_rc kl_joins__start_recursion(const struct kl_step_queries *in, struct kl_err *err) {
    struct kl_recursion *r = in->run->recursion;
    if (r == NULL) {
        r = in->run->recursion = KL_ARENA_NEW(&in->ev->joins->arena, struct kl_recursion);
        KL_TRY_ALLOC(r != NULL, err);
        kl_materialized_init(&r->rows, in->ev->joins->arena.charge);
    }
    r->returned = NULL;
    if (r->is_valid && kl_step_runs_once(in->step)) {
        return KL_OK;
    }
    kl_materialized_clear(&r->rows);
    r->expanded = NULL;
    r->seen =
        (struct kl_key_table){.arena = &r->rows.arena, .n_keys = in->step->n_slots, .entry_bytes = sizeof(uint64_t)};
    for (size_t i = 0; i < in->step->n_slots; i++) {
        in->own[i] = kl_val_null(KL_T_NULL);
    }
    return run_term(in, in->step->query, &in->run->query, err);
}

enum kl_rc kl_joins__next_recursive(const struct kl_step_queries *in, struct kl_err *err) {
    struct kl_recursion *r = in->run->recursion;
    size_t bytes = in->step->n_slots * sizeof(*in->own);
    while (r->returned == r->rows.last) {
        if (r->expanded == r->rows.last) {
            return KL_E_END;
        }
        r->level = r->expanded != NULL ? r->expanded->next : r->rows.first;
        r->expanded = in->step->by_levels ? r->rows.last : r->level;
        memcpy(in->own, r->level->vals, bytes);
        if (in->step->by_levels) {
            in->own[0] = kl_val_i64(++r->n_levels * KL_PLAN_STEPS_MAX + in->step->number);
        }
        KL_TRY(run_term(in, in->step->more[0], &r->order, err));
    }
    r->returned = r->returned != NULL ? r->returned->next : r->rows.first;
    memcpy(in->own, r->returned->vals, bytes);
    return KL_OK;
}

/* Sends all rows of a recursive step to the sink, and frees them. */
static enum kl_rc recurse(const struct kl_step_queries *in, struct kl_sink *sink, struct kl_err *err) {
    enum kl_rc rc;
    KL_TRY(kl_joins__start_recursion(in, err));
    while ((rc = kl_joins__next_recursive(in, err)) == KL_OK) {
        KL_TRY(sink->row(sink, in->own, err));
    }
    kl_materialized_clear(&in->run->recursion->rows);
    in->run->recursion->is_valid = false;
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl_joins__run_queries(const struct kl_step_queries *in, struct kl_sink *sink, struct kl_err *err) {
    const struct kl_step *step = in->step;
    struct queries q = {
        .sink = kl_joins__sink(expand_list), .to = sink, .step = step, .ev = in->ev, .run_inner = in->run_inner};
    if (step->shared != NULL) {
        return read_shared(&q, err);
    }
    if (step->is_recursive) {
        return recurse(in, sink, err);
    }
    if (step->operation != KL_SET_UNION) {
        return run_intersect_or_except(&q, in->run, err);
    }
    for (size_t i = 0; i <= step->n_more; i++) {
        struct kl_query_order order = operand_order(step);
        KL_TRY(run_one(&q, i == 0 ? step->query : step->more[i - 1], i == 0 ? &in->run->query : &order,
            step->list != NULL && !in->wants_args ? &q.sink : sink, err));
    }
    return KL_OK;
}
