/* Implements stripe.h.
 *
 * An order is useful if many rows share a value of its first column but were not written together, like the messages of
 * a room. The oldest index for which the first stripe shows this is chosen, or else the primary key. The order affects
 * only which rows share a block, so the copy stays valid if the index is dropped. */
#include "parquet/stripe.h"
#include "catalog/index.h"
#include "os/pacing.h"

#include <stdlib.h>

/* A stripe ends with the row group that reaches this size, which also keeps the numbers of its blocks below 2^16. */
#define STRIPE_BYTES ((size_t)16 << 20)
#define KEY_BYTES 64 /* only this prefix of a key is compared */
#define VALUES_BYTES ((size_t)256 << 20)
#define CANDIDATES_MAX 4  /* each candidate costs one sort */
#define NEARBY_ROWS 4     /* rows at most this far apart are likely to share a block in _seq order too */
#define USEFUL_PERCENT 75 /* share of the rows that an order must bring next to a distant row with the same value */

void kl_parquet__stripe_deinit(struct kl_parquet__stripe *s) {
    for (size_t g = 0; g < s->n_groups; g++) {
        kl_block_release(s->groups[g]);
    }
    free(s->rows);
    kl_arena_deinit(&s->keys);
}

enum kl_rc kl_parquet__stripe_next(
    struct kl_parquet__stripe *s, const struct kl_parquet__draft *d, bool is_sorted, struct kl_err *err) {
    kl_parquet__stripe_deinit(s);
    *s = (struct kl_parquet__stripe){.first_group = s->first_group + s->n_groups};
    const size_t n = KL_MIN(d->segment->n_groups - s->first_group, is_sorted ? KL_LEN(s->groups) : 1);
    for (size_t bytes = 0; s->n_groups < n && bytes < STRIPE_BYTES; s->n_groups++) {
        KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = d->write->cancelled}, err));
        KL_TRY(kl_parquet__draft_block(d, s->first_group + s->n_groups, &s->groups[s->n_groups], err));
        bytes += kl_block_bytes(s->groups[s->n_groups]);
        s->n_rows += s->groups[s->n_groups]->n_rows;
    }
    return KL_OK;
}

/* Sets a row's key. The key ends before a column that cannot be encoded, because any order is correct. */
static void set_key(struct kl_parquet__stripe *s, const struct kl_table *t, struct kl_parquet__order order,
    struct kl_arena *values, struct kl_parquet__stripe_row *row) {
    char key_buf[KL_PK_MAX + 1];
    struct kl_buf key = kl_buf_on(key_buf, sizeof(key_buf));
    struct kl_row_view view;
    int64_t seq;
    const struct kl_slice bytes =
        kl_block_row(s->groups[row->position / KL_PARQUET_GROUP_ROWS], row->position % KL_PARQUET_GROUP_ROWS, &seq);
    size_t len = 0;
    bool ok = kl_table_open_row(t, bytes, seq, &view) == KL_OK;
    for (size_t i = 0; ok && i < order.n_cols && len < KEY_BYTES; i++) {
        struct kl_val v;
        ok = kl_table_get(t, &view, order.cols[i], values, &v) == KL_OK &&
             kl_index_encode(&v, 1, kl_table_any_scale(t, order.cols + i, 1), &key, NULL) == KL_OK;
        len = ok ? KL_MIN(key.len, (size_t)KEY_BYTES) : len;
        row->leading_bytes = i == 0 ? (uint32_t)len : row->leading_bytes;
    }
    row->key = kl_arena_dup(&s->keys, kl_slice(key_buf, len));
    KL_ASSERT(row->key.ptr != NULL); /* a stripe's keys are far below the arena's limit */
}

static int compare_rows(const void *a, const void *b) {
    const struct kl_parquet__stripe_row *x = a, *y = b;
    int order = kl_slice_cmp(x->key, y->key);
    return order != 0 ? order : (x->position > y->position) - (x->position < y->position);
}

void kl_parquet__stripe_sort(struct kl_parquet__stripe *s, const struct kl_table *t, struct kl_parquet__order order) {
    kl_auto_arena values;
    kl_arena_init(&values, VALUES_BYTES);
    kl_arena_reset(&s->keys);
    s->rows = kl_xrealloc(s->rows, s->n_rows * sizeof(*s->rows));
    struct kl_parquet__stripe_row *row = s->rows;
    for (size_t g = 0; g < s->n_groups; g++) {
        for (size_t i = 0; i < s->groups[g]->n_rows; i++, row++) {
            kl_pace_row();
            *row = (struct kl_parquet__stripe_row){.position = (uint32_t)(g * KL_PARQUET_GROUP_ROWS + i)};
            set_key(s, t, order, &values, row);
        }
        kl_arena_reset(&values);
    }
    qsort(s->rows, s->n_rows, sizeof(*s->rows), compare_rows);
}

/* ---- choosing the order ---- */

/* Returns true if the index has an entry for every row, and only columns in its key. */
static bool is_candidate(const struct kl_index *index) {
    bool is_plain = index->method == KL_INDEX_BTREE && (index->declared == NULL || index->declared->predicate == NULL);
    for (size_t i = 0; i < index->n_cols; i++) {
        is_plain &= index->cols[i] != KL_INDEX_EXPRESSION;
    }
    return is_plain && !(index->unique && index->n_cols == 1);
}

/* Returns true if the sort has brought together enough rows with the same first column. */
static bool is_useful(const struct kl_parquet__stripe *s) {
    size_t n_joined = 0;
    for (size_t i = 1; i < s->n_rows; i++) {
        const struct kl_parquet__stripe_row *a = &s->rows[i - 1], *b = &s->rows[i];
        n_joined += llabs((long long)a->position - b->position) > NEARBY_ROWS &&
                    kl_slice_eq(kl_slice_head(a->key, a->leading_bytes), kl_slice_head(b->key, b->leading_bytes));
    }
    return n_joined * 100 >= s->n_rows * USEFUL_PERCENT;
}

enum kl_rc kl_parquet__stripe_first(struct kl_parquet__stripe *s, const struct kl_parquet__draft *d,
    struct kl_parquet__order *ret, struct kl_err *err) {
    const struct kl_table *t = d->write->table;
    struct kl_parquet__order candidates[CANDIDATES_MAX];
    size_t n = 0;
    for (size_t i = 0; i < t->n_indexes && n < KL_LEN(candidates); i++) {
        if (is_candidate(&t->indexes[i])) {
            candidates[n++] = (struct kl_parquet__order){t->indexes[i].cols, t->indexes[i].n_cols};
        }
    }
    if (t->n_pk > 1 && n < KL_LEN(candidates)) {
        candidates[n++] = (struct kl_parquet__order){t->pk, t->n_pk};
    }

    KL_TRY(kl_parquet__stripe_next(s, d, n > 0, err));
    *ret = (struct kl_parquet__order){0};
    for (size_t i = 0; i < n && ret->n_cols == 0; i++) {
        kl_parquet__stripe_sort(s, t, candidates[i]);
        *ret = is_useful(s) ? candidates[i] : *ret;
    }
    return KL_OK;
}
