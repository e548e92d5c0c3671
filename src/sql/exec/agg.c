/* Aggregate functions, with PostgreSQL's result types and NULL rules. NULL inputs are skipped, except by the aggregates
 * that build arrays and JSON. For empty input, counts are 0 and all other results are NULL.
 *
 *   sum        smallint, integer -> bigint; bigint -> decimal; otherwise the same type
 *   avg        integers, decimal -> decimal (with a quotient's scale); float, double -> double; interval -> interval
 *   min, max   numbers, text, dates and times, intervals -> the same type
 *
 * string_agg, array_agg, json_agg and json_object_agg immediately format each value as a *piece*: a separator followed
 * by the value's text, or an encoded array element. Pieces are concatenated as they arrive. With ORDER BY, they are
 * stored with their sort keys and concatenated at the end. */
#include "sql/exec/agg.h"
#include "base/json.h"
#include "base/sort.h"
#include "sql/exec/rows.h"
#include "sql/expr/decimal_math.h"
#include "sql/expr/key.h"
#include "sql/func/func.h"
#include "types/array.h"

#include <math.h>
#include <stdlib.h>

static enum kl_rc no_aggregate(const char *name, struct kl_type arg, struct kl_err *err) {
    return kl_fail_state(
        err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, "function %s(%s) does not exist", name, kl_type_ops(arg.id)->name);
}

/* Determines the result type of sum(). Returns KL_E_TYPE if the argument type cannot be summed. */
static enum kl_rc sum_type(struct kl_type arg, struct kl_type *ret, struct kl_err *err) {
    switch (arg.id) {
    case KL_T_SMALLINT:
    case KL_T_INT:
        *ret = KL_TYPE(BIGINT);
        return KL_OK;
    case KL_T_BIGINT:
        *ret = (struct kl_type){.id = KL_T_DECIMAL, .precision = 38};
        return KL_OK;
    case KL_T_DECIMAL:
        *ret = (struct kl_type){.id = KL_T_DECIMAL, .precision = arg.precision > 0 ? 38 : 0, .scale = arg.scale};
        return KL_OK;
    case KL_T_FLOAT:
    case KL_T_DOUBLE:
    case KL_T_INTERVAL:
        *ret = kl_type_unmodified(arg);
        return KL_OK;
    default:
        return no_aggregate("sum", arg, err);
    }
}

/* Determines the result type of avg(). Returns KL_E_TYPE if the argument type cannot be averaged. */
static enum kl_rc avg_type(struct kl_type arg, struct kl_type *ret, struct kl_err *err) {
    switch (arg.id) {
    case KL_T_SMALLINT:
    case KL_T_INT:
    case KL_T_BIGINT:
    case KL_T_DECIMAL:
        *ret = KL_TYPE_NUMERIC;
        return KL_OK;
    case KL_T_FLOAT:
    case KL_T_DOUBLE:
        *ret = KL_TYPE(DOUBLE);
        return KL_OK;
    case KL_T_INTERVAL:
        *ret = kl_type_unmodified(arg);
        return KL_OK;
    default:
        return no_aggregate("avg", arg, err);
    }
}

/* Determines the result type of min() and max(). As in PostgreSQL, they are not defined for BOOLEAN, UUID and BYTES. */
static enum kl_rc extreme_type(const char *name, struct kl_type arg, struct kl_type *ret, struct kl_err *err) {
    bool ordered = arg.id == KL_T_NULL || arg.id == KL_T_ARRAY || kl_type_ops(arg.id)->is_key;
    if (!ordered || arg.id == KL_T_BOOLEAN || arg.id == KL_T_UUID || arg.id == KL_T_BYTES) {
        return no_aggregate(name, arg, err);
    }
    *ret = arg.id == KL_T_NULL ? KL_TYPE(TEXT) : arg;
    return KL_OK;
}

enum kl_rc kl_agg_type(enum kl_agg_kind kind, struct kl_type arg, struct kl_type *ret, struct kl_err *err) {
    switch (kind) {
    case KL_AGG_COUNT_STAR:
    case KL_AGG_COUNT:
    case KL_AGG_REGR_COUNT:
        *ret = KL_TYPE(BIGINT);
        return KL_OK;
    case KL_AGG_SUM:
        return sum_type(arg, ret, err);
    case KL_AGG_AVG:
        return avg_type(arg, ret, err);
    case KL_AGG_MIN:
        return extreme_type("min", arg, ret, err);
    case KL_AGG_MAX:
        return extreme_type("max", arg, ret, err);
    case KL_AGG_BOOL_AND:
    case KL_AGG_BOOL_OR:
        *ret = KL_TYPE(BOOLEAN);
        if (arg.id != KL_T_BOOLEAN) {
            return no_aggregate(kind == KL_AGG_BOOL_OR ? "bool_or" : "bool_and", arg, err);
        }
        return KL_OK;
    case KL_AGG_ARRAY:
        if (kl_array_is_catalog_vector(arg)) {
            return kl_fail(err, KL_E_UNSUPPORTED, "arrays of int2vector and oidvector are not supported");
        }
        *ret = kl_array_type(arg);
        return KL_OK;
    case KL_AGG_JSON:
    case KL_AGG_JSON_OBJECT:
        *ret = KL_TYPE(JSON);
        return KL_OK;
    case KL_AGG_STRING:
        *ret = (struct kl_type){.id = arg.id};
        return KL_OK;
    case KL_AGG_VAR_POP:
    case KL_AGG_VAR_SAMP:
    case KL_AGG_STDDEV_POP:
    case KL_AGG_STDDEV_SAMP:
        return avg_type(arg, ret, err);
    default: /* The binder has cast the argument to the type of the result. */
        *ret = arg;
        return KL_OK;
    }
}

/* ---- memory ---- */

void kl_agg__init(struct kl_aggregator *a, const struct kl_agg *aggs, size_t n, struct kl_eval *ev, size_t max_bytes) {
    *a = (struct kl_aggregator){.aggs = aggs, .n = n, .ev = ev, .seen = {.arena = &a->arena, .n_keys = 2}};
    kl_arena_init(&a->arena, max_bytes);
    a->arena.charge = ev->arena->charge;
    for (size_t i = 0; i < n; i++) {
        a->seen.n_keys = aggs[i].distinct && aggs[i].second != NULL ? 3 : a->seen.n_keys;
    }
}

void kl_agg__deinit(struct kl_aggregator *a) {
    kl_arena_deinit(&a->arena);
    kl_buf_deinit(&a->piece);
}

void kl_agg__reset(struct kl_aggregator *a) {
    kl_arena_reset(&a->arena);
    a->seen = (struct kl_key_table){.arena = &a->arena, .n_keys = a->seen.n_keys};
}

enum kl_rc kl_agg__out_of_memory(struct kl_aggregator *a, struct kl_err *err) {
    struct kl_budget *budget = a->ev->budget;
    if (budget != NULL && budget->limit != UINT64_MAX) {
        return kl_eval_spend(a->ev, budget->limit + 1);
    }
    return kl_fail_memory(err);
}

/* Ensures that the buffer has space for `more` additional bytes. Returns false if the arena is full. */
static bool reserve(struct kl_agg_buffer *buffer, struct kl_arena *arena, size_t more) {
    if (buffer->bytes != NULL && more <= buffer->cap - buffer->len) {
        return true;
    }
    size_t cap = KL_MAX(buffer->len + more, 2 * buffer->cap);
    char *bytes = kl_arena_alloc(arena, cap);
    if (bytes != NULL) {
        buffer->bytes = buffer->len > 0 ? memcpy(bytes, buffer->bytes, buffer->len) : bytes;
        buffer->cap = cap;
    }
    return bytes != NULL;
}

static bool append(struct kl_agg_buffer *buffer, struct kl_arena *arena, const void *p, size_t n) {
    if (!reserve(buffer, arena, n)) {
        return false;
    }
    if (n > 0) {
        memcpy(buffer->bytes + buffer->len, p, n);
    }
    buffer->len += n;
    return true;
}

struct kl_val *kl_agg__copy_values(
    struct kl_agg_buffer *buffer, struct kl_arena *arena, const struct kl_val *vals, size_t n) {
    size_t size = n * sizeof(*vals);
    for (size_t i = 0; i < n; i++) {
        size += kl_val_borrowed(&vals[i]);
    }
    buffer->len = 0;
    if (!reserve(buffer, arena, size)) {
        return NULL;
    }
    struct kl_val *copy = (struct kl_val *)buffer->bytes;
    char *bytes = (char *)(copy + n);
    for (size_t i = 0; i < n; i++) {
        size_t len = kl_val_borrowed(&vals[i]);
        copy[i] = vals[i];
        if (len > 0) {
            copy[i].s = memcpy(bytes, vals[i].s, len);
            bytes += len;
        }
    }
    return copy;
}

/* ---- aggregates that concatenate their input ---- */

struct piece {
    size_t separator_len;
    struct kl_slice text;
    struct kl_val keys[];
};

/* Formats a separator followed by the arguments v[0] and v[1] in a->piece, for an aggregate such as string_agg.
 * Stores the separator's length in *ret_separator_len. */
static enum kl_rc write_piece(struct kl_aggregator *a, const struct kl_agg *agg, const struct kl_val *v,
    size_t *ret_separator_len, struct kl_err *err) {
    const struct kl_val second = v[1];
    struct kl_slice separator = agg->kind == KL_AGG_ARRAY ? KL_S("") : KL_S(",");
    if (agg->kind == KL_AGG_STRING) {
        separator = second.null ? KL_S("") : kl_val_slice(&second);
    }
    kl_buf_clear(&a->piece);
    kl_buf_slice(&a->piece, separator);
    *ret_separator_len = a->piece.len;
    if (agg->kind == KL_AGG_STRING) {
        kl_buf_slice(&a->piece, kl_val_slice(v));
    } else if (agg->kind == KL_AGG_ARRAY) {
        kl_array_encode_element(v, &a->piece);
    } else if (agg->kind == KL_AGG_JSON) {
        kl_val_put_json(a->ev->time, v, &a->piece);
    } else if (v->null) {
        return kl_fail(err, KL_E_EXEC, "argument 1 cannot be null");
    } else {
        kl_json_str(&a->piece, kl_val_slice(v));
        kl_buf_putc(&a->piece, ':');
        KL_TRY(kl_eval_charge(a->ev, v->len, err));
        kl_val_put_json(a->ev->time, &second, &a->piece);
    }
    if (a->piece.failed) {
        return kl_agg__out_of_memory(a, err);
    }
    return kl_eval_charge(a->ev, a->piece.len, err);
}

/* Appends one formatted value with its separator to the concatenated result. The first value omits its separator and,
 * for JSON, gets the opening bracket instead. Returns false if the arena is full. */
static bool append_piece(
    struct kl_aggregator *a, const struct kl_agg *agg, const struct piece *p, bool first, struct kl_agg_buffer *to) {
    struct kl_slice text = first ? kl_slice_from(p->text, p->separator_len) : p->text;
    bool opens = first && agg->type.id == KL_T_JSON;
    return reserve(to, &a->arena, text.len + 2) &&
           append(to, &a->arena, agg->kind == KL_AGG_JSON_OBJECT ? "{" : "[", opens) &&
           append(to, &a->arena, text.ptr, text.len);
}

/* Adds a value to a concatenating aggregate. With ORDER BY, the formatted value is stored with its sort keys; otherwise
 * it is appended to the result immediately. */
static enum kl_rc add_piece(struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s,
    const struct kl_val *v, struct kl_err *err) {
    struct piece now = {0};
    struct kl_steps *outer = kl_steps_enter(a->ev->steps);
    KL_TRY(kl_steps_leave(outer, write_piece(a, agg, v, &now.separator_len, err), err));
    now.text = kl_buf_view(&a->piece);
    if (agg->n_order == 0) {
        return append_piece(a, agg, &now, s->count == 1, &s->buffer) ? KL_OK : kl_agg__out_of_memory(a, err);
    }
    struct piece *p = kl_arena_alloc(&a->arena, sizeof(*p) + agg->n_order * sizeof(p->keys[0]));
    now.text = kl_arena_dup(&a->arena, now.text);
    if (p == NULL || now.text.ptr == NULL) {
        return kl_agg__out_of_memory(a, err);
    }
    *p = now;
    for (size_t i = 0; i < agg->n_order; i++) {
        struct kl_val key;
        KL_TRY(kl_expr_eval(agg->order[i].expr, a->ev, &key, err));
        if (!kl_val_dup(&a->arena, &key, &p->keys[i])) {
            return kl_agg__out_of_memory(a, err);
        }
    }
    return append(&s->buffer, &a->arena, &p, sizeof(p)) ? KL_OK : kl_agg__out_of_memory(a, err);
}

static int compare_pieces(const void *left, const void *right, void *ctx) {
    const struct kl_agg *agg = ctx;
    const struct piece *a = *(struct piece *const *)left, *b = *(struct piece *const *)right;
    return kl_order_compare(agg->order, agg->n_order, a->keys, b->keys);
}

/* Produces the result of a concatenating aggregate: sorts and joins the stored values if it has ORDER BY, and adds the
 * closing bracket. */
static enum kl_rc finish_text(
    struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s, struct kl_val *ret, struct kl_err *err) {
    struct kl_agg_buffer text = s->buffer;
    bool ok = true;
    if (agg->n_order > 0) {
        struct piece **pieces = (struct piece **)s->buffer.bytes;
        size_t len = 2;
        const struct kl_sort by_keys = {pieces, s->count, sizeof(*pieces), compare_pieces, (void *)agg};
        KL_TRY(kl_sort(by_keys, a->ev->steps, err));
        for (size_t i = 0; i < s->count; i++) {
            len += pieces[i]->text.len;
        }
        text = (struct kl_agg_buffer){0};
        ok = reserve(&text, &a->arena, len);
        for (size_t i = 0; ok && i < s->count; i++) {
            ok = append_piece(a, agg, pieces[i], i == 0, &text);
        }
    }
    ok = ok && append(&text, &a->arena, agg->kind == KL_AGG_JSON_OBJECT ? "}" : "]", agg->type.id == KL_T_JSON);
    *ret = kl_val_str(agg->type.id, kl_slice(text.bytes, text.len));
    return ok ? KL_OK : kl_agg__out_of_memory(a, err);
}

/* Replaces the concatenated elements in *v with the result of array_agg. Arrays as input add a dimension. */
static enum kl_rc finish_array(
    struct kl_aggregator *a, const struct kl_agg *agg, struct kl_val *v, struct kl_err *err) {
    struct kl_array_builder out = {.arena = &a->arena, .element = kl_array_element(agg->type).id};
    struct kl_array_reader r = {.element = agg->arg->type.id};
    struct kl_array_shape shape = {0};
    kl_reader_init(&r.rest, kl_val_slice(v));
    KL_TRY(kl_eval_charge(a->ev, v->len, err));
    for (struct kl_val item; kl_array_next(&r, &item);) {
        if (item.type != KL_T_ARRAY) {
            kl_array_add(&out, &item);
        } else if (item.null) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "cannot accumulate null arrays");
        } else if (kl_array_read(&item).count == 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_ARRAY_SUBSCRIPT_ERROR, "cannot accumulate empty arrays");
        } else {
            KL_TRY(kl_array_add_subarray(&out, &shape, &item, err));
        }
    }
    return kl_array_finish(&out, shape.n > 0 ? &shape : NULL, v, NULL) == KL_OK ? KL_OK : kl_agg__out_of_memory(a, err);
}

/* ---- accumulating ---- */

/* Updates a running minimum (if `least` is set) or maximum with v, copying any bytes that v borrows. */
static enum kl_rc add_extreme(
    struct kl_aggregator *a, bool least, struct kl_agg_state *s, const struct kl_val *v, struct kl_err *err) {
    if (s->count > 1) {
        int c = kl_type_is_text(v->type) ? kl_slice_cmp(kl_val_slice(v), kl_val_slice(&s->value))
                                         : kl_val_cmp(v, &s->value);
        if (least ? c >= 0 : c <= 0) {
            return KL_OK;
        }
    }
    const struct kl_val *stored = kl_val_borrowed(v) > 0 ? kl_agg__copy_values(&s->buffer, &a->arena, v, 1) : v;
    if (stored == NULL) {
        return kl_agg__out_of_memory(a, err);
    }
    s->value = *stored;
    return KL_OK;
}

/* Stores v, after its sort keys, if it precedes all earlier values in the aggregate's order. */
static enum kl_rc add_first(struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s,
    const struct kl_val *v, struct kl_err *err) {
    size_t n = agg->n_order;
    struct kl_val *item = KL_ARENA_ARRAY(a->ev->arena, struct kl_val, n + 1);
    if (item == NULL) {
        return kl_agg__out_of_memory(a, err);
    }
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_eval(agg->order[i].expr, a->ev, &item[i], err));
    }
    if (s->count > 1 && kl_order_compare(agg->order, n, item, (struct kl_val *)s->buffer.bytes) >= 0) {
        return KL_OK;
    }
    item[n] = *v;
    const struct kl_val *stored = kl_agg__copy_values(&s->buffer, &a->arena, item, n + 1);
    if (stored == NULL) {
        return kl_agg__out_of_memory(a, err);
    }
    s->value = stored[n];
    return KL_OK;
}

/* Adds a number or interval to the running sum of sum() or avg(). */
static enum kl_rc add_number(
    const struct kl_agg *agg, struct kl_agg_state *s, const struct kl_val *v, struct kl_err *err) {
    if (kl_type_is_integer(v->type)) {
        s->value = kl_val_decimal(kl_val_dec(&s->value) + v->i, 0); /* 128 bits hold the sum of 2^64 64-bit values */
        return KL_OK;
    }
    if (kl_type_is_float(v->type)) { /* A sum of FLOAT values is accumulated in single precision. */
        return kl_expr__float_op(agg->type.id, KL_OP_ADD, s->value.d, v->d, &s->value, err);
    }
    if (s->count == 1) {
        s->value = *v;
        return KL_OK;
    }
    return v->type == KL_T_DECIMAL ? kl_expr__dec_add(kl_expr__to_dec(&s->value), kl_expr__to_dec(v), &s->value, err)
                                   : kl_expr__interval_op(KL_OP_ADD, s->value.iv, v->iv, &s->value, err);
}

static enum kl_rc add_statistic(
    struct kl_aggregator *a, struct kl_agg_state *s, const struct kl_val *v, struct kl_err *err) {
    if (!kl_type_is_float(v->type)) {
        if (s->count == 1 &&
            !append(&s->buffer, &a->arena, &(struct kl_dec_moments){0}, sizeof(struct kl_dec_moments))) {
            return kl_agg__out_of_memory(a, err);
        }
        kl_dec_moments_add((struct kl_dec_moments *)s->buffer.bytes, kl_expr__to_dec(v));
        return KL_OK;
    }
    if (s->count == 1 && !append(&s->buffer, &a->arena, &(struct kl_moments){0}, sizeof(struct kl_moments))) {
        return kl_agg__out_of_memory(a, err);
    }
    return kl_moments_add((struct kl_moments *)s->buffer.bytes, v[1].d, v[0].d, err);
}

/* Returns the number of values that an ordered-set aggregate stores per row. A separate sort key precedes its value. */
static size_t ordered_width(const struct kl_agg *agg) { return kl_expr_is_key(agg->order->expr) ? 2 : 1; }

static enum kl_rc add_ordered(struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s,
    const struct kl_val *v, struct kl_err *err) {
    struct kl_val item[2];
    size_t width = ordered_width(agg);
    if (width > 1) {
        KL_TRY(kl_expr_eval(agg->order->expr, a->ev, &item[0], err));
        if (!kl_val_dup(&a->arena, &item[0], &item[0])) {
            return kl_agg__out_of_memory(a, err);
        }
    }
    bool ok = kl_val_dup(&a->arena, v, &item[width - 1]) && append(&s->buffer, &a->arena, item, width * sizeof(*item));
    return ok ? KL_OK : kl_agg__out_of_memory(a, err);
}

/* Records the arguments v[0] and v[1] of an aggregate with DISTINCT, and sets *ret_is_new. */
static enum kl_rc add_distinct(struct kl_aggregator *a, const struct kl_agg *agg, const struct kl_agg_state *s,
    const struct kl_val *v, bool *ret_is_new, struct kl_err *err) {
    struct kl_val keys[] = {kl_val_i64((intptr_t)s), v[0], v[1]};
    KL_TRY(kl_eval_key(a->ev, agg->arg->type, KL_KEY_EQUALITY, &keys[1], err));
    if (agg->second != NULL) {
        KL_TRY(kl_eval_key(a->ev, agg->second->type, KL_KEY_EQUALITY, &keys[2], err));
    }
    if (kl_key_table_find_or_add(&a->seen, keys, ret_is_new) == NULL) {
        return kl_agg__out_of_memory(a, err);
    }
    return kl_eval_charge(a->ev, kl_val_borrowed(&keys[1]) + kl_val_borrowed(&keys[2]), err);
}

enum kl_rc kl_agg__add_one(
    struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s, struct kl_err *err) {
    bool counts = agg->kind != KL_AGG_KEY && agg->kind != KL_AGG_GROUPING;
    if (agg->filter != NULL) {
        KL_TRY(kl_expr_test_row(agg->filter, a->ev, &counts, err));
    }
    if (!counts || agg->arg == NULL) {
        s->count += counts;
        return KL_OK;
    }
    struct kl_val v[2] = {[1] = kl_val_double(0)};
    KL_TRY(kl_expr_eval(agg->arg, a->ev, v, err));
    counts = !v->null || agg->kind >= KL_AGG_ARRAY;
    if (counts && agg->second != NULL && !kl_agg_is_ordered_set(agg->kind)) {
        KL_TRY(kl_expr_eval(agg->second, a->ev, &v[1], err));
        counts = !v[1].null || agg->kind >= KL_AGG_STRING;
    }
    if (counts && agg->distinct) {
        KL_TRY(add_distinct(a, agg, s, v, &counts, err));
    }
    if (!counts) {
        return KL_OK;
    }
    s->count++;
    switch (agg->kind) {
    case KL_AGG_COUNT:
    case KL_AGG_REGR_COUNT:
        return KL_OK;
    case KL_AGG_SUM:
    case KL_AGG_AVG:
        return add_number(agg, s, v, err);
    case KL_AGG_MIN:
    case KL_AGG_BOOL_AND:
        return add_extreme(a, true, s, v, err);
    case KL_AGG_MAX:
    case KL_AGG_BOOL_OR:
        return add_extreme(a, false, s, v, err);
    case KL_AGG_ANY_VALUE:
        return s->count > 1 && agg->n_order == 0 ? KL_OK : add_first(a, agg, s, v, err);
    case KL_AGG_BIT_AND:
        s->value.i = s->count > 1 ? s->value.i & v->i : v->i;
        return KL_OK;
    case KL_AGG_BIT_OR:
        s->value.i |= v->i;
        return KL_OK;
    case KL_AGG_BIT_XOR:
        s->value.i ^= v->i;
        return KL_OK;
    case KL_AGG_MODE:
    case KL_AGG_PERCENTILE_CONT:
    case KL_AGG_PERCENTILE_DISC:
        return add_ordered(a, agg, s, v, err);
    default:
        return kl_agg_is_statistic(agg->kind) ? add_statistic(a, s, v, err) : add_piece(a, agg, s, v, err);
    }
}

enum kl_rc kl_agg__add(struct kl_aggregator *a, struct kl_agg_state *states, struct kl_err *err) {
    for (size_t i = 0; i < a->n; i++) {
        KL_TRY(kl_agg__add_one(a, &a->aggs[i], &states[i], err));
    }
    return KL_OK;
}

/* ---- results ---- */

static enum kl_rc finish_avg(
    const struct kl_agg *agg, const struct kl_agg_state *s, struct kl_val *ret, struct kl_err *err) {
    if (agg->type.id == KL_T_DOUBLE) {
        *ret = kl_val_double(s->value.d / (double)s->count);
        return KL_OK;
    }
    return agg->type.id == KL_T_INTERVAL
               ? kl_expr__interval_scale(s->value.iv, (double)s->count, true, ret, err)
               : kl_dec_divide(kl_expr__to_dec(&s->value), (struct kl_dec){(__int128)s->count, 0}, ret, err);
}

static int compare_values(const void *left, const void *right, void *order) {
    return kl_order_compare(order, 1, left, right);
}

/* Computes percentile_disc() of sorted values, or percentile_cont() by linear interpolation. */
static enum kl_rc percentile(const struct kl_agg *agg, const struct kl_agg_state *s, struct kl_val fraction,
    struct kl_val *ret, struct kl_err *err) {
    const struct kl_val *values = (struct kl_val *)s->buffer.bytes;
    if (fraction.null) {
        *ret = kl_val_null(agg->type.id);
        return KL_OK;
    }
    if (!(fraction.d >= 0 && fraction.d <= 1)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
            "percentile value %g is not between 0 and 1", fraction.d);
    }
    if (agg->kind == KL_AGG_PERCENTILE_DISC) {
        *ret = values[(size_t)fmax(ceil(fraction.d * (double)s->count), 1) * ordered_width(agg) - 1];
        return KL_OK;
    }
    double at = fraction.d * (double)(s->count - 1), part = at - floor(at);
    const struct kl_val *below = &values[(size_t)at], *above = below + 1;
    if (part == 0 || below->type != KL_T_INTERVAL) {
        *ret = part == 0 ? *below : kl_val_double(below->d + part * (above->d - below->d));
        return KL_OK;
    }
    KL_TRY(kl_expr__interval_op(KL_OP_SUB, above->iv, below->iv, ret, err));
    KL_TRY(kl_expr__interval_scale(ret->iv, part, false, ret, err));
    return kl_expr__interval_op(KL_OP_ADD, below->iv, ret->iv, ret, err);
}

/* Sorts the collected values, and computes the first most frequent one, a percentile or an array of percentiles. */
static enum kl_rc finish_ordered(
    struct kl_aggregator *a, const struct kl_agg *agg, struct kl_agg_state *s, struct kl_val *ret, struct kl_err *err) {
    struct kl_val *values = (struct kl_val *)s->buffer.bytes, fraction;
    size_t width = ordered_width(agg);
    const struct kl_sort by_value = {values, s->count, width * sizeof(*values), compare_values, (void *)agg->order};
    KL_TRY(kl_sort(by_value, a->ev->steps, err));
    if (agg->kind == KL_AGG_MODE) {
        for (size_t i = 0, run = 0, longest = 0; i < s->count; i++, values += width) {
            run = i > 0 && kl_val_cmp(values - width, values) == 0 ? run + 1 : 1;
            *ret = run > longest ? values[width - 1] : *ret;
            longest = KL_MAX(longest, run);
        }
        return KL_OK;
    }
    KL_TRY(kl_expr_eval(agg->second, a->ev, &fraction, err));
    if (fraction.null || fraction.type != KL_T_ARRAY) {
        return percentile(agg, s, fraction, ret, err);
    }
    struct kl_array_reader fractions = kl_array_read(&fraction);
    struct kl_array_builder out = {.arena = &a->arena, .element = agg->arg->type.id};
    while (kl_array_next(&fractions, &fraction)) {
        KL_TRY(percentile(agg, s, fraction, ret, err));
        KL_TRY(kl_eval_charge(a->ev, kl_row_steps(ret, 1), err));
        kl_array_add(&out, ret);
    }
    return kl_array_finish(&out, &fractions.shape, ret, NULL) == KL_OK ? KL_OK : kl_agg__out_of_memory(a, err);
}

enum kl_rc kl_agg__finish(
    struct kl_aggregator *a, struct kl_agg_state *states, struct kl_val *ret, struct kl_err *err) {
    for (size_t i = 0; i < a->n; i++) {
        const struct kl_agg *agg = &a->aggs[i];
        struct kl_agg_state *s = &states[i];
        if (agg->kind == KL_AGG_COUNT_STAR || agg->kind == KL_AGG_COUNT || agg->kind == KL_AGG_REGR_COUNT) {
            ret[i] = kl_val_i64((int64_t)s->count);
        } else if (s->count == 0) {
            ret[i] = kl_val_null(agg->type.id);
        } else if (agg->kind >= KL_AGG_STRING) {
            KL_TRY(finish_text(a, agg, s, &ret[i], err));
            KL_TRY(agg->kind == KL_AGG_ARRAY ? finish_array(a, agg, &ret[i], err) : KL_OK);
        } else if (kl_agg_is_statistic(agg->kind) && agg->type.id == KL_T_DECIMAL) {
            bool is_sample = agg->kind == KL_AGG_VAR_SAMP || agg->kind == KL_AGG_STDDEV_SAMP;
            bool takes_root = agg->kind == KL_AGG_STDDEV_POP || agg->kind == KL_AGG_STDDEV_SAMP;
            KL_TRY(kl_eval_charge(a->ev, KL_DEC_SERIES_STEPS, err));
            KL_TRY(kl_dec_variance((struct kl_dec_moments *)s->buffer.bytes, is_sample, takes_root, &ret[i], err));
        } else if (kl_agg_is_statistic(agg->kind)) {
            ret[i] = kl_moments_result((struct kl_moments *)s->buffer.bytes, agg->kind);
        } else if (kl_agg_is_ordered_set(agg->kind)) {
            KL_TRY(finish_ordered(a, agg, s, &ret[i], err));
        } else if (agg->kind == KL_AGG_AVG) {
            KL_TRY(finish_avg(agg, s, &ret[i], err));
        } else if (agg->kind == KL_AGG_SUM && agg->type.id == KL_T_BIGINT) {
            __int128 sum = kl_val_dec(&s->value);
            if (sum < INT64_MIN || sum > INT64_MAX) {
                return kl_expr__out_of_range(KL_T_BIGINT, err);
            }
            ret[i] = kl_val_i64((int64_t)sum);
        } else {
            ret[i] = s->value;
            ret[i].type = agg->type.id;
        }
    }
    return KL_OK;
}
