/* Produces the rows of a join step that reads queries instead of a table: a single query, a materialized WITH item, a
 * set operation, VALUES, a set-returning function, or a recursive query.
 *
 * WITH RECURSIVE runs row by row, as in SQLite. Rows wait in a queue. For each row, the recursive term runs with that
 * row among its outer parameters, and appends its own rows to the queue. */
#include "sql/exec/join_internal.h"
#include "sql/exec/key_table.h"
#include "sql/exec/list_rows.h"

#define LIST_ROW_STEPS 100 /* CPU steps (struct kl_steps) per row, so that a long WITH item checks its deadline */

struct queries {
    struct kl_sink sink;
    struct kl_sink *to;
    const struct kl_step *step;
    struct kl_eval *ev;
    struct kl_val *own; /* the join step's columns within ev->row */
    struct kl_val *outer_params;
    kl_joins__run_fn *run_inner;
    struct kl_materialized queue;
    struct kl_key_table seen; /* maps each distinct row to a count; allocated from the queue's arena */
};

struct kl_step_run *kl_joins__step(struct kl_joins *j, const struct kl_step *step) {
    struct kl_step_run **run = &j->steps[step->number];
    if (*run == NULL && (*run = KL_ARENA_NEW(&j->arena, struct kl_step_run)) != NULL) {
        kl_arena_init(&(*run)->arena, KL_STEP_ARENA_BYTES);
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
        return kl_sql__no_memory(err);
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
    for (size_t i = 0; i < q->step->n_outer_params; i++) {
        KL_TRY(kl_expr_eval(q->step->outer_params[i], q->ev, &q->outer_params[i], err));
    }
    KL_TRY(q->run_inner(query, order, q->step->n_outer_params > 0 ? q->outer_params : NULL, q->ev, sink, err));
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
    if (run == NULL) {
        return kl_sql__no_memory(err);
    }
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

static enum kl_rc find_row(
    struct queries *q, const struct kl_val *vals, uint64_t **ret_count, bool *ret_new, struct kl_err *err) {
    *ret_count = kl_key_table_find_or_add(&q->seen, vals, ret_new);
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

static enum kl_rc run_intersect_or_except(struct queries *q, struct kl_step_run *run, struct kl_err *err) {
    struct kl_query_order order = {0};
    q->sink.row = count_right_row;
    KL_TRY(run_one(q, q->step->more[0], &order, &q->sink, err));
    q->sink.row = match_left_row;
    return run_one(q, q->step->query, &run->query, &q->sink, err);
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
    return !is_new || kl_materialized_add(&q->queue, vals, q->step->n_slots, 0) ? KL_OK
                                                                                : kl_joins__out_of_memory(q->ev, err);
}

/* Runs WITH RECURSIVE: queues the rows of the initial query, then emits each queued row and runs the recursive term for
 * it. */
static enum kl_rc recurse(struct queries *q, struct kl_step_run *run, struct kl_err *err) {
    struct kl_query_order order = {0};
    q->sink.row = enqueue;
    for (size_t i = 0; i < q->step->n_slots; i++) {
        q->own[i] = kl_val_null(KL_T_NULL);
    }
    KL_TRY(run_one(q, q->step->query, &run->query, &q->sink, err));
    for (const struct kl_materialized_row *row = q->queue.first; row != NULL; row = row->next) {
        KL_TRY(q->to->row(q->to, row->vals, err));
        memcpy(q->own, row->vals, q->step->n_slots * sizeof(*q->own));
        enum kl_rc rc = run_one(q, q->step->more[0], &order, &q->sink, err);
        /* If the recursive term fails on a value, fall back to DuckDB, because an outer LIMIT might not need the
         * failing row. DuckDB either stops before that row or raises the same kind of error. */
        if (kl_joins__is_bad_value(rc) && q->ev->budget->limit != UINT64_MAX) {
            kl_err_clear(err);
            q->ev->budget->limit = 0;
            return KL_E_COSTLY;
        }
        KL_TRY(rc);
    }
    return KL_OK;
}

enum kl_rc kl_joins__run_queries(const struct kl_step_queries *in, struct kl_sink *sink, struct kl_err *err) {
    const struct kl_step *step = in->step;
    struct kl_step_run *run = in->run;
    struct kl_eval *ev = in->ev;
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    bool needs_row_table = step->is_recursive || step->operation != KL_SET_UNION;
    struct queries q = {.sink = kl_joins__sink(expand_list),
        .to = sink,
        .step = step,
        .ev = ev,
        .own = in->own,
        .run_inner = in->run_inner,
        .outer_params = kl_arena_alloc(ev->arena, step->n_outer_params * sizeof(*q.outer_params))};
    enum kl_rc rc = q.outer_params != NULL ? KL_OK : kl_sql__no_memory(err);
    if (rc == KL_OK && step->shared != NULL) {
        return read_shared(&q, err);
    }
    if (rc == KL_OK && needs_row_table) {
        kl_materialized_init(&q.queue, ev->joins->arena.charge);
        q.seen =
            (struct kl_key_table){.arena = &q.queue.arena, .n_keys = step->n_slots, .entry_bytes = sizeof(uint64_t)};
        if (step->is_recursive) {
            rc = recurse(&q, run, err);
        } else {
            rc = run_intersect_or_except(&q, run, err);
        }
        kl_materialized_deinit(&q.queue);
    }
    for (size_t i = 0; rc == KL_OK && !needs_row_table && i <= step->n_more; i++) {
        struct kl_query_order order = {0};
        rc = run_one(&q, i == 0 ? step->query : step->more[i - 1], i == 0 ? &run->query : &order,
            step->list != NULL && !in->wants_args ? &q.sink : sink, err);
    }
    kl_arena_rewind(ev->arena, mark);
    return rc;
}
