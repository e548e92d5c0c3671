/* Operations on reads, which describe the rows that a live query's result depends on: locating a row, narrowing reads
 * by a LIMIT, and merging and comparing them. See reads.h. */
#include "sql/exec/reads.h"

#include "sql/expr/node.h"
#include "sql/plan/step.h"

#include <stdlib.h>

/* The maximum number of different column combinations that the reads of one table may constrain; beyond that, the query
 * depends on the whole table. Each one costs the writer thread a lookup for every changed row. */
#define COLUMN_SETS_MAX 8

/* ---- order-preserving encoding of values ---- */

static uint64_t order_of_double(double d) {
    uint64_t bits;
    d = d == 0 ? 0 : d; /* normalize -0 to +0 */
    memcpy(&bits, &d, sizeof(bits));
    if (d != d) { /* NaN sorts after all other values. */
        return UINT64_MAX;
    }
    return bits >> 63 ? ~bits : bits | 1ull << 63;
}

uint64_t kl_value_order(const struct kl_val *v) {
    uint64_t order = 0;
    if (v->null) {
        return UINT64_MAX;
    }
    if (v->type == KL_T_ARRAY) { /* The bytes of arrays do not sort in value order. */
        return 0;
    }
    switch (kl_type_repr(v->type)) {
    case KL_REPR_BOOL:
        return v->b;
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        return (uint64_t)v->i ^ 1ull << 63;
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOAT64:
        return order_of_double(v->d);
    case KL_REPR_DECIMAL:
        return order_of_double(kl_dec_to_double(kl_val_dec(v), v->scale));
    case KL_REPR_INTERVAL:
        return order_of_double((double)kl_interval_span(v->iv));
    case KL_REPR_TEXT: /* strings are ordered by their first eight bytes */
    case KL_REPR_BYTES:
    case KL_REPR_UUID:
        for (uint32_t i = 0; i < 8; i++) {
            order = order << 8 | (i < v->len ? (uint8_t)v->s[i] : 0);
        }
        return order;
    case KL_REPR_FLOATS:
    case KL_REPR_NONE:
        break;
    }
    return 0;
}

uint64_t kl_reads__add_to_key(uint64_t key, const struct kl_val *v) {
    return ((key << 23 | key >> 41) ^ kl_val_hash(v)) * 0x9E3779B97F4A7C15u;
}

void kl_reads_locate(
    const struct kl_read_columns *s, const struct kl_val *vals, int64_t seq, uint64_t *ret_key, uint64_t *ret_at) {
    const struct kl_val seq_val = kl_val_i64(seq);
    *ret_key = 0;
    for (size_t i = 0; i < s->n_cols; i++) {
        *ret_key = kl_reads__add_to_key(*ret_key, &vals[s->cols[i]]);
    }
    if (s->range_col == KL_READ_NO_RANGE) {
        *ret_at = 0;
    } else if (s->range_col == KL_COL_SEQ) {
        *ret_at = kl_value_order(&seq_val);
    } else {
        *ret_at = kl_value_order(&vals[s->range_col]);
    }
}

/* ---- comparing reads ---- */

struct kl_read kl_reads_whole_table(uint32_t table) {
    return (struct kl_read){.columns = {.table = table, .range_col = KL_READ_NO_RANGE}, .hi = UINT64_MAX};
}

static bool is_whole_table(const struct kl_read *x) {
    return x->columns.n_cols == 0 && x->columns.range_col == KL_READ_NO_RANGE;
}

static int compare_numbers(uint64_t a, uint64_t b) { return (a > b) - (a < b); }

static int compare_columns(const struct kl_read *a, const struct kl_read *b) {
    return memcmp(&a->columns, &b->columns, sizeof(a->columns));
}

static int compare_keys(const struct kl_read *a, const struct kl_read *b) {
    int c = compare_columns(a, b);
    return c != 0 ? c : compare_numbers(a->key, b->key);
}

int kl_reads_cmp(const struct kl_read *a, const struct kl_read *b) {
    int c = compare_keys(a, b);
    if (c != 0) {
        return c;
    }
    return a->lo != b->lo ? compare_numbers(a->lo, b->lo) : compare_numbers(a->hi, b->hi);
}

bool kl_reads_cover(const struct kl_read *a, size_t n_a, const struct kl_read *b, size_t n_b) {
    if (n_a == 1 && is_whole_table(a)) {
        return true;
    }
    for (size_t i = 0, k = 0; k < n_b; k++) {
        int c = -1;
        while (i < n_a && ((c = compare_keys(&a[i], &b[k])) < 0 || (c == 0 && a[i].hi < b[k].hi))) {
            i++;
        }
        if (i == n_a || c > 0 || a[i].lo > b[k].lo) {
            return false;
        }
    }
    return true;
}

/* ---- LIMIT ---- */

/* Finds the join step and the table column that a slot of the query's row comes from. Returns false if LIMIT cannot
 * narrow that step's recorded reads: it reads no table, or it is a LEFT JOIN, where a missing row reappears as NULLs
 * wherever it sorted. */
static bool find_column(const struct kl_select *sel, size_t slot, int *ret_step, int16_t *ret_col) {
    if (sel->n_steps == 0) {
        *ret_step = 0;
        *ret_col = sel->slots[slot];
        return true;
    }
    for (const struct kl_step *s = sel->steps; s < sel->steps + sel->n_steps; s++) {
        if (slot >= s->first && slot < s->first + s->n_slots) {
            *ret_step = (int)s->number;
            *ret_col = s->slots[slot - s->first];
            return s->table != NULL && !s->left;
        }
    }
    return false;
}

void kl_reads_narrow_to_limit(struct kl_reads *r, size_t mark, const struct kl_select *sel, const struct kl_val *last) {
    const struct kl_order_key *k = &sel->order[0];
    int step;
    int16_t col;
    if (last->null || !find_column(sel, k->expr->index, &step, &col) || (col < 0 && col != KL_COL_SEQ)) {
        return;
    }
    if (!k->descending && k->nulls_first && kl_expr_nullable(k->expr)) {
        /* This ORDER BY sorts NULLs before the smallest value, but kl_value_order encodes them last, so a single range
         * cannot cover the result. */
        return;
    }
    uint64_t at = kl_value_order(last), lo = k->descending ? at : 0, hi = k->descending ? UINT64_MAX : at;
    for (size_t i = sel->n_steps > 0 ? mark : 0; i < r->n; i++) {
        /* In a plan without join steps, the table's reads were recorded before this run started, so the loop starts at
         * 0 instead of at `mark`. */
        struct kl_read *x = &r->all[i];
        if (x->step == step) {
            x->lo = x->columns.range_col == col ? KL_MAX(x->lo, lo) : lo;
            x->hi = x->columns.range_col == col ? KL_MIN(x->hi, hi) : hi;
            x->columns.range_col = col;
        }
    }
}

/* ---- merging after the run ---- */

static int compare_for_qsort(const void *a, const void *b) { return kl_reads_cmp(a, b); }

/* Merges the sorted reads of one table into `to`, which may overlap them but must not start after `from`. Returns the
 * number of merged reads. */
static size_t merge_reads(const struct kl_read *from, size_t n, struct kl_read *to) {
    uint32_t table = from->columns.table;
    size_t n_merged = 0, n_column_sets = 0;
    for (size_t i = 0; i < n; i++) {
        const struct kl_read x = from[i];
        struct kl_read *before = n_merged > 0 ? &to[n_merged - 1] : NULL;
        if (x.lo > x.hi) {
            continue;
        }
        if (before != NULL && compare_keys(before, &x) == 0 && x.lo <= before->hi) {
            before->hi = KL_MAX(before->hi, x.hi);
            continue;
        }
        n_column_sets += before == NULL || compare_columns(before, &x) != 0;
        if (is_whole_table(&x) || n_merged == KL_READS_MAX || n_column_sets > COLUMN_SETS_MAX) {
            *to = kl_reads_whole_table(table);
            return 1;
        }
        to[n_merged++] = x;
    }
    return n_merged;
}

void kl_reads_finish(struct kl_reads *r) {
    size_t n_merged = 0;
    if (r->n > 1) {
        qsort(r->all, r->n, sizeof(*r->all), compare_for_qsort);
    }
    for (size_t from = 0, to; from < r->n; from = to) {
        for (to = from + 1; to < r->n && r->all[to].columns.table == r->all[from].columns.table; to++) {
        }
        n_merged += merge_reads(&r->all[from], to - from, &r->all[n_merged]);
    }
    r->n = n_merged;
}

const struct kl_read *kl_reads_for_table(const struct kl_reads *r, uint32_t table, size_t *ret_n) {
    size_t from = 0;
    while (from < r->n && r->all[from].columns.table != table) {
        from++;
    }
    for (*ret_n = 0; from + *ret_n < r->n && r->all[from + *ret_n].columns.table == table; ++*ret_n) {
    }
    return *ret_n > 0 ? &r->all[from] : NULL;
}

void kl_reads_deinit(struct kl_reads *r) {
    free(r->all);
    free(r->tables);
}
