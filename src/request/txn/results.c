/* Buffers a transaction's results until it has committed. A transaction may have to run again, and results that were
 * sent to the client cannot be retracted. */
#include "request/txn/results.h"
#include "base/steps_scope.h"
#include "request/attempt.h"
#include "request/run.h"
#include "sql/expr/seq.h"
#include "txn/txn.h"
#include "types/cost.h"

#define AFTER_COMMIT_NS ((int64_t)1000000000) /* minimum time for encoding the results of a commit */

struct kl__buffered_result {
    struct kl__buffered_result *next;
    size_t statement;
    struct kl_slice as_user;
    struct kl__rows *rows;          /* the result's rows, or NULL if the result is a message or direct */
    const struct kl_sink_col *cols; /* the columns of a direct result, which are valid while its rows arrive */
    size_t n_cols;
    struct kl_val *direct_row; /* space for one row of a direct result; NULL for any other result */
    uint64_t n;
    struct kl_slice message;
    struct kl_result_fields fields;
    bool is_interrupted; /* the sink has discarded this result, but has all earlier ones */
};

static struct kl__buffered_result *new_result(struct kl__results *a) {
    struct kl__buffered_result *r = KL_ARENA_NEW(a->arena, struct kl__buffered_result);
    if (r != NULL) {
        r->statement = a->request->statement;
        r->as_user = a->request->as_user;
        *a->end = r;
        a->end = &r->next;
    }
    return r;
}

static enum kl_rc results_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl__results *a = KL_CONTAINER_OF(s, struct kl__results, sink);
    struct kl__buffered_result *r = new_result(a);
    KL_TRY_ALLOC(r != NULL, err);
    if (a->direct != NULL) {
        r->cols = cols;
        r->n_cols = n;
        r->direct_row = KL_ARENA_ARRAY(a->arena, struct kl_val, n + 1);
        return r->direct_row != NULL ? a->direct->begin(a->direct, cols, n, err) : kl_fail_memory(err);
    }
    r->rows = kl__rows_new(a->request->charge);
    return r->rows->sink.begin(&r->rows->sink, cols, n, err);
}

/* Replaces a provisional _seq, which a transaction assigns before its commit. */
static void replace_seq(struct kl_val *v, const struct kl__workspace *ws) {
    if (!v->null) {
        int64_t seq = kl__workspace_seq(ws, v->i);
        v->null = seq == 0 && v->i != 0;
        v->i = seq;
    }
}

/* Buffers a row of the last result, or passes it on if that result is direct. */
static enum kl_rc results_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    const struct kl__results *a = KL_CONTAINER_OF(s, struct kl__results, sink);
    struct kl__buffered_result *last = KL_CONTAINER_OF(a->end, struct kl__buffered_result, next);
    if (last->direct_row == NULL) {
        return last->rows->sink.row(&last->rows->sink, vals, err);
    }

    for (size_t i = 0; i < last->n_cols; i++) {
        last->direct_row[i] = vals[i];
        if (kl_type_is_seq(last->cols[i].type)) {
            replace_seq(&last->direct_row[i], a->ws);
        }
    }
    last->n++;
    return a->direct->row(a->direct, last->direct_row, err);
}

static void results_end(struct kl_sink *s, uint64_t n) { (void)s, (void)n; }

static void results_message(struct kl_sink *s, uint64_t n, struct kl_slice message) {
    struct kl__results *a = KL_CONTAINER_OF(s, struct kl__results, sink);
    struct kl__buffered_result *r = new_result(a);
    if (r != NULL) {
        r->n = n;
        r->message = kl_arena_dup(a->arena, message);
        r->fields = a->request->result;
    }
    a->request->result = (struct kl_result_fields){0};
}

const struct kl__rows *kl__results_last_rows(const struct kl__results *a) {
    return a->first != NULL ? KL_CONTAINER_OF(a->end, struct kl__buffered_result, next)->rows : NULL;
}

uint64_t kl__results_last_count(const struct kl__results *a) {
    if (a->first == NULL) {
        return 0;
    }
    const struct kl__buffered_result *last = KL_CONTAINER_OF(a->end, struct kl__buffered_result, next);
    return last->rows != NULL ? last->rows->n : last->n;
}

void kl__results_init(struct kl__results *a, struct kl_exec *x, struct kl_arena *arena) {
    *a = (struct kl__results){
        .sink = {results_begin, results_row, results_end, results_message}, .request = x, .arena = arena};
    a->end = &a->first;
}

size_t kl__result_weight(const struct kl__rows *rows) {
    size_t bytes = 0;
    struct kl__rows_pos position = {0};
    const struct kl_val *row;
    while (rows != NULL && bytes <= KL__LOOP_BYTES_MAX && (row = kl__rows_next(rows, &position)) != NULL) {
        bytes += kl_row_copy_steps(row, rows->n_cols);
    }
    return bytes;
}

size_t kl__results_weight(const struct kl__results *a) {
    size_t bytes = 0;
    for (const struct kl__buffered_result *r = a->first; r != NULL; r = r->next) {
        bytes += kl__result_weight(r->rows);
    }
    return bytes;
}

size_t kl__results_bytes(const struct kl__results *a) {
    size_t bytes = 0;
    for (const struct kl__buffered_result *r = a->first; r != NULL; r = r->next) {
        bytes += r->rows != NULL ? r->rows->arena.used : 0;
    }
    return bytes;
}

void kl__results_clear(struct kl__results *a) {
    for (struct kl__buffered_result *r = a->first; r != NULL; r = r->next) {
        kl__rows_free(r->rows);
        r->rows = NULL;
    }
    a->first = NULL;
    a->end = &a->first;
}

/* Replaces the provisional _seq values that a transaction assigned before its commit, in one result column. */
static void replace_seqs(const struct kl__rows *rows, size_t column, const struct kl__workspace *ws) {
    struct kl__rows_pos pos = {0};
    const struct kl_val *vals;
    while ((vals = kl__rows_next(rows, &pos)) != NULL) {
        replace_seq((struct kl_val *)&vals[column], ws); /* the buffer owns the rows, so they may be modified */
    }
}

enum kl_rc kl__send_result_rows(const struct kl__rows *rows, const struct kl__workspace *ws, struct kl_sink *to,
    struct kl_steps *steps, struct kl_err *err) {
    struct kl__rows_pos pos = {0};
    const struct kl_val *vals;
    for (size_t i = 0; ws != NULL && i < rows->n_cols; i++) {
        if (kl_type_is_seq(rows->cols[i].type)) {
            replace_seqs(rows, i, ws);
        }
    }
    KL_TRY(to->begin(to, rows->cols, rows->n_cols, err));
    while ((vals = kl__rows_next(rows, &pos)) != NULL) {
        struct kl_steps *outer = kl_steps_enter(steps);
        KL_TRY(kl_steps_leave(outer, to->row(to, vals, err), err));
    }
    to->end(to, rows->n);
    return KL_OK;
}

static struct kl__buffered_result *first_unsent(const struct kl__results *a) {
    for (struct kl__buffered_result *r = a->first; r != NULL; r = r->next) {
        if (r->is_interrupted) {
            return r;
        }
    }
    return a->first;
}

enum kl_rc kl__results_send(
    const struct kl__results *a, const struct kl__workspace *ws, struct kl_steps *steps, struct kl_err *err) {
    struct kl_sink *to = a->request->sink;
    for (struct kl__buffered_result *r = first_unsent(a); r != NULL; r = r->next) {
        a->request->statement = r->statement;
        a->request->as_user = r->as_user;
        if (r->direct_row != NULL) {
            to->end(to, r->n);
        } else if (r->rows == NULL) {
            a->request->result = r->fields;
            to->message(to, r->n, r->message);
        } else {
            enum kl_rc rc = kl__send_result_rows(r->rows, ws, to, steps, err);
            r->is_interrupted = kl__needs_pool(rc);
            KL_TRY(rc);
        }
    }
    return KL_OK;
}

void kl__results_rewind(const struct kl__results *a) {
    for (struct kl__buffered_result *r = a->first; r != NULL; r = r->next) {
        r->is_interrupted = false;
    }
}

enum kl_rc kl__results_send_key(
    const struct kl__results *a, const struct kl__workspace *ws, struct kl_steps *steps, struct kl_err *err) {
    const struct kl__buffered_result *only = a->first;
    if (only == NULL || only->next != NULL || only->rows == NULL || only->rows->n != 1) {
        return KL_E_DECLINED;
    }

    const struct kl_val *row = kl__rows_next(only->rows, &(struct kl__rows_pos){0});
    kl_autofree struct kl_sink_col *cols = kl_xcalloc(only->rows->n_cols + 1, sizeof(*cols));
    kl_autofree struct kl_val *vals = kl_xcalloc(only->rows->n_cols + 1, sizeof(*vals));
    size_t n = 0;
    for (size_t i = 0; i < only->rows->n_cols; i++) {
        cols[n] = only->rows->cols[i];
        vals[n] = row[i];
        bool is_seq = kl_type_is_seq(cols[n].type);
        if (is_seq && ws != NULL) {
            replace_seq(&vals[n], ws);
        }
        n += is_seq || cols[n].flags & KL_COL_PK;
    }
    if (n == 0) {
        return KL_E_DECLINED;
    }

    struct kl_sink *to = a->request->sink;
    a->request->statement = only->statement;
    a->request->as_user = only->as_user;
    KL_TRY(to->begin(to, cols, n, err));
    struct kl_steps *outer = kl_steps_enter(steps);
    KL_TRY(kl_steps_leave(outer, to->row(to, vals, err), err));
    to->end(to, 1);
    return KL_OK;
}

/* ---- after a commit ---- */

struct kl_steps *kl__steps_after_commit(struct kl__run *r) {
    struct kl_deadline *until = &r->ctx.steps.until;
    until->cancelled = NULL;
    if (until->deadline_ns > 0) {
        int64_t earliest_ns = kl_clock_mono_ns() + AFTER_COMMIT_NS;
        until->deadline_ns = KL_MAX(until->deadline_ns, earliest_ns);
    }
    return &r->ctx.steps;
}

void kl__explain_unsent_results(struct kl__run *r) {
    r->is_repeatable = false;
    if (r->rc == KL_E_TIMEOUT) { /* that code would imply a rollback */
        kl_err_clear(r->err);
        r->rc = kl_fail(r->err, KL_E_TOO_LARGE, "encoding them exceeds the statement timeout");
    }
    if (r->rc != KL_OK && !kl__needs_pool(r->rc)) {
        kl_err_prefix(r->err, "the transaction has committed, but its results cannot be sent");
    }
}
