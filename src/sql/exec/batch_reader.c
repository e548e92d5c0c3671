/* Reads the rows of a source that satisfy a condition, using the source's batches.
 *
 * The part of the condition that the vectorized tests do not cover is evaluated only when a row is requested, so a row
 * beyond the LIMIT cannot make the statement fail. */
#include "sql/exec/batch_filter.h"
#include "sql/expr/node.h"

#include <stdlib.h>

#define CHECK_EVERY 256 /* number of rows between deadline checks, and between attempts to resume reading in batches */
#define BATCH_STEPS 4000
#define FEW_ROWS 16 /* for a batch of at most this many rows, building column vectors is not worthwhile */

struct kl_batch_reader {
    struct kl_batch_reader_options options;
    struct kl_batch_filter filter;
    struct kl_row_batch *batch; /* current batch, or NULL if the current row came from the source's next() */
    size_t i, at;               /* index of the next row in batch->rows; vector position of the current row */
    size_t n_single_rows;       /* number of rows to read with next() before trying a batch again */
    uint64_t seen;
    const struct kl_order_key *key; /* set by kl_batch_reader_stop_at; if NULL, no rows are skipped by sort key */
    const struct kl_val *last;
    /* the batch's column vectors; an element is NULL until it is first needed */
    const struct kl_column_vector *vectors[];
};

struct kl_batch_reader *kl_batch_reader_new(const struct kl_batch_reader_options *o) {
    struct kl_batch_reader *r = kl_xcalloc(1, sizeof(*r) + o->n_slots * sizeof(*r->vectors));
    r->options = *o;
    kl_batch_filter_init(&r->filter, o->condition, o->first, o->ev);
    return r;
}

void kl_batch_reader_free(struct kl_batch_reader *r) {
    if (r != NULL) {
        kl_batch_filter_deinit(&r->filter);
        free(r);
    }
}

void kl_batch_reader_stop_at(struct kl_batch_reader *r, const struct kl_order_key *key, const struct kl_val *last) {
    r->key = key;
    r->last = last;
}

static enum kl_rc check_time(const struct kl_batch_reader *r, struct kl_err *err) {
    return r->options.until != NULL ? kl_deadline_check(r->options.until, err)
                                    : kl_eval_charge(r->options.ev, BATCH_STEPS, err);
}

static bool has_rows_left(const struct kl_batch_reader *r) { return r->batch != NULL && r->i < r->batch->n; }

/* Fetches and filters the next batch, which may end up empty. If the source cannot provide a batch, switches to reading
 * single rows for a while. */
static enum kl_rc next_batch(struct kl_batch_reader *r, struct kl_err *err) {
    struct kl_row_batch *b;
    r->batch = NULL;
    KL_TRY(check_time(r, err));
    enum kl_rc rc = r->options.source->batch(r->options.source, &b, err);
    if (rc == KL_E_DECLINED) {
        r->n_single_rows = CHECK_EVERY;
        return KL_OK;
    }
    KL_TRY(rc);
    size_t n = b->n;
    if (r->key != NULL) {
        KL_TRY(kl_batch_keep_until(b, r->key->expr->index - r->options.first, r->key, r->last, err));
    }
    KL_TRY(kl_batch_filter_apply(&r->filter, b, err));
    if (r->options.n_filtered != NULL) {
        *r->options.n_filtered += n - b->n;
    }
    memset(r->vectors, 0, r->options.n_slots * sizeof(*r->vectors));
    r->batch = b;
    r->i = 0;
    return KL_OK;
}

enum kl_rc kl_batch_reader_fill(struct kl_batch_reader *r, size_t from, size_t to, struct kl_err *err) {
    struct kl_row_batch *b = r->batch;
    struct kl_val *row = r->options.row + r->options.first;
    if (b == NULL) {
        return r->options.source->fill(r->options.source, from, to, row, err);
    }
    for (size_t n_eager = b->n > FEW_ROWS ? KL_MIN(to, r->options.n_eager_slots) : 0; from < n_eager; from++) {
        if (r->vectors[from] == NULL) {
            KL_TRY(b->vector(b, from, &r->vectors[from], err));
        }
        kl_column_vector_get(r->vectors[from], r->at, &row[from]);
    }
    return from < to ? b->fill(b, r->at, from, to, row, err) : KL_OK;
}

static enum kl_rc next_row(struct kl_batch_reader *r, struct kl_err *err) {
    struct kl_source *s = r->options.source;
    while (r->n_single_rows == 0 && !has_rows_left(r)) {
        KL_TRY(next_batch(r, err));
    }
    if (++r->seen % CHECK_EVERY == 0) {
        KL_TRY(check_time(r, err));
    }
    if (r->batch == NULL) {
        r->n_single_rows--;
        return s->next(s, r->options.row + r->options.first, err);
    }
    r->at = r->batch->rows[r->i++];
    return kl_batch_reader_fill(r, 0, s->n_first, err);
}

static enum kl_rc test_row(const struct kl_batch_reader *r, bool *ret, struct kl_err *err) {
    if (r->batch == NULL) {
        return kl_expr_test_row(r->options.condition, r->options.ev, ret, err);
    }
    *ret = true;
    for (size_t i = 0; *ret && i < r->filter.n_rest; i++) {
        KL_TRY(kl_expr_test_row(r->filter.rest[i], r->options.ev, ret, err));
    }
    return KL_OK;
}

enum kl_rc kl_batch_reader_next(struct kl_batch_reader *r, struct kl_err *err) {
    for (;;) {
        bool passes;
        KL_TRY(next_row(r, err));
        if (r->options.caller_rechecks || (r->batch != NULL && r->filter.n_rest == 0)) {
            return KL_OK;
        }
        struct kl_arena_mark mark = kl_arena_mark(r->options.ev->arena);
        KL_TRY(test_row(r, &passes, err));
        kl_arena_rewind(r->options.ev->arena, mark);
        if (passes) {
            return KL_OK;
        }
    }
}

enum kl_rc kl_batch_reader_batch(struct kl_batch_reader *r, struct kl_row_batch **ret, struct kl_err *err) {
    if (r->filter.n_rest > 0 || r->n_single_rows > 0) {
        return KL_E_DECLINED;
    }
    if (!has_rows_left(r)) {
        KL_TRY(next_batch(r, err));
    }
    struct kl_row_batch *b = r->batch;
    if (b == NULL) {
        return KL_E_DECLINED;
    }
    b->n -= r->i;
    memmove(b->rows, b->rows + r->i, r->i > 0 ? b->n * sizeof(*b->rows) : 0);
    r->batch = NULL;
    *ret = b;
    return KL_OK;
}
