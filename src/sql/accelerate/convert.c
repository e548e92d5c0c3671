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

/* The key consists of two signed 128-bit integers, each big-endian with its sign bit inverted: the whole part of a
 * number and its fraction in units of 1e-38, or the length of an interval and zero. */
enum kl_rc kl_print__eval_sort_key(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    __int128 parts[2] = {0, 0}, unit = 0;
    char *bytes;
    KL_TRY(kl_expr_eval(e->args[0], ev, &v, err));
    if (v.null) {
        *ret = kl_val_null(KL_T_BYTES);
        return KL_OK;
    }
    if (v.type == KL_T_INTERVAL) {
        parts[0] = ((__int128)v.iv.months * 30 + v.iv.days) * KL_US_PER_DAY + v.iv.us;
    } else {
        struct kl_dec d = kl_expr__to_dec(&v);
        parts[0] = kl_dec_rescale(1, 0, d.scale, &unit) == KL_OK ? d.v / unit : 0; /* fails for a scale of 38 */
        KL_TRY(kl_dec_rescale(d.v - parts[0] * unit, d.scale, 38, &parts[1]));
    }

    KL_TRY(kl_expr__alloc_text(ev, sizeof(parts), &bytes, err));
    for (size_t i = 0; i < sizeof(parts); i++) {
        bytes[i] = (char)((unsigned __int128)parts[i / 16] >> (120 - i % 16 * 8) ^ (i % 16 == 0 ? 0x80 : 0));
    }
    *ret = kl_val_str(KL_T_BYTES, kl_slice(bytes, sizeof(parts)));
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
