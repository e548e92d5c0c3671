/* Reads a cached partition in batches, one per chunk, using the column vectors of cache/column_cache.h.
 *
 * A vector that is not cached is built from the chunk's rows, which are opened only once for all columns. The policy
 * filter is applied before a batch is returned, so a batch never selects hidden rows. */
#include "sql/exec/batch_filter.h"
#include "storage/cache/column_cache.h"
#include "storage/scan/scan_cached.h"

#include <stdlib.h>

#define ROW_STEPS 300 /* evaluation steps counted per row when the policy filter is evaluated row by row */

struct kl__batches {
    struct kl_row_batch batch;
    struct kl__cached_scan *scan;
    /* The policy filter is being evaluated; its slot numbers are table column numbers and need no mapping. */
    bool in_policy_filter;
    /* vectorized form of the scan's first policy filter; further ones may be linked through `next` */
    struct kl_batch_filter policy_filter;
    struct kl_val *policy_row; /* values for row-by-row policy tests, indexed by column */
    /* views of the chunk's rows, created when a vector must be built; layout is NULL for an unreadable row */
    struct kl_row_view *views;
    bool has_views;                   /* `views` holds the rows of the current chunk */
    struct kl__cached_column *held[]; /* column vectors held for the current chunk, indexed by column */
};

static enum kl_rc fill_columns(
    struct kl_row_batch *batch, size_t at, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    struct kl__cached_scan *s = KL_CONTAINER_OF(batch, struct kl__batches, batch)->scan;
    int64_t seq;
    struct kl_slice bytes = kl__cached_partition_row_at(&s->pos, at, &seq);
    if (kl_table_open_row(s->base.table, bytes, seq, &s->base.view) != KL_OK) {
        return kl__scan_corrupt(s->base.table, seq, err);
    }
    return s->base.source.fill(&s->base.source, from, to, row, err);
}

/* ---- column vectors ---- */

static void open_views(struct kl__batches *b) {
    const struct kl__cached_scan *s = b->scan;
    b->views = b->views != NULL ? b->views : kl_xmalloc(KL_BATCH_ROWS * sizeof(*b->views));
    for (size_t at = 0; at < s->pos.end; at++) {
        if (kl__cached_partition_freed_since(&s->pos, at) != 0) {
            continue;
        }
        int64_t seq;
        struct kl_slice bytes = kl__cached_partition_row_at(&s->pos, at, &seq);
        if (kl_table_open_row(s->base.table, bytes, seq, &b->views[at]) != KL_OK) {
            b->views[at] = (struct kl_row_view){.head.seq = seq};
        }
    }
    b->has_views = true;
}

static bool read_cell(struct kl__cached_column *c, const struct kl_row_view *view, size_t at) {
    const int16_t col = (int16_t)c->col;
    struct kl_val v;
    if (view->layout == NULL || kl__fill_slots(c->table, view, &col, 1, &c->arena, &v) != KL_OK) {
        return false;
    }
    if (!v.null) {
        return kl_column_vector_set(&c->vector, at, &v);
    }
    c->vector.nulls = c->vector.nulls != NULL ? c->vector.nulls : kl_xcalloc(c->n, sizeof(bool));
    c->vector.nulls[at] = true;
    return true;
}

/* Builds the vector of one column for the current chunk. A row that is dead or newer than the scan may be unreadable
 * with the scan's table definition. Another scan may need that row, so the vector is cached only if all rows were
 * readable. */
static enum kl_rc build_column(struct kl__batches *b, int col, struct kl__cached_column **ret, struct kl_err *err) {
    struct kl__cached_scan *s = b->scan;
    struct kl__cached_column *c =
        kl__cached_column_new(s->base.table, col, kl__cached_partition_chunk_number(&s->pos), s->pos.end);
    bool missing[KL_BATCH_ROWS], complete = true;
    if (!b->has_views) {
        open_views(b);
    }
    for (size_t at = 0; at < c->n; at++) {
        int64_t freed_since = kl__cached_partition_freed_since(&s->pos, at);
        c->since = KL_MAX(c->since, freed_since);
        missing[at] = freed_since == 0 && !read_cell(c, &b->views[at], at);
        complete &= !missing[at];
    }
    for (size_t i = 0; !complete && i < b->batch.n; i++) {
        if (missing[b->batch.rows[i]]) {
            kl__cached_column_release(c);
            return kl__scan_corrupt(s->base.table, b->views[b->batch.rows[i]].head.seq, err);
        }
    }
    if (complete) {
        kl__column_cache_put(s->partition, c);
    }
    *ret = c;
    return KL_OK;
}

/* Returns the column vector for a slot of the current batch, from the cache or by building it. */
static enum kl_rc find_vector(
    struct kl_row_batch *batch, size_t slot, const struct kl_column_vector **ret, struct kl_err *err) {
    struct kl__batches *b = KL_CONTAINER_OF(batch, struct kl__batches, batch);
    const struct kl__cached_scan *s = b->scan;
    int col = b->in_policy_filter ? (int)slot : s->base.slots[slot];
    struct kl__cached_column **c = &b->held[col + KL__PSEUDO_COLS];
    if (*c == NULL) {
        *c = kl__column_cache_get(
            s->partition, s->base.table, col, kl__cached_partition_chunk_number(&s->pos), s->pos.end);
    }
    if (*c != NULL && (*c)->since > s->pos.stamp) {
        kl__cached_column_release(*c);
        *c = NULL;
    }
    if (*c == NULL) {
        KL_TRY(build_column(b, col, c, err));
    }
    *ret = &(*c)->vector;
    return KL_OK;
}

static void release_columns(struct kl__batches *b) {
    for (size_t i = 0; i < b->scan->base.table->n_cols + KL__PSEUDO_COLS; i++) {
        kl__cached_column_release(b->held[i]);
        b->held[i] = NULL;
    }
    b->has_views = false;
}

/* ---- policy filter ---- */

/* Sets *ret to whether the row at position `at` in the chunk passes the policy filter. */
static enum kl_rc test_policy_filter(struct kl__batches *b, size_t at, bool *ret, struct kl_err *err) {
    const struct kl__row_source *s = &b->scan->base;
    struct kl_eval ev = s->policy_state->ev;
    struct kl_arena_mark mark = kl_arena_mark(ev.arena);
    for (const struct kl_policy_filter *g = s->policy_filter; g != NULL; g = g->next) {
        for (size_t i = 0; i < g->n_cols; i++) {
            const struct kl_column_vector *v;
            KL_TRY(find_vector(&b->batch, (size_t)g->cols[i], &v, err));
            kl_column_vector_get(v, at, &b->policy_row[g->cols[i]]);
        }
    }
    ev.row = b->policy_row;
    KL_TRY(kl_policy_filter_test(s->policy_filter, &ev, ret, err));
    kl_arena_rewind(ev.arena, mark);
    return KL_OK;
}

/* Removes the rows that fail the policy filter from the batch. The vectorized filter runs first, and the remaining rows
 * are tested one by one if it does not cover all conditions. */
static enum kl_rc apply_policy_filter(struct kl__batches *b, struct kl_err *err) {
    struct kl_row_batch *batch = &b->batch;
    size_t n_passed = 0;
    KL_TRY(kl_batch_filter_apply(&b->policy_filter, batch, err));
    if (b->policy_filter.n_rest == 0 && b->scan->base.policy_filter->next == NULL) {
        return KL_OK;
    }
    for (size_t i = 0; i < batch->n; i++) {
        bool passes;
        KL_TRY(kl_eval_charge(&b->scan->base.policy_state->ev, ROW_STEPS, err));
        KL_TRY(test_policy_filter(b, batch->rows[i], &passes, err));
        batch->rows[n_passed] = batch->rows[i];
        n_passed += passes;
    }
    batch->n = n_passed;
    return KL_OK;
}

/* ---- batches ---- */

static struct kl__batches *new_batches(struct kl__cached_scan *s) {
    size_t n_cols = s->base.table->n_cols;
    struct kl__batches *b = kl_xcalloc(1, sizeof(*b) + (n_cols + KL__PSEUDO_COLS) * sizeof(*b->held));
    b->batch.vector = find_vector;
    b->batch.fill = fill_columns;
    b->scan = s;
    if (s->base.policy_filter != NULL) {
        kl_batch_filter_init(&b->policy_filter, s->base.policy_filter->test, 0, &s->base.policy_state->ev);
        b->policy_row = kl_xcalloc(n_cols, sizeof(*b->policy_row));
    }
    return b;
}

void kl__batches_free(struct kl__batches *b) {
    if (b != NULL) {
        release_columns(b);
        kl_batch_filter_deinit(&b->policy_filter);
        free(b->policy_row);
        free(b->views);
        free(b);
    }
}

enum kl_rc kl__cached_scan_batch(struct kl_source *source, struct kl_row_batch **ret, struct kl_err *err) {
    struct kl__cached_scan *s = KL_CONTAINER_OF(source, struct kl__cached_scan, base.source);
    struct kl__batches *b = s->batches = s->batches != NULL ? s->batches : new_batches(s);
    release_columns(b);
    if (!kl__cached_partition_next_chunk(s->partition, &s->pos, s->after, &b->batch)) {
        return KL_E_END;
    }
    b->in_policy_filter = true;
    enum kl_rc rc = s->base.policy_filter != NULL ? apply_policy_filter(b, err) : KL_OK;
    b->in_policy_filter = false;
    *ret = &b->batch;
    return rc;
}
