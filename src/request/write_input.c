/* Prepares an INSERT, UPDATE or DELETE, and computes its input rows in the query pool. */
#include "base/arena_release.h"
#include "request/groups/cross_shard.h"
#include "request/run.h"
#include "sql/exec/routine.h"
#include "sql/expr/node.h"
#include "sql/expr/seq.h"
#include "sql/plan/step.h"
#include "storage/writer/pool.h"

/* The input of an INSERT is freed in steps of this many rows, if it has more than RELEASED_BYTES. */
#define RELEASED_ROWS 2048
#define RELEASED_BYTES ((size_t)1 << 20)

void kl__write_init(struct kl__run *r, const struct kl_bound *b, struct kl__write *x) {
    *x = (struct kl__write){.ctx = &r->ctx, .bound = b, .with_subqueries = kl__write_with_subqueries};
}

enum kl_rc kl__check_stored_seqs(const struct kl__rows *rows, size_t first_col, struct kl_err *err) {
    for (size_t i = first_col; i < rows->n_cols; i++) {
        struct kl__rows_pos pos = {0};
        const struct kl_val *vals;
        bool is_seq = kl_type_is_seq(rows->cols[i].type);
        while (is_seq && (vals = kl__rows_next(rows, &pos)) != NULL) {
            if (!vals[i].null) {
                KL_TRY(kl_check_committed_seq(vals[i].i, err));
            }
        }
    }
    return KL_OK;
}

static bool is_volatile(const struct kl_select *query) {
    for (size_t i = 0; i < query->n_output; i++) {
        if (query->output[i]->flags & KL_EXPR_VOLATILE) {
            return true;
        }
    }
    return query->filter != NULL && query->filter->flags & KL_EXPR_VOLATILE;
}

/* Returns true if a derived table may call a volatile function for all its rows before the first one is written. */
static bool has_volatile_step(const struct kl_plan *p) {
    for (size_t i = 0; i < p->n_steps; i++) {
        const struct kl_step *step = p->steps[i];
        for (size_t k = 0; step != NULL && step->query != NULL && k <= step->n_more; k++) {
            if (is_volatile(k == 0 ? step->query : step->more[k - 1])) {
                return true;
            }
        }
    }
    return false;
}

/* Implements kl__write.stream_input. */
static enum kl_rc stream_query(struct kl__write *x, struct kl_sink *to, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(x->ctx, struct kl__run, ctx);
    struct kl_bound q;
    KL_TRY(kl_sql_query_values(x->bound, x->bound->plan->write->query, &r->writer->scratch, &q, err));

    struct kl__worker worker = {.engine = r->engine}; /* an outer query may be using the thread's scratch arena */
    struct kl_policy_state *write_policies = r->policy_state; /* the query sets up and ends a state of its own */
    r->policy_state = NULL;
    r->ctx.routines->n_streams++;
    enum kl_rc rc = kl__read(r, &q, to, &worker, err);
    r->ctx.routines->n_streams--;
    r->policy_state = write_policies;
    worker.scratch.charge = r->ctx.charge; /* the chunk that kl__worker_end has kept is still charged */
    kl_arena_deinit(&worker.scratch);
    return rc;
}

/* Implements kl__write.stream_input for collected rows, and frees them as they are written. */
static enum kl_rc consume_rows(struct kl__write *x, struct kl_sink *to, struct kl_err *err) {
    struct kl__rows *rows = x->input_rows;
    struct kl__rows_pos pos = {0};
    const struct kl_val *vals;
    enum kl_rc rc = to->begin(to, rows->cols, rows->n_cols, err);
    for (size_t i = 1; rc == KL_OK && (vals = kl__rows_next(rows, &pos)) != NULL; i++) {
        if (i % RELEASED_ROWS == 0) {
            kl_arena_release_before(&rows->arena, pos.chunk);
        }
        rc = to->row(to, vals, err);
    }
    kl__rows_clear(rows);
    return rc;
}

/* Collects the rows of a query, and lets the host of its functions know that they have not been written yet. */
static enum kl_rc collect_query(
    struct kl__run *r, struct kl__write *x, const struct kl_bound *q, struct kl__worker *w, struct kl_err *err) {
    struct kl_routine_host *host = r->ctx.routines;
    if (host == NULL || !(q->plan->uses & KL_USES_STATEMENTS)) {
        return kl__read(r, q, &x->input_rows->sink, w, err);
    }
    const struct kl__write *outer = host->delayed_write;
    host->delayed_write = x;
    enum kl_rc rc = kl__read(r, q, &x->input_rows->sink, w, err);
    host->delayed_write = outer;
    return rc;
}

enum kl_rc kl__write_query(
    struct kl__run *r, struct kl__write *x, struct kl__worker *w, struct kl_arena *arena, struct kl_err *err) {
    struct kl_bound q;
    KL_TRY(kl__footprint_add_plan(r, x->bound->plan, err));
    if (x->input_rows == NULL) {
        x->input_rows = kl__rows_new(r->ctx.charge);
    }
    kl__rows_clear(x->input_rows);
    x->stream_input = NULL;

    const struct kl_plan *p = x->bound->plan;
    if (p->kind == KL_PLAN_INSERT && p->write->query->uses & KL_USES_STATEMENTS && r->ctx.routines != NULL &&
        !has_volatile_step(p->write->query) && !kl_write_has_subqueries(p)) {
        x->stream_input = stream_query;
        return KL_OK;
    }

    KL_TRY(kl_sql_query_values(x->bound, x->bound->plan->write->query, arena, &q, err));
    KL_TRY(collect_query(r, x, &q, w, err));

    /* A write that is repeated runs its query again, unless its table is a STREAM table. */
    const bool is_long = x->input_rows->arena.used > RELEASED_BYTES;
    if (is_long && p->kind == KL_PLAN_INSERT && p->table->type != KL_TABLE_STREAM && x->rejected_rows == NULL) {
        x->stream_input = consume_rows;
    }

    /* For UPDATE and DELETE, the first column only identifies the row. */
    return kl__check_stored_seqs(x->input_rows, p->kind == KL_PLAN_INSERT ? 0 : 1, err);
}
