/* Notes the rows on which a result depends. See reads.h. */
#include "sql/exec/reads.h"

#include "sql/exec/join.h"
#include "sql/exec/subquery.h"
#include "sql/expr/node.h"
#include "sql/func/func.h"
#include "sql/plan/step.h"

#include <stdlib.h>

/* Past one of these, a table is read as a whole. They bound the memory of a run, and the work of a writer. */
#define NOTES_MAX 4096
#define READS_MAX 1024
#define SHAPES_MAX 8

struct kl_reads_table {
    uint32_t id;
    size_t n_notes;
};

/* ---- values as numbers ---- */

static uint64_t order_of_double(double d) {
    uint64_t bits;
    d = d == 0 ? 0 : d; /* no negative zero */
    memcpy(&bits, &d, sizeof(bits));
    if (d != d) { /* above everything */
        return UINT64_MAX;
    }
    return bits >> 63 ? ~bits : bits | 1ull << 63;
}

uint64_t kl_value_order(const struct kl_val *v) {
    uint64_t order = 0;
    if (v->null) {
        return UINT64_MAX;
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
    case KL_REPR_TEXT: /* the first eight bytes */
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

static uint64_t add_to_key(uint64_t key, const struct kl_val *v) {
    return ((key << 23 | key >> 41) ^ kl_val_hash(v)) * 0x9E3779B97F4A7C15u;
}

void kl_reads_locate(
    const struct kl_read_shape *s, const struct kl_val *vals, int64_t seq, uint64_t *ret_key, uint64_t *ret_at) {
    const struct kl_val seq_val = kl_val_i64(seq);
    *ret_key = 0;
    for (size_t i = 0; i < s->n_cols; i++) {
        *ret_key = add_to_key(*ret_key, &vals[s->cols[i]]);
    }
    *ret_at = s->range_col == KL_READ_NO_RANGE ? 0
              : s->range_col == KL_COL_SEQ     ? kl_value_order(&seq_val)
                                               : kl_value_order(&vals[s->range_col]);
}

/* ---- reads ---- */

struct kl_read kl_reads_whole(uint32_t table) {
    return (struct kl_read){.shape = {.table = table, .range_col = KL_READ_NO_RANGE}, .hi = UINT64_MAX};
}

static bool is_whole(const struct kl_read *x) { return x->shape.n_cols == 0 && x->shape.range_col == KL_READ_NO_RANGE; }

static int compare_numbers(uint64_t a, uint64_t b) { return (a > b) - (a < b); }

static int compare_shapes(const struct kl_read *a, const struct kl_read *b) {
    return memcmp(&a->shape, &b->shape, sizeof(a->shape));
}

static int compare_keys(const struct kl_read *a, const struct kl_read *b) {
    int c = compare_shapes(a, b);
    return c != 0 ? c : compare_numbers(a->key, b->key);
}

int kl_reads_cmp(const struct kl_read *a, const struct kl_read *b) {
    int c = compare_keys(a, b);
    return c != 0 ? c : a->lo != b->lo ? compare_numbers(a->lo, b->lo) : compare_numbers(a->hi, b->hi);
}

bool kl_reads_cover(const struct kl_read *a, size_t n_a, const struct kl_read *b, size_t n_b) {
    if (n_a == 1 && is_whole(a)) {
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

/* ---- from conditions to reads ---- */

bool kl_sql__reads_clock(const struct kl_expr *e) {
    bool reads = e->kind == KL_EXPR_KIND_CALL && e->func->flags & KL_FUNC_STABLE && !(e->func->flags & KL_FUNC_SESSION);
    for (uint32_t i = 0; !reads && i < e->n_args; i++) {
        reads = kl_sql__reads_clock(e->args[i]);
    }
    return reads;
}

static bool is_outer_value(const struct kl_expr *e) { return e->flags & (KL_EXPR_ROW | KL_EXPR_GIVEN); }

/* Outer rows and subqueries may bring the clock along. */
static bool may_read_clock(const struct kl_expr *e) {
    return e != NULL && (is_outer_value(e) || e->flags & (KL_EXPR_QUERY | KL_EXPR_SUBQUERY) || kl_sql__reads_clock(e));
}

static bool moves_with_clock(const struct kl_predicate_range *d) {
    bool moves = may_read_clock(d->lo) || may_read_clock(d->hi) || d->in_set != NULL;
    for (size_t i = 0; !moves && i < d->n_in; i++) {
        moves = may_read_clock(d->in[i]);
    }
    return moves;
}

/* Whether a column is equal to a value of the outer row. Lists would be noted again for each such row. */
static bool is_tied(const struct kl_access_path *path) {
    for (size_t i = 0; i < path->n_filter_ranges; i++) {
        if (path->filter_ranges[i].n_in == 1 && is_outer_value(path->filter_ranges[i].in[0])) {
            return true;
        }
    }
    return false;
}

/* False: it says nothing. A failure is left to the query, which meets it too if it needs the value. */
static bool eval_range(
    const struct kl_predicate_range *d, const struct kl_table *t, struct kl_eval *ev, struct kl_range_values *ret) {
    const struct kl_set *set;
    struct kl_err ignored = {0};
    if (d->in_set != NULL && ev->reads->has_large_set) {
        return false;
    }
    if (d->in_set != NULL && d->in_set->kind == KL_EXPR_KIND_QUERY) {
        *ret = (struct kl_range_values){.col = d->col};
        ev->reads->has_large_set = ev->joins == NULL ||
                                   kl_query_keys(d->in_set, ev, t->cols[d->col].type, ev->arena, ret, &ignored) != KL_OK ||
                                   ret->n_in > READS_MAX;
        return !ev->reads->has_large_set;
    }
    if (d->in_set != NULL && ev->subqueries != NULL) { /* a guard gets along with lookups, which do not say who passes */
        ev->reads->has_large_set = kl_subquery_set(ev, d->in_set->index, &set, &ignored) != KL_OK || set->n > NOTES_MAX;
    }
    return kl_sql_eval_range(d, t, ev, ret, &ignored) == KL_OK && ret->col >= 0;
}

/* What the conditions on one table say: a read, for each value of the list if there is one. */
struct note {
    struct kl_read read;
    struct kl_range_values list; /* n_in 0: none */
    bool is_closed;              /* its range has two bounds */
};

/* Of several lists the longest is kept, of several ranges the first with two bounds. What is left out only widens. */
static void add_range(struct note *x, const struct kl_range_values *v) {
    struct kl_read_shape *s = &x->read.shape;
    const struct kl_val null = kl_val_null(KL_T_NULL);
    if (v->n_in == 1 || v->null == KL_RANGE_NULL) {
        if (s->n_cols < KL_READ_COLS_MAX - 1) { /* one is left for the list */
            s->cols[s->n_cols++] = v->col;
            x->read.key = add_to_key(x->read.key, v->null == KL_RANGE_NULL ? &null : &v->in[0]);
        }
    } else if (v->n_in > 1) {
        x->list = v->n_in > x->list.n_in && v->n_in <= READS_MAX ? *v : x->list;
    } else if (v->null == KL_RANGE_VALUE && !(v->lo.null && v->hi.null) && !x->is_closed) {
        s->range_col = v->col;
        x->read.lo = v->lo.null ? 0 : kl_value_order(&v->lo);
        x->read.hi = kl_value_order(&v->hi);
        x->is_closed = !v->lo.null && !v->hi.null;
    }
}

/* False: no row can meet them. */
static bool add_ranges(
    struct note *x, struct kl_eval *ev, const struct kl_table *t, const struct kl_access_path *path) {
    bool tied = is_tied(path);
    for (size_t i = 0; i < path->n_filter_ranges; i++) {
        const struct kl_predicate_range *d = &path->filter_ranges[i];
        struct kl_range_values v;
        if ((ev->reads->clock_lets_in && moves_with_clock(d)) || (tied && (d->n_in > 1 || d->in_set != NULL))) {
            continue;
        }
        if (!eval_range(d, t, ev, &v)) {
            continue;
        }
        if (v.none) {
            return false;
        }
        add_range(x, &v);
    }
    return true;
}

static struct kl_reads_table *find_table(struct kl_reads *r, uint32_t id) {
    for (size_t i = 0; i < r->n_tables; i++) {
        if (r->tables[i].id == id) {
            return &r->tables[i];
        }
    }
    KL_GROW(r->tables, r->cap_tables, r->n_tables + 1);
    r->tables[r->n_tables] = (struct kl_reads_table){.id = id};
    return &r->tables[r->n_tables++];
}

static void append_read(struct kl_reads *r, struct kl_read x) {
    struct kl_reads_table *table = find_table(r, x.shape.table);
    if (table->n_notes++ == NOTES_MAX) {
        x = kl_reads_whole(table->id);
        x.step = KL_READ_NO_STEP;
    }
    if (table->n_notes <= NOTES_MAX + 1) {
        KL_GROW(r->all, r->cap, r->n + 1);
        r->all[r->n++] = x;
    }
}

static void append_note(struct kl_reads *r, struct note *x) {
    if (x->list.n_in == 0) {
        append_read(r, x->read);
        return;
    }
    x->read.shape.cols[x->read.shape.n_cols++] = x->list.col;
    for (size_t i = 0; i < x->list.n_in; i++) {
        struct kl_read one = x->read;
        one.key = add_to_key(one.key, &x->list.in[i]);
        append_read(r, one);
    }
}

void kl_reads_note(struct kl_eval *ev, const struct kl_table *t, const struct kl_access_path *path, int step) {
    struct note x = {.read = kl_reads_whole(t->id)};
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    if (find_table(ev->reads, t->id)->n_notes > NOTES_MAX) {
        return;
    }
    x.read.shape.version = t->version;
    x.read.step = path != NULL ? step : KL_READ_NO_STEP;
    /* Which rows a vector index finds depends on all others. */
    if (path == NULL || path->nearest != NULL || add_ranges(&x, ev, t, path)) {
        append_note(ev->reads, &x);
    }
    kl_arena_rewind(ev->arena, mark);
}

/* ---- LIMIT ---- */

/* The step and the column that a slot of the query's row comes from. False: rows of that step matter wherever they
 * stand in the order, as one that is left out would come back as NULLs. */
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

void kl_reads_end_at(struct kl_reads *r, size_t mark, const struct kl_select *sel, const struct kl_val *last) {
    const struct kl_order_key *k = &sel->order[0];
    int step;
    int16_t col;
    if (last->null || !find_column(sel, k->expr->index, &step, &col) || (col < 0 && col != KL_COL_SEQ)) {
        return;
    }
    if (!k->descending && k->nulls_first && kl_expr_nullable(k->expr)) { /* NULLs lie at the other end */
        return;
    }
    uint64_t at = kl_value_order(last), lo = k->descending ? at : 0, hi = k->descending ? UINT64_MAX : at;
    for (size_t i = sel->n_steps > 0 ? mark : 0; i < r->n; i++) { /* the only table was noted before the run */
        struct kl_read *x = &r->all[i];
        if (x->step == step) {
            x->lo = x->shape.range_col == col ? KL_MAX(x->lo, lo) : lo;
            x->hi = x->shape.range_col == col ? KL_MIN(x->hi, hi) : hi;
            x->shape.range_col = col;
        }
    }
}

/* ---- after the run ---- */

static int compare_for_qsort(const void *a, const void *b) { return kl_reads_cmp(a, b); }

/* The sorted reads of one table, written to `to`, which does not lie behind them. Returns how many. */
static size_t merge_reads(const struct kl_read *from, size_t n, struct kl_read *to) {
    uint32_t table = from->shape.table;
    size_t kept = 0, n_shapes = 0;
    for (size_t i = 0; i < n; i++) {
        const struct kl_read x = from[i];
        struct kl_read *before = kept > 0 ? &to[kept - 1] : NULL;
        if (x.lo > x.hi) {
            continue;
        }
        if (before != NULL && compare_keys(before, &x) == 0 && x.lo <= before->hi) {
            before->hi = KL_MAX(before->hi, x.hi);
            continue;
        }
        n_shapes += before == NULL || compare_shapes(before, &x) != 0;
        if (is_whole(&x) || kept == READS_MAX || n_shapes > SHAPES_MAX) {
            *to = kl_reads_whole(table);
            return 1;
        }
        to[kept++] = x;
    }
    return kept;
}

void kl_reads_finish(struct kl_reads *r) {
    size_t kept = 0;
    if (r->n > 1) {
        qsort(r->all, r->n, sizeof(*r->all), compare_for_qsort);
    }
    for (size_t from = 0, to; from < r->n; from = to) {
        for (to = from + 1; to < r->n && r->all[to].shape.table == r->all[from].shape.table; to++) {
        }
        kept += merge_reads(&r->all[from], to - from, &r->all[kept]);
    }
    r->n = kept;
}

const struct kl_read *kl_reads_of(const struct kl_reads *r, uint32_t table, size_t *ret_n) {
    size_t from = 0;
    while (from < r->n && r->all[from].shape.table != table) {
        from++;
    }
    for (*ret_n = 0; from + *ret_n < r->n && r->all[from + *ret_n].shape.table == table; ++*ret_n) {
    }
    return *ret_n > 0 ? &r->all[from] : NULL;
}

void kl_reads_deinit(struct kl_reads *r) {
    free(r->all);
    free(r->tables);
}
