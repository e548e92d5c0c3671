/* Array functions and operators. The binder has cast all arrays and elements of a call to one element type. */
#include "sql/expr/expr_in.h"
#include "sql/expr/key.h"
#include "sql/func/array.h"
#include "sql/func/family.h"
#include "sql/func/item_cache.h"
#include "types/array.h"

#define ELEMENT_STEPS 20 /* CPU steps charged for decoding, comparing or copying one element */
#define EXTENSION_MAX 1000000
#define SEEK_MAX 16 /* so many elements are skipped as fast as an index is found */

/* Reads the next element, and charges CPU steps for it. Returns false after the last one, and also if the budget is
 * exhausted, in which case the call of the function fails. */
static bool next_element(struct kl_array_reader *r, struct kl_val *ret) {
    return kl_steps_spend(ELEMENT_STEPS, NULL) == KL_OK && kl_array_next(r, ret);
}

static struct kl_array_builder result_builder(const struct kl_expr *e, struct kl_eval *ev) {
    return (struct kl_array_builder){.arena = ev->arena, .element = kl_array_element(e->type).id};
}

/* Compares the elements of a function's first argument with its second argument, one after another. */
struct matcher {
    struct kl_array_reader keys;
    struct kl_val wanted;
};

static enum kl_rc matcher_init(
    struct matcher *m, const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, struct kl_err *err) {
    struct kl_val keys = args[0];
    KL_TRY(kl_eval_key(ev, e->args[0]->type, KL_KEY_EQUALITY, &keys, err));
    *m = (struct matcher){.keys = kl_array_read(&keys), .wanted = args[1]};
    return kl_eval_key(ev, e->args[1]->type, KL_KEY_EQUALITY, &m->wanted, err);
}

/* Returns true if the next element is not distinct from the wanted value. */
static bool next_matches(struct matcher *m) {
    struct kl_val key;
    if (!kl_array_next(&m->keys, &key)) {
        return false;
    }
    return key.null || m->wanted.null ? key.null == m->wanted.null : kl_val_cmp(&key, &m->wanted) == 0;
}

static int32_t upper_bound(struct kl_array_dimension d) { return d.lower + d.length - 1; }

/* ---- dimensions ---- */

/* Finds the dimension that the optional second argument selects. Returns false if the array does not have it. */
static bool find_dimension(const struct kl_expr *e, const struct kl_val *args, struct kl_array_dimension *ret) {
    struct kl_array_shape shape = kl_array_read(&args[0]).shape;
    int64_t number = e->n_args > 1 ? args[1].i : 1;
    bool exists = number >= 1 && number <= shape.n;
    *ret = shape.dims[exists ? number - 1 : 0];
    return exists;
}

/* Without a dimension, which PostgreSQL requires, an empty array has the length 0. */
enum kl_rc kl_func__array_length(KL_FUNC_ARGS) {
    struct kl_array_dimension d;
    *ret = find_dimension(e, args, &d) || e->n_args == 1 ? kl_val_int(KL_T_INT, d.length) : *ret;
    return KL_OK;
}

enum kl_rc kl_func__array_lower(KL_FUNC_ARGS) {
    struct kl_array_dimension d;
    *ret = find_dimension(e, args, &d) ? kl_val_int(KL_T_INT, d.lower) : *ret;
    return KL_OK;
}

enum kl_rc kl_func__array_upper(KL_FUNC_ARGS) {
    struct kl_array_dimension d;
    *ret = find_dimension(e, args, &d) ? kl_val_int(KL_T_INT, upper_bound(d)) : *ret;
    return KL_OK;
}

enum kl_rc kl_func__array_ndims(KL_FUNC_ARGS) {
    unsigned n = kl_array_read(&args[0]).shape.n;
    *ret = n > 0 ? kl_val_int(KL_T_INT, n) : *ret;
    return KL_OK;
}

enum kl_rc kl_func__array_dims(KL_FUNC_ARGS) {
    struct kl_array_shape shape = kl_array_read(&args[0]).shape;
    struct kl_buf out = kl_func__buf(ev);
    for (unsigned i = 0; i < shape.n; i++) {
        kl_buf_printf(&out, "[%d:%d]", shape.dims[i].lower, upper_bound(shape.dims[i]));
    }
    return shape.n > 0 ? kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err) : KL_OK;
}

enum kl_rc kl_func__cardinality(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, (int64_t)kl_array_read(&args[0]).count);
    return KL_OK;
}

/* ---- subscripts ---- */

enum kl_rc kl_func__array_subscript(KL_FUNC_ARGS) {
    struct kl_array_reader r = kl_array_read(&args[0]);
    uint64_t offset = 0;
    if (r.shape.n != e->n_args - 1) {
        return KL_OK;
    }
    for (unsigned i = 0; i < r.shape.n; i++) {
        struct kl_array_dimension d = r.shape.dims[i];
        if (args[i + 1].i < d.lower || args[i + 1].i > upper_bound(d)) {
            return KL_OK;
        }
        offset = offset * (uint64_t)d.length + (uint64_t)(args[i + 1].i - d.lower);
    }

    /* Elements of a fixed size need no index. */
    bool is_far = offset > SEEK_MAX && kl_type_repr(r.element) >= KL_REPR_TEXT;
    const struct kl_item_index *index = is_far ? kl_item_cache_get(args[0]) : NULL;
    if (index != NULL) {
        kl_reader_init(&r.rest, index->items[offset].value);
    } else {
        KL_TRY(kl_eval_charge(ev, ELEMENT_STEPS * kl_array_seek(&r, offset), err));
    }
    kl_array_next(&r, ret);
    return KL_OK;
}

/* Replaces an element of a column's array, which is extended with NULLs if the subscript is beyond its end. */
enum kl_rc kl_func__array_assign(KL_FUNC_ARGS) {
    struct kl_array_builder out = result_builder(e, ev);
    struct kl_array_reader r = kl_array_read(&args[0]);
    if (args[1].null) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "array subscript in assignment must not be null");
    }
    if (args[1].i < 1 || (r.count == 0 && args[1].i != 1)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "an array in a column must start at index 1");
    }
    if (args[1].i > (int64_t)r.count + EXTENSION_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "an assignment can extend an array by at most %d elements", EXTENSION_MAX);
    }
    for (int64_t i = 1; i <= KL_MAX(args[1].i, (int64_t)r.count) && !out.bytes.failed; i++) {
        struct kl_val v = kl_val_null(out.element);
        KL_TRY(kl_eval_charge(ev, ELEMENT_STEPS, err));
        kl_array_next(&r, &v);
        kl_array_add(&out, i == args[1].i ? &args[2] : &v);
    }
    return kl_array_finish(&out, NULL, ret, err);
}

/* The array is followed by the lower and upper bounds of its leading dimensions. */
enum kl_rc kl_func__array_slice(KL_FUNC_ARGS) {
    struct kl_array_builder out = result_builder(e, ev);
    struct kl_array_reader r = kl_array_read(&args[0]);
    struct kl_array_shape shape = r.shape;
    int64_t skipped[KL_ARRAY_MAX_DIMENSIONS];
    unsigned n_ranges = e->n_args / 2;
    for (unsigned i = 0; i < shape.n; i++) {
        int64_t from = shape.dims[i].lower, to = upper_bound(shape.dims[i]);
        if (i < n_ranges) {
            from = KL_MAX(from, args[2 * i + 1].i);
            to = KL_MIN(to, args[2 * i + 2].i);
        }
        if (from > to || n_ranges > shape.n) {
            return kl_array_finish(&out, NULL, ret, err);
        }
        skipped[i] = from - shape.dims[i].lower;
        shape.dims[i] = (struct kl_array_dimension){(int32_t)(to - from + 1), 1};
    }
    struct kl_val v;
    for (int64_t offset = 0; next_element(&r, &v); offset++) {
        bool is_inside = true;
        int64_t rest = offset;
        for (unsigned i = shape.n; i-- > 0; rest /= r.shape.dims[i].length) {
            int64_t index = rest % r.shape.dims[i].length - skipped[i];
            is_inside &= index >= 0 && index < shape.dims[i].length;
        }
        if (is_inside) {
            kl_array_add(&out, &v);
        }
    }
    return kl_array_finish(&out, &shape, ret, err);
}

/* ---- concatenation ---- */

/* Completes a one-dimensional result that has the lower bound of the array `like`. */
static enum kl_rc finish_like(
    struct kl_array_builder *out, const struct kl_val *like, struct kl_val *ret, struct kl_err *err) {
    struct kl_array_shape shape = kl_array_read(like).shape;
    if (shape.n > 1) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_DATA_EXCEPTION, "argument must be empty or one-dimensional array");
    }
    shape.dims[0].length = (int32_t)out->count;
    return kl_array_finish(out, shape.n > 0 ? &shape : NULL, ret, err);
}

enum kl_rc kl_func__array_append(KL_FUNC_ARGS) {
    struct kl_array_builder out = result_builder(e, ev);
    kl_array_add_all(&out, &args[0]);
    kl_array_add(&out, &args[1]);
    return finish_like(&out, &args[0], ret, err);
}

enum kl_rc kl_func__array_prepend(KL_FUNC_ARGS) {
    struct kl_array_builder out = result_builder(e, ev);
    kl_array_add(&out, &args[0]);
    kl_array_add_all(&out, &args[1]);
    return finish_like(&out, &args[1], ret, err);
}

/* An operand with one dimension fewer than the other becomes one item of the outer dimension. */
enum kl_rc kl_sql__concat_arrays(
    const struct kl_val args[2], struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    struct kl_array_shape l = kl_array_read(&args[0]).shape, r = kl_array_read(&args[1]).shape;
    if (l.n == 0 || r.n == 0) {
        *ret = args[l.n == 0 && !args[1].null];
        return KL_OK;
    }
    struct kl_array_shape shape = l.n >= r.n ? l : r, other = l.n >= r.n ? r : l;
    shape.dims[0].length += l.n == r.n ? other.dims[0].length : 1;
    other.dims[0] = l.n == r.n ? shape.dims[0] : other.dims[0];
    if (!kl_array_shape_matches(&shape, l.n != r.n, &other)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_ARRAY_SUBSCRIPT_ERROR, "cannot concatenate incompatible arrays");
    }
    struct kl_array_builder out = {.arena = arena, .element = kl_array_read(&args[0]).element};
    kl_array_add_all(&out, &args[0]);
    kl_array_add_all(&out, &args[1]);
    return kl_array_finish(&out, &shape, ret, err);
}

enum kl_rc kl_func__array_cat(KL_FUNC_ARGS) { return kl_sql__concat_arrays(args, ev->arena, ret, err); }

/* ---- searching ---- */

/* Opens the first argument of a function that requires at most one dimension. */
static enum kl_rc read_flat(
    const struct kl_expr *e, const struct kl_val *args, struct kl_array_reader *ret, struct kl_err *err) {
    *ret = kl_array_read(&args[0]);
    if (ret->shape.n > 1) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_FEATURE_NOT_SUPPORTED,
            "%s() does not support multidimensional arrays", e->func->name);
    }
    return KL_OK;
}

enum kl_rc kl_func__array_remove(KL_FUNC_ARGS) {
    struct matcher m;
    KL_TRY(matcher_init(&m, e, ev, args, err));

    struct kl_array_builder out = result_builder(e, ev);
    struct kl_array_reader r;
    KL_TRY(read_flat(e, args, &r, err));
    for (struct kl_val v; next_element(&r, &v);) {
        if (!next_matches(&m)) {
            kl_array_add(&out, &v);
        }
    }
    return args[0].null ? KL_OK : finish_like(&out, &args[0], ret, err);
}

enum kl_rc kl_func__array_replace(KL_FUNC_ARGS) {
    struct matcher m;
    KL_TRY(matcher_init(&m, e, ev, args, err));

    struct kl_array_builder out = result_builder(e, ev);
    struct kl_array_reader r = kl_array_read(&args[0]);
    for (struct kl_val v; next_element(&r, &v);) {
        v = next_matches(&m) ? args[2] : v;
        KL_TRY(kl_eval_charge(ev, kl_val_borrowed(&v), err));
        kl_array_add(&out, &v);
    }
    return args[0].null ? KL_OK : kl_array_finish(&out, &r.shape, ret, err);
}

enum kl_rc kl_func__array_position(KL_FUNC_ARGS) {
    struct matcher m;
    KL_TRY(matcher_init(&m, e, ev, args, err));

    struct kl_array_reader r;
    struct kl_val v;
    KL_TRY(read_flat(e, args, &r, err));
    if (e->n_args > 2 && args[2].null && r.count > 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "initial position must not be null");
    }
    for (int64_t i = r.shape.dims[0].lower; ret->null && next_element(&r, &v); i++) {
        if (next_matches(&m) && (e->n_args == 2 || i >= args[2].i)) {
            *ret = kl_val_int(KL_T_INT, i);
        }
    }
    return KL_OK;
}

enum kl_rc kl_func__array_positions(KL_FUNC_ARGS) {
    struct matcher m;
    KL_TRY(matcher_init(&m, e, ev, args, err));

    struct kl_array_builder out = result_builder(e, ev);
    struct kl_array_reader r;
    KL_TRY(read_flat(e, args, &r, err));
    for (struct kl_val v, index = kl_val_int(KL_T_INT, r.shape.dims[0].lower); next_element(&r, &v); index.i++) {
        if (next_matches(&m)) {
            kl_array_add(&out, &index);
        }
    }
    return args[0].null ? KL_OK : kl_array_finish(&out, NULL, ret, err);
}

/* Tests whether all elements of one argument, or any, occur in args[within]. A NULL element matches nothing. */
static enum kl_rc find_elements(KL_FUNC_ARGS, size_t within, bool all) {
    struct kl_val keys[] = {args[0], args[1]};
    for (size_t i = 0; i < 2; i++) {
        KL_TRY(kl_eval_key(ev, e->args[i]->type, KL_KEY_EQUALITY, &keys[i], err));
    }
    struct kl_array_reader r = kl_array_read(&keys[within]), w = kl_array_read(&keys[!within]);
    struct kl_expr_set set = {.cmp = kl_val_cmp, .vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, r.count + 1)};
    KL_TRY_ALLOC(set.vals != NULL, err);
    while (next_element(&r, &set.vals[set.n])) {
        set.n += !set.vals[set.n].null;
    }
    KL_TRY(kl_expr_set__sort(&set, ev->steps, err));

    uint64_t comparisons = (uint64_t)(64 - __builtin_clzll(set.n + 1));
    bool found = all;
    for (struct kl_val v; found == all && next_element(&w, &v);) {
        KL_TRY(kl_eval_charge(ev, ELEMENT_STEPS * comparisons, err));
        found = !v.null && kl_expr_set__has(&set, &v);
    }
    *ret = kl_val_bool(found);
    return KL_OK;
}

enum kl_rc kl_func__array_contains(KL_FUNC_ARGS) { return find_elements(e, ev, args, ret, err, 0, true); }

enum kl_rc kl_func__array_contained(KL_FUNC_ARGS) { return find_elements(e, ev, args, ret, err, 1, true); }

enum kl_rc kl_func__array_overlaps(KL_FUNC_ARGS) {
    bool shorter = args[1].len < args[0].len;
    return find_elements(e, ev, args, ret, err, shorter, false);
}

/* ---- strings ---- */

enum kl_rc kl_func__array_to_string(KL_FUNC_ARGS) {
    if (args[0].null || args[1].null) {
        return KL_OK;
    }
    const struct kl_val if_null = e->n_args > 2 ? args[2] : kl_val_null(KL_T_TEXT);
    struct kl_array_reader r = kl_array_read(&args[0]);
    struct kl_buf out = kl_func__buf(ev);
    struct kl_slice delimiter = KL_S("");
    for (struct kl_val v; kl_steps_may_append(&out, delimiter.len + if_null.len) && next_element(&r, &v);) {
        v = v.null ? if_null : v;
        if (!v.null) {
            kl_buf_slice(&out, delimiter);
            kl_func__put_plain(e->time, &v, &out);
            delimiter = kl_val_slice(&args[1]);
        }
    }
    return kl_func__return_buf(ev, &out, KL_T_TEXT, ret, err);
}

enum kl_rc kl_func__string_to_array(KL_FUNC_ARGS) {
    if (args[0].null) {
        return KL_OK;
    }
    struct kl_array_builder out = result_builder(e, ev);
    struct kl_slice rest = kl_val_slice(&args[0]);
    size_t delimiter_len = kl_val_borrowed(&args[1]);
    for (bool more = rest.len > 0; more;) {
        const char *found = delimiter_len > 0 ? memmem(rest.ptr, rest.len, args[1].s, delimiter_len) : NULL;
        size_t len = found != NULL ? (size_t)(found - rest.ptr) : rest.len;
        struct kl_val v = kl_val_text(kl_slice(rest.ptr, args[1].null ? kl_func__prefix_bytes(rest, 1) : len));
        more = v.len < rest.len;
        rest = kl_slice_from(rest, more ? v.len + delimiter_len : 0);
        v.null = e->n_args > 2 && kl_val_same(&v, &args[2]);
        KL_TRY(kl_eval_charge(ev, ELEMENT_STEPS, err));
        kl_array_add(&out, &v);
    }
    return kl_array_finish(&out, NULL, ret, err);
}

bool kl_sql__read_array(struct kl_slice s, struct kl_arena *arena, struct kl_array *ret) {
    struct kl_val array;
    if (kl_val_parse(kl_array_type(KL_TYPE(TEXT)), s, arena, &array, NULL) != KL_OK) {
        return false;
    }
    struct kl_array_reader r = kl_array_read(&array);
    *ret = (struct kl_array){.vals = KL_ARENA_ARRAY(arena, struct kl_val, r.count + 1)};
    for (struct kl_val v; ret->vals != NULL && kl_array_next(&r, &v);) {
        ret->vals[ret->n++] = kl_pg_untyped_text(KL_TYPE(TEXT), v.null ? KL_SLICE_NONE : kl_val_slice(&v));
    }
    return ret->vals != NULL && r.shape.n <= 1;
}
