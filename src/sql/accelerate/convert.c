/* Expression nodes that convert and check the values that pass between the native executor and DuckDB.
 *
 * A packed value is a struct kl_val followed by the bytes that it borrows. It never outlives the query. */
#include "sql/accelerate/printer.h"

static enum kl_rc numeric_overflow(struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "numeric field overflow");
}

enum kl_rc kl_print__eval_input(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const __int128 e19 = 10000000000000000000u;
    *ret = ev->row[e->index];
    if (!ret->null && kl_type_repr(ret->type) != kl_type_repr(e->type.id)) {
        return kl_fail(err, KL_E_INTERNAL, "the analytical engine returned type %s instead of %s",
            kl_type_ops(ret->type)->name, kl_type_ops(e->type.id)->name);
    }
    ret->type = e->type.id;
    if (!ret->null && ret->type == KL_T_DECIMAL && (kl_val_dec(ret) >= e19 * e19 || kl_val_dec(ret) <= -e19 * e19)) {
        return numeric_overflow(err); /* DuckDB lets a sum use all 128 bits */
    }
    return KL_OK;
}

enum kl_rc kl_print__eval_unpack(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_val *packed = &ev->row[e->index];
    if (packed->null) {
        *ret = kl_val_null(e->type.id);
        return KL_OK;
    }
    KL_ASSERT(packed->type == KL_T_BYTES && packed->len >= sizeof(*ret));
    memcpy(ret, packed->s, sizeof(*ret));
    if (kl_type_repr(ret->type) >= KL_REPR_TEXT) {
        ret->s = packed->s + sizeof(*ret);
    }
    return KL_OK;
}

enum kl_rc kl_print__eval_parse(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    return kl_val_cast(&ev->row[e->index], e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

enum kl_rc kl_print__eval_pack(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    char *bytes;
    KL_TRY(kl_expr_eval(e->args[0], ev, &v, err));
    if (v.null) {
        *ret = kl_val_null(KL_T_BYTES);
        return KL_OK;
    }
    size_t len = kl_val_borrowed(&v);
    KL_TRY(kl_expr__alloc_text(ev, sizeof(v) + len, &bytes, err));
    if (len > 0) {
        memcpy(bytes + sizeof(v), v.s, len);
        v.dec.lo = v.dec.hi = 0; /* DuckDB relies on equal inputs producing equal bytes */
    }
    *ret = kl_val_str(KL_T_BYTES, kl_slice(memcpy(bytes, &v, sizeof(v)), sizeof(v) + len));
    return KL_OK;
}

/* The key of an interval is that of its length in microseconds. */
enum kl_rc kl_print__eval_sort_key(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    struct kl_dec d = {0};
    char *bytes;
    KL_TRY(kl_expr_eval(e->args[0], ev, &v, err));
    if (v.null) {
        *ret = kl_val_null(KL_T_BYTES);
        return KL_OK;
    }
    if (v.type == KL_T_INTERVAL) {
        d.v = kl_interval_span(v.iv);
    } else {
        d = kl_expr__to_dec(&v);
    }

    KL_TRY(kl_expr__alloc_text(ev, KL_DEC_KEY_BYTES, &bytes, err));
    kl_dec_key(d.v, d.scale, bytes);
    *ret = kl_val_str(KL_T_BYTES, kl_slice(bytes, KL_DEC_KEY_BYTES));
    return KL_OK;
}

/* Native arithmetic drops fractional digits of a result that would exceed 38 digits. */
enum kl_rc kl_print__eval_scale(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_expr_eval(e->args[0], ev, ret, err));
    return ret->null || ret->scale == e->type.scale ? KL_OK : numeric_overflow(err);
}

enum kl_rc kl_print__eval_rescale(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_expr_eval(e->args[0], ev, ret, err));
    const struct kl_val v = *ret;
    if (v.null) {
        return KL_OK;
    }
    KL_TRY(kl_expr__dec_round(kl_expr__to_dec(&v), e->type.scale, KL_DEC_NEAREST, ret, err));
    return kl_val_cmp(&v, ret) == 0 ? KL_OK : numeric_overflow(err);
}

enum kl_rc kl_print__eval_count(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_expr_eval(e->args[0], ev, ret, err));
    return !ret->null && ret->i >= e->index && ret->i <= INT32_MAX ? KL_OK : KL_E_DECLINED;
}
