/* Converts the values of an access path into ranges of encoded keys (path_entries.h).
 *
 * Each value is first cast to its column's type. The cast is monotonic and does not change values that already have
 * that type, so "column >= value" implies "column >= cast value". A range may therefore be too wide but never too
 * narrow, and the statement's filter rejects the extra rows. Overlapping ranges are merged, so that no entry is read
 * twice. */
#include "sql/bind/table_expressions.h"
#include "sql/exec/join.h"
#include "sql/func/in_array.h"
#include "sql/plan/skip.h"
#include "storage/scan/path_entries.h"
#include "storage/scan/scan_internal.h"
#include "types/conform.h"

#include <math.h>
#include <stdlib.h>

#define NULL_TAG 2          /* the byte with which kl_index_encode encodes NULL; it sorts after all values */
#define TEXT_END_BYTES 2    /* length of the terminator of an encoded string */
#define EXACT_DOUBLE 0x1p53 /* from this magnitude on, several integers convert to the same double */

#define SKIP_MIN_ENTRIES 256 /* minimum number of index entries for a skip scan; smaller partitions are scanned */
/* number of distinct values of the index's first column that a skip scan always tries; for an uncached index, this is
 * also the maximum */
#define SKIP_BASE_VALUES 16
/* limit on distinct values for a cached index, provided that they average SKIP_ROWS entries each */
#define SKIP_MAX_VALUES 256
#define SKIP_ROWS 32

struct builder {
    struct kl__path_entries *entries;
    struct kl_eval *ev;
    struct kl_err *err;
    const struct kl_access_path *arm;
    const struct kl_index *index;       /* index that the current branch of an OR reads, or NULL for the primary key */
    struct kl_buf key;                  /* encoded key prefix, built from the key columns processed so far */
    size_t ends[KL_INDEX_COLS_MAX + 1]; /* ends[i] is the length of `key` before column i */
};

static struct kl_type col_type(const struct builder *b, size_t col) {
    const struct kl_table *t = b->entries->scan->table;
    return b->index ? kl_sql_index_type(t, b->index, col) : t->cols[t->pk[col]].type;
}

/* ---- values ---- */

/* Evaluates an expression into *ret. Returns KL_E_END if the result is NULL. */
static enum kl_rc eval_value(struct builder *b, const struct kl_expr *e, struct kl_val *ret) {
    enum kl_rc rc = kl_expr_eval(e, b->ev, ret, b->err);
    if (e->flags & KL_EXPR_SUBQUERY) {
        rc = kl_policy_filter_mask_error(rc, b->entries->scan->table, b->err);
    }
    KL_TRY(rc);
    return ret->null ? KL_E_END : KL_OK;
}

/* Casts *v to the column's type, and sets *ret_same to whether the value was preserved exactly. Returns KL_E_NOT_FOUND
 * if that type cannot represent the value. */
static enum kl_rc cast_value(struct builder *b, size_t col, struct kl_val *v, bool *ret_same) {
    struct kl_type type = kl_type_unmodified(col_type(b, col)); /* a bound may be rounded */
    struct kl_val original = *v;
    bool imprecise =
        kl_type_is_integer(type.id) && kl_type_is_float(original.type) && !(fabs(original.d) < EXACT_DOUBLE);
    if (imprecise || kl_val_cast(&original, type, KL_CAST_EXPLICIT, b->ev->arena, v, NULL) != KL_OK) {
        return KL_E_NOT_FOUND;
    }
    kl_expr_cmp_fn *cmp = kl_expr__cmp_fn((struct kl_type){.id = original.type}, type);
    *ret_same = cmp != NULL && cmp(&original, v) == 0;
    b->entries->exact &= *ret_same;
    return KL_OK;
}

/* Encodes the value as column `col` of b->key, replacing that column and all later ones. Returns KL_E_NOT_FOUND if the
 * key becomes longer or larger than any stored entry. */
static enum kl_rc encode_value(struct builder *b, size_t col, const struct kl_val *v) {
    struct kl_type type = col_type(b, col);
    b->key.len = b->ends[col];
    uint32_t any_scale = kl_type_has_any_scale(type);
    enum kl_rc rc =
        b->index ? kl_index_encode(v, 1, any_scale, &b->key, b->err) : kl_pk_encode(v, 1, any_scale, &b->key, b->err);
    if (rc == KL_E_TOO_LARGE || (rc == KL_OK && b->key.len > KL_PK_MAX - (b->index ? sizeof(int64_t) : 0))) {
        kl_err_clear(b->err);
        return KL_E_NOT_FOUND;
    }
    b->ends[col + 1] = b->key.len;
    return rc;
}

/* Evaluates and encodes the value of an equality condition on column `col`. Returns KL_E_END if no entry can have that
 * value. */
static enum kl_rc encode_equal(struct builder *b, size_t col, const struct kl_expr *e) {
    struct kl_val v;
    bool same;
    KL_TRY(eval_value(b, e, &v));
    enum kl_rc rc = cast_value(b, col, &v, &same);
    if (rc == KL_OK) {
        rc = encode_value(b, col, &v);
    }
    return rc == KL_E_NOT_FOUND ? KL_E_END : rc;
}

/* Encodes the equality conditions eq[from] to eq[to - 1] of the current OR branch or path, where eq[i] applies to
 * column i + shift. */
static enum kl_rc encode_equalities(struct builder *b, size_t from, size_t to, size_t shift) {
    for (size_t i = from; i < to; i++) {
        const struct kl_val null = kl_val_null(KL_T_NULL);
        bool is_null = b->arm->null_eqs >> i & 1;
        enum kl_rc rc = is_null ? encode_value(b, i + shift, &null) : encode_equal(b, i + shift, b->arm->eq[i]);
        if (rc == KL_E_NOT_FOUND) {
            return KL_E_END;
        }
        KL_TRY(rc);
    }
    return KL_OK;
}

/* ---- range bounds ---- */

/* Copies b->key into the arena. If `above` is set, returns instead the smallest key above all keys with that prefix.
 * ret->ptr is NULL if the key is empty or has no such successor. */
static enum kl_rc copy_key(struct builder *b, bool above, struct kl_slice *ret) {
    size_t len = b->key.len;
    while (above && len > 0 && (uint8_t)b->key.data[len - 1] == 0xff) {
        len--;
    }
    *ret = KL_SLICE_NONE;
    if (len == 0) {
        return KL_OK;
    }
    char *bytes = kl_arena_alloc(b->ev->arena, len);
    KL_TRY_ALLOC(bytes != NULL, b->err);
    memcpy(bytes, b->key.data, len);
    bytes[len - 1] = (char)(bytes[len - 1] + above);
    *ret = kl_slice(bytes, len);
    return KL_OK;
}

/* Returns true if the key is below the upper bound `to`. A bound with a NULL pointer is unlimited. */
static bool is_below(struct kl_slice key, struct kl_slice to) { return to.ptr == NULL || kl_slice_cmp(key, to) < 0; }

/* Raises the range's lower bound to b->key, or past that prefix if `above` is set. Returns KL_E_END if no key is above
 * the prefix. */
static enum kl_rc raise_lower_bound(struct builder *b, bool above, struct kl__key_range *r) {
    struct kl_slice from;
    KL_TRY(copy_key(b, above, &from));
    r->from = kl_slice_cmp(from, r->from) > 0 ? from : r->from;
    return above && from.ptr == NULL ? KL_E_END : KL_OK;
}

static enum kl_rc reduce_upper_bound(struct builder *b, bool above, struct kl__key_range *r) {
    struct kl_slice to;
    KL_TRY(copy_key(b, above, &to));
    r->to = to.ptr != NULL && is_below(to, r->to) ? to : r->to;
    return KL_OK;
}

/* Narrows the range to the strings that start with the literal prefix of a LIKE pattern. Returns KL_E_NOT_FOUND if that
 * prefix is empty or too long. */
static enum kl_rc apply_pattern(struct builder *b, size_t col, struct kl_val pattern, struct kl__key_range *r) {
    uint32_t len = 0;
    while (len < pattern.len && !strchr("%_\\", pattern.s[len])) {
        len++;
    }
    struct kl_val start = kl_val_text(kl_slice(pattern.s, len));
    if (len == 0) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(encode_value(b, col, &start));
    b->key.len -= TEXT_END_BYTES;
    KL_TRY(raise_lower_bound(b, false, r));
    return reduce_upper_bound(b, true, r);
}

/* Narrows the range by one bound on column `col`. If the cast rounded the value, the bound is treated as inclusive.
 * Returns KL_E_NOT_FOUND if the bound cannot narrow the range. */
static enum kl_rc apply_bound(struct builder *b, size_t col, const struct kl_access_bound *x, struct kl__key_range *r) {
    struct kl_val v;
    bool same;
    KL_TRY(eval_value(b, x->value, &v));
    if (x->op == KL_BOUND_LIKE) {
        return apply_pattern(b, col, v, r);
    }
    KL_TRY(cast_value(b, col, &v, &same));
    KL_TRY(encode_value(b, col, &v));
    bool strict = same && (x->op == KL_BOUND_GT || x->op == KL_BOUND_LT);
    return x->op == KL_BOUND_GT || x->op == KL_BOUND_GE ? raise_lower_bound(b, strict, r)
                                                        : reduce_upper_bound(b, !strict, r);
}

static void add_range(struct kl__path_entries *x, struct kl__path_range r) {
    if (is_below(r.keys.from, r.keys.to)) {
        KL_GROW(x->ranges, x->ranges_cap, x->n_ranges + 1);
        x->ranges[x->n_ranges++] = r;
    }
}

/* Adds the range of entries that start with the n_cols columns in b->key and satisfy the bounds on the next column.
 * Returns KL_E_END if no entry can match. */
static enum kl_rc add_bounded(struct builder *b, size_t n_cols, size_t n_bounds) {
    struct kl__path_range r = {
        .index = b->arm->index_id, .prefix = b->ends[KL_MIN(kl__order_column(b->entries->path), n_cols)]};
    bool narrowed = n_cols > 0 || (b->index && kl_index_is_partial(b->index));
    b->key.len = b->ends[n_cols];
    KL_TRY(copy_key(b, false, &r.keys.from));
    if (b->index && n_bounds > 0) { /* exclude NULLs, which sort last and match no bound */
        kl_buf_u8(&b->key, NULL_TAG);
    }
    KL_TRY(copy_key(b, !b->index || n_bounds == 0, &r.keys.to));
    for (size_t i = 0; i < n_bounds; i++) {
        const struct kl_access_bound *x = &b->arm->bounds[i];
        enum kl_rc rc = x->op == KL_BOUND_NOT_NULL ? KL_OK : apply_bound(b, n_cols, x, &r.keys);
        KL_TRY(kl_ignore_missing(rc));
        b->entries->exact &= rc == KL_OK;
        narrowed |= rc == KL_OK && (x->op != KL_BOUND_NOT_NULL || b->index);
    }
    b->entries->unbounded |= !narrowed;
    add_range(b->entries, r);
    return KL_OK;
}

/* ---- IN lists ---- */

/* Adds the range for one value of the IN list. The value is already encoded in b->key. */
static enum kl_rc add_value(struct builder *b) {
    const struct kl_access_path *p = b->arm;
    KL_TRY(encode_equalities(b, p->n_eq, p->n_eq + p->n_eq_after, 1));
    return add_bounded(b, p->n_eq + 1 + p->n_eq_after, p->n_bounds);
}

/* Adds a key range for each value in `keys`, or for each value in the IN list of the current OR branch or path if
 * `keys` is NULL. */
static enum kl_rc add_listed(struct builder *b, const struct kl_range_values *keys) {
    const struct kl_access_path *p = b->arm;
    for (size_t i = 0; i < (keys ? keys->n_in : p->n_in); i++) {
        enum kl_rc rc = keys ? encode_value(b, p->n_eq, &keys->in[i]) : encode_equal(b, p->n_eq, p->in[i]);
        if (rc == KL_OK) {
            rc = add_value(b);
        }
        if (rc != KL_OK && rc != KL_E_END && rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    return KL_OK;
}

static enum kl_rc add_array(struct builder *b, struct kl_type type) {
    const struct kl_expr_set *set;
    KL_TRY(kl_in_array_elements(b->arm->in_set, b->ev, &set, b->err));
    struct kl_val *vals = KL_ARENA_ARRAY(b->ev->arena, struct kl_val, set->n + 1);
    struct kl_range_values keys = {.in = vals};
    KL_TRY_ALLOC(vals != NULL, b->err);
    for (size_t i = 0; i < set->n; i++) {
        /* skip values that cannot be cast, such as integers too large for the column */
        keys.n_in += kl_val_cast(&set->vals[i], type, KL_CAST_EXPLICIT, b->ev->arena, &vals[keys.n_in], NULL) == KL_OK;
    }
    return add_listed(b, &keys);
}

/* Adds a range for each value of an array or subquery. If a policy subquery's result is too large to materialize, it
 * does not narrow the range, and the policy filter checks each row instead. */
static enum kl_rc add_set(struct builder *b) {
    const struct kl_expr *e = b->arm->in_set;
    struct kl_type type = col_type(b, b->arm->n_eq);
    const struct kl_set *set;
    struct kl_range_values keys;
    if (kl_expr_is_in_array(e)) {
        return add_array(b, type);
    }
    if (e->kind == KL_EXPR_KIND_QUERY) {
        KL_TRY(kl_query_keys(e, b->ev, type, b->ev->arena, &keys, b->err));
        return add_listed(b, &keys);
    }
    enum kl_rc rc = kl_subquery_set(b->ev, e->index, &set, b->err);
    if (rc == KL_E_TOO_LARGE) {
        kl_err_clear(b->err);
        b->entries->unmerged |= b->entries->path->n_merged > 0;
        return add_bounded(b, b->arm->n_eq, 0);
    }
    KL_TRY(rc);
    KL_TRY_ALLOC(kl_set_keys(set, b->ev->subqueries->plan->subqueries[e->index], type, b->ev->arena, &keys), b->err);
    return add_listed(b, &keys);
}

/* ---- skip scans ---- */

/* Returns the encoded length of the key's first column (kv/pk.c). For a corrupt key, the result can exceed the key's
 * length. */
static size_t first_column_len(const struct builder *b, struct kl_slice key) {
    static const uint8_t fixed[KL_REPR_FLOATS + 1] = {[KL_REPR_BOOL] = 1,
        [KL_REPR_INT16] = 2,
        [KL_REPR_INT32] = 4,
        [KL_REPR_INT64] = 8,
        [KL_REPR_FLOAT32] = 4,
        [KL_REPR_FLOAT64] = 8,
        [KL_REPR_DECIMAL] = 16,
        [KL_REPR_INTERVAL] = 16,
        [KL_REPR_UUID] = 16};
    size_t at = b->index != NULL, size = fixed[kl_type_repr(col_type(b, 0).id)];
    if (b->index && key.len > 0 && key.ptr[0] == NULL_TAG) {
        return at;
    }
    if (kl_type_has_any_scale(col_type(b, 0))) {
        return at + KL_DEC_KEY_BYTES;
    }
    while (size == 0 && at + 1 < key.len && (key.ptr[at] != 0 || key.ptr[at + 1] != 0)) {
        at++;
    }
    return at + (size > 0 ? size : TEXT_END_BYTES);
}

/* Decides whether a skip scan should continue after finding n distinct values below `upto`. Returns KL_E_DECLINED if
 * further seeks are likely to cost more than they save. */
static enum kl_rc check_skips(struct builder *b, struct kl__entries *entries, size_t n, struct kl_slice upto) {
    uint64_t wanted = n == 0 ? SKIP_MIN_ENTRIES : n * SKIP_ROWS, found;
    if (n % SKIP_BASE_VALUES != 0) {
        return KL_OK;
    }
    if (n > 0 && (n >= SKIP_MAX_VALUES || !kl__entries_in_memory(entries))) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl__entries_count(entries, (struct kl__key_range){.to = upto}, wanted, &found, b->err));
    return kl_eval_pick(b->ev, 8, found == wanted) != 0 ? KL_OK : KL_E_DECLINED;
}

/* Adds a range for each distinct value of the index's first column, finding each value with a seek past the previous
 * one. Returns KL_E_DECLINED if there are too many values. */
static enum kl_rc add_each_value(struct builder *b) {
    struct kl__entries *entries = b->entries->open[0].entries;
    struct kl__cursor *cursor = &b->entries->cursor;
    struct kl__key_range rest = {0};
    for (size_t n = 0; n == 0 || rest.from.ptr != NULL; n++) {
        const struct kl__entry *first;
        KL_TRY(check_skips(b, entries, n, rest.from));
        kl__cursor_seek(cursor, entries, rest, false);
        KL_TRY(kl__cursor_next(cursor, &first, b->err));
        b->ends[1] = first_column_len(b, first->key);
        if (b->ends[1] > KL_MIN(first->key.len, (size_t)KL_PK_MAX)) {
            return KL_E_DECLINED;
        }
        kl_buf_clear(&b->key);
        kl_buf_append(&b->key, first->key.ptr, b->ends[1]);
        KL_TRY(copy_key(b, true, &rest.from));
        enum kl_rc rc = add_value(b);
        if (rc != KL_OK && rc != KL_E_END) {
            return rc;
        }
    }
    return KL_OK;
}

/* Adds the ranges of a skip scan. If skipping is not worthwhile, adds one unbounded range instead, which the cost
 * comparison never chooses. */
static enum kl_rc add_skipping(struct builder *b) {
    enum kl_rc rc = add_each_value(b);
    if (rc != KL_E_DECLINED) {
        return rc;
    }
    b->entries->n_ranges = 0;
    return add_bounded(b, 0, 0);
}

/* ---- all ranges of a path ---- */

/* Adds the key ranges of one branch of an OR, or of the whole access path if it has no branches. Returns KL_E_END if
 * the branch has no further entries. */
static enum kl_rc add_arm(struct builder *b, const struct kl_access_path *arm) {
    bool applies;
    b->arm = arm;
    b->index = arm->index_id ? kl_table_index(b->entries->scan->table, arm->index_id) : NULL;
    if (arm->index_id && !b->index) {
        return KL_E_STALE_PLAN;
    }
    if (b->index && kl_index_is_computed(b->index)) {
        const struct kl_table_expressions *bound; /* col_type needs them */
        KL_TRY(kl_sql_table_expressions(b->entries->scan->table, &bound, b->err));
    }
    KL_TRY(kl_expr_test_row(arm->when, b->ev, &applies, b->err));
    if (!applies) {
        return KL_E_END;
    }
    KL_TRY(encode_equalities(b, 0, arm->n_eq, 0));
    if (arm->n_in > 0) {
        return add_listed(b, NULL);
    }
    if (kl_access_skips(arm)) {
        return add_skipping(b);
    }
    if (arm->in_set) {
        return add_set(b);
    }
    return add_bounded(b, arm->n_eq, arm->n_bounds);
}

static int compare_ranges(const void *a, const void *b) {
    const struct kl__path_range *x = a, *y = b;
    return x->index != y->index ? (x->index > y->index) - (x->index < y->index)
                                : kl_slice_cmp(x->keys.from, y->keys.from);
}

static void merge_overlapping(struct kl__path_entries *x) {
    struct kl__path_range *last = x->ranges;
    qsort(x->ranges, x->n_ranges, sizeof(*x->ranges), compare_ranges);
    for (const struct kl__path_range *r = x->ranges + 1; r < x->ranges + x->n_ranges; r++) {
        if (r->index != last->index || !is_below(r->keys.from, last->keys.to)) {
            *++last = *r;
        } else if (last->keys.to.ptr != NULL && is_below(last->keys.to, r->keys.to)) {
            last->keys.to = r->keys.to;
        }
    }
    x->n_ranges = (size_t)(last - x->ranges) + 1;
}

/* Splits each range at the point where the first sort column becomes NULL, and moves the NULL parts before all other
 * ranges. */
static enum kl_rc move_nulls(struct builder *b) {
    struct kl__path_entries *x = b->entries;
    size_t n = x->n_ranges;
    for (size_t i = 0; i < 2 * n; i++) {
        struct kl__path_range r = x->ranges[i % n];
        kl_buf_clear(&b->key);
        kl_buf_slice(&b->key, kl_slice(r.keys.from.ptr, r.prefix));
        kl_buf_u8(&b->key, NULL_TAG);
        if (i < n) {
            KL_TRY(raise_lower_bound(b, false, &r.keys));
        } else {
            KL_TRY(reduce_upper_bound(b, false, &r.keys));
        }
        add_range(x, r);
    }
    x->n_ranges -= n;
    memmove(x->ranges, x->ranges + n, x->n_ranges * sizeof(*x->ranges));
    return KL_OK;
}

enum kl_rc kl__key_ranges(struct kl__path_entries *x, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_access_path *p = x->path;
    /* The key buffer is large enough for the preceding columns plus the worst case, a string of zero bytes that all
     * need escaping. Such a key is rejected as too long after it has been encoded. */
    char key_buf[3 * KL_PK_MAX + 8];
    struct builder b = {.entries = x, .ev = ev, .err = err, .key = kl_buf_on(key_buf, sizeof(key_buf))};
    x->n_ranges = 0;
    x->exact = p->exact;
    x->unbounded = x->unmerged = false;
    for (size_t i = 0; i < KL_MAX(p->n_arms, (size_t)1); i++) {
        enum kl_rc rc = add_arm(&b, p->n_arms > 0 ? &p->arms[i] : p);
        if (rc != KL_OK && rc != KL_E_END) {
            return rc;
        }
    }
    if (x->n_ranges > 1) {
        merge_overlapping(x);
    }
    return p->nulls_moved && x->n_ranges > 0 && !x->unmerged ? move_nulls(&b) : KL_OK;
}

/* ---- predicate ranges ---- */

/* A column's value range that cannot be allocated or evaluated is omitted, because the ranges only serve to skip
 * rows. */
const struct kl_range_values *kl__path_ranges(struct kl_engine *e, const struct kl_table *t,
    const struct kl_access_path *path, struct kl_eval *ev, const struct kl_range_values *more) {
    for (size_t i = 0; i < path->n_filter_ranges && (t->type == KL_TABLE_SYSTEM || kl__may_have_segments(e, t->id));
         i++) {
        struct kl_range_values *d = KL_ARENA_NEW(ev->arena, struct kl_range_values);
        if (d && kl_sql_eval_range(&path->filter_ranges[i], t, ev, d, NULL) == KL_OK) {
            d->next = more;
            more = d;
        }
    }
    return more;
}
