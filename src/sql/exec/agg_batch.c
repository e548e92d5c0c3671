/* Computes aggregates of plain columns over a whole batch of rows. Results and errors are identical to those of agg.c,
 * which also handles the cases that have no specialized loop here. */
#include "sql/exec/agg.h"
#include "types/row_batch.h"

#include <math.h>

bool kl_agg__supports_batches(const struct kl_aggregator *a) {
    bool supported = true;
    for (size_t i = 0; supported && i < a->n; i++) {
        const struct kl_agg *agg = &a->aggs[i];
        supported = agg->kind <= KL_AGG_BOOL_OR && agg->filter == NULL && agg->n_order == 0 &&
                    (agg->arg == NULL || agg->arg->kind == KL_EXPR_KIND_SLOT);
    }
    return supported;
}

struct values {
    const struct kl_column_vector *vector;
    const uint16_t *rows; /* positions of the non-NULL rows */
    size_t n;
};

/* Adds the values to the running sum in one loop. Returns false, leaving the state unchanged, if the sum might overflow
 * and the rows must be added one by one. */
static bool add_up(const struct kl_agg *agg, const struct values *v, struct kl_agg_state *s) {
    const struct kl_column_vector *c = v->vector;
    if (c->form == KL_CELL_VALUE) {
        return false;
    }
    if (c->form == KL_CELL_REAL) {
        double sum = s->value.d;
        for (size_t i = 0; i < v->n; i++) {
            sum += c->reals[v->rows[i]];
        }
        bool fits = agg->type.id == KL_T_DOUBLE && isfinite(sum);
        s->value = fits ? kl_val_double(sum) : s->value;
        return fits;
    }
    __int128 sum = kl_val_dec(&s->value);
    if (c->form == KL_CELL_INT) {
        for (size_t i = 0; i < v->n; i++) {
            sum += c->ints[v->rows[i]];
        }
        s->value = kl_val_decimal(sum, 0);
        return true;
    }
    /* Below this magnitude, the sum of a full batch cannot exceed the 38 digits of DECIMAL. */
    const __int128 small = (__int128)1 << 110;
    bool fits = (s->count == 0 || s->value.scale == c->type.scale) && sum < small && sum > -small;
    for (size_t i = 0; fits && i < v->n; i++) {
        __int128 x = c->decimals[v->rows[i]];
        fits = x < small && x > -small;
        sum += fits ? x : 0;
    }
    s->value = fits ? kl_val_decimal(sum, c->type.scale) : s->value;
    return fits;
}

#define FIND_EXTREME(type, cells, is_better)                                                                           \
    type best = (cells)[v->rows[0]];                                                                                   \
    for (size_t i = 1; i < v->n; i++) {                                                                                \
        type x = (cells)[v->rows[i]];                                                                                  \
        if (__builtin_expect(is_better, 0)) {                                                                          \
            best = x;                                                                                                  \
            first = i;                                                                                                 \
        }                                                                                                              \
    }

/* Reduces a list of numbers to the first occurrence of its minimum (if `least` is set) or maximum. NaN is greater than
 * all other values. */
static void keep_extreme(struct values *v, bool least) {
    size_t first = 0;
    if (v->vector->form == KL_CELL_INT) {
        FIND_EXTREME(int64_t, v->vector->ints, least ? x < best : x > best)
    } else if (v->vector->form == KL_CELL_REAL) {
        FIND_EXTREME(double, v->vector->reals, least ? !(x >= best) && !isnan(x) : !(x <= best) && !isnan(best))
    } else if (v->vector->form == KL_CELL_DECIMAL) {
        FIND_EXTREME(__int128, v->vector->decimals, least ? x < best : x > best)
    } else {
        return;
    }
    v->rows += first;
    v->n = 1;
}

/* Adds a batch's non-NULL values to one aggregate. Uses a vectorized loop if possible, and otherwise passes each value
 * to kl_agg__add_one through `slot`. */
static enum kl_rc add_values(struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s,
    struct values *v, struct kl_val *slot, struct kl_err *err) {
    bool sums = agg->kind == KL_AGG_SUM || agg->kind == KL_AGG_AVG;
    if (v->n == 0 || (!agg->distinct && (agg->kind == KL_AGG_COUNT || (sums && add_up(agg, v, s))))) {
        s->count += v->n;
        return KL_OK;
    }
    if (!sums && agg->kind != KL_AGG_COUNT) {
        keep_extreme(v, agg->kind == KL_AGG_MIN || agg->kind == KL_AGG_BOOL_AND);
    }
    for (size_t i = 0; i < v->n; i++) {
        kl_column_vector_get(v->vector, v->rows[i], slot);
        KL_TRY(kl_agg__add_one(a, agg, s, err));
    }
    return KL_OK;
}

enum kl_rc kl_agg__add_batch(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_row_batch *b,
    struct kl_val *row, struct kl_err *err) {
    uint16_t present[KL_BATCH_ROWS];
    for (size_t k = 0; k < a->n && b->n > 0; k++) {
        const struct kl_agg *agg = &a->aggs[k];
        struct values v = {.rows = b->rows, .n = b->n};
        if (agg->arg == NULL) {
            states[k].count += b->n;
            continue;
        }
        KL_TRY(b->vector(b, agg->arg->index, &v.vector, err));
        if (v.vector->nulls != NULL) {
            v = (struct values){v.vector, present, 0};
            for (size_t i = 0; i < b->n; i++) {
                present[v.n] = b->rows[i];
                v.n += !v.vector->nulls[b->rows[i]];
            }
        }
        KL_TRY(add_values(a, agg, &states[k], &v, &row[agg->arg->index], err));
    }
    return KL_OK;
}
