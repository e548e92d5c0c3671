/* Mathematical functions. If PostgreSQL has both a numeric and a double precision version, a decimal argument selects
 * the exact version, and an integer selects the double version, as in PostgreSQL. */
#include "sql/expr/decimal_math.h"
#include "sql/func/family.h"

#include <math.h>

enum kl_rc kl_func__abs(KL_FUNC_ARGS) {
    const struct kl_val *v = &args[0];
    switch (e->type.id) {
    case KL_T_DOUBLE:
    case KL_T_FLOAT:
        *ret = *v;
        ret->d = fabs(v->d);
        return KL_OK;
    case KL_T_DECIMAL: {
        __int128 d = kl_val_dec(v);
        *ret = kl_val_decimal(d < 0 ? -d : d, v->scale);
        return KL_OK;
    }
    default:
        if (v->i >= 0) {
            *ret = *v;
            return KL_OK;
        }
        return kl_expr__int_op(e->type.id, KL_OP_SUB, 0, v->i, ret, err);
    }
}

/* Rounds or truncates a double to a number of decimal places. Ties are rounded away from zero, as for a decimal. */
static double round_digits(double d, int64_t digits, enum kl_dec_round mode) {
    double factor = pow(10, fabs((double)digits)), scaled = digits < 0 ? d / factor : d * factor;
    if (!isfinite(scaled)) {
        return d;
    }
    scaled = mode == KL_DEC_TRUNC ? trunc(scaled) : round(scaled);
    return digits < 0 && scaled != 0 ? scaled * factor : scaled / factor;
}

static enum kl_rc round_number(const struct kl_expr *e, const struct kl_val *args, enum kl_dec_round mode,
    double (*round_double)(double), struct kl_val *ret, struct kl_err *err) {
    if (e->type.id == KL_T_DECIMAL) {
        int64_t scale = e->n_args > 1 ? args[1].i : 0;
        scale = KL_MAX((int64_t)-1000, KL_MIN(scale, (int64_t)1000));
        return kl_expr__dec_round(kl_expr__to_dec(&args[0]), (int)scale, mode, ret, err);
    }
    double d = kl_expr__to_double(&args[0]);
    *ret = kl_val_double(e->n_args > 1 ? round_digits(d, args[1].i, mode) : round_double(d));
    return KL_OK;
}

enum kl_rc kl_func__ceil(KL_FUNC_ARGS) { return round_number(e, args, KL_DEC_CEIL, ceil, ret, err); }

enum kl_rc kl_func__floor(KL_FUNC_ARGS) { return round_number(e, args, KL_DEC_FLOOR, floor, ret, err); }

enum kl_rc kl_func__round(KL_FUNC_ARGS) { return round_number(e, args, KL_DEC_NEAREST, rint, ret, err); }

enum kl_rc kl_func__trunc(KL_FUNC_ARGS) { return round_number(e, args, KL_DEC_TRUNC, trunc, ret, err); }

enum kl_rc kl_func__sign(KL_FUNC_ARGS) {
    if (e->type.id == KL_T_DECIMAL) {
        __int128 d = kl_val_dec(&args[0]);
        *ret = kl_val_decimal((d > 0) - (d < 0), 0);
        return KL_OK;
    }
    double d = kl_expr__to_double(&args[0]);
    *ret = kl_val_double((d > 0) - (d < 0)); /* the sign of NaN is 0, as in PostgreSQL */
    return KL_OK;
}

enum kl_rc kl_func__sqrt(KL_FUNC_ARGS) {
    double d = kl_expr__to_double(&args[0]);
    if (d < 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_POWER_FUNCTION,
            "cannot take square root of a negative number");
    }
    if (e->type.id == KL_T_DECIMAL) {
        KL_TRY(kl_eval_charge(ev, KL_DEC_SERIES_STEPS, err));
        return kl_dec_sqrt(kl_expr__to_dec(&args[0]), ret, err);
    }
    *ret = kl_val_double(sqrt(d));
    return KL_OK;
}

enum kl_rc kl_func__power(KL_FUNC_ARGS) {
    if (e->type.id == KL_T_DECIMAL) {
        KL_TRY(kl_eval_charge(ev, KL_DEC_SERIES_STEPS, err));
        return kl_dec_power(kl_expr__to_dec(&args[0]), kl_expr__to_dec(&args[1]), ret, err);
    }
    double v;
    KL_TRY(kl_expr__pow(kl_expr__to_double(&args[0]), kl_expr__to_double(&args[1]), &v, err));
    *ret = kl_val_double(v);
    return KL_OK;
}

enum kl_rc kl_func__exp(KL_FUNC_ARGS) {
    if (e->type.id == KL_T_DECIMAL) {
        KL_TRY(kl_eval_charge(ev, KL_DEC_SERIES_STEPS, err));
        return kl_dec_exp(kl_expr__to_dec(&args[0]), ret, err);
    }
    double d = kl_expr__to_double(&args[0]), v = exp(d);
    if ((isinf(v) && isfinite(d)) || (v == 0 && isfinite(d))) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: %s",
            v == 0 ? "underflow" : "overflow");
    }
    *ret = kl_val_double(v);
    return KL_OK;
}

static enum kl_rc check_log(double d, struct kl_err *err) {
    if (d == 0) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_LOGARITHM, "cannot take logarithm of zero");
    }
    return d < 0 ? kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_LOGARITHM,
                       "cannot take logarithm of a negative number")
                 : KL_OK;
}

enum kl_rc kl_func__ln(KL_FUNC_ARGS) {
    double d = kl_expr__to_double(&args[0]);
    KL_TRY(check_log(d, err));
    if (e->type.id == KL_T_DECIMAL) {
        KL_TRY(kl_eval_charge(ev, KL_DEC_SERIES_STEPS, err));
        return kl_dec_ln(kl_expr__to_dec(&args[0]), ret, err);
    }
    *ret = kl_val_double(log(d));
    return KL_OK;
}

enum kl_rc kl_func__log10(KL_FUNC_ARGS) {
    double d = kl_expr__to_double(&args[0]);
    KL_TRY(check_log(d, err));
    if (e->type.id == KL_T_DECIMAL) {
        KL_TRY(kl_eval_charge(ev, KL_DEC_SERIES_STEPS, err));
        return kl_dec_log((struct kl_dec){10, 0}, kl_expr__to_dec(&args[0]), ret, err);
    }
    *ret = kl_val_double(log10(d));
    return KL_OK;
}

enum kl_rc kl_func__log2(KL_FUNC_ARGS) {
    double d = kl_expr__to_double(&args[0]);
    KL_TRY(check_log(d, err));
    *ret = kl_val_double(log2(d));
    return KL_OK;
}

/* Implements log(base, x). */
enum kl_rc kl_func__log_base(KL_FUNC_ARGS) {
    double base = kl_expr__to_double(&args[0]), d = kl_expr__to_double(&args[1]);
    KL_TRY(check_log(base, err));
    KL_TRY(check_log(d, err));
    KL_TRY(kl_eval_charge(ev, KL_DEC_SERIES_STEPS, err));
    return kl_dec_log(kl_expr__to_dec(&args[0]), kl_expr__to_dec(&args[1]), ret, err);
}

enum kl_rc kl_func__pi(KL_FUNC_ARGS) {
    *ret = kl_val_double(M_PI);
    return KL_OK;
}

enum kl_rc kl_func__random(KL_FUNC_ARGS) {
    *ret = kl_val_double((double)(kl_random_u64() >> 11) * 0x1p-53);
    return KL_OK;
}

/* ---- roots, powers, angles ---- */

static enum kl_rc return_double(double d, double from, struct kl_val *ret, struct kl_err *err) {
    if (isinf(d) && isfinite(from)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow");
    }
    *ret = kl_val_double(d);
    return KL_OK;
}

static enum kl_rc out_of_domain(struct kl_err *err) {
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "input is out of range");
}

#define PLAIN(name, call)                                                                                              \
    enum kl_rc kl_func__##name(KL_FUNC_ARGS) {                                                                         \
        double d = kl_expr__to_double(&args[0]);                                                                       \
        return return_double(call, d, ret, err);                                                                       \
    }
PLAIN(cbrt, cbrt(d))
PLAIN(sinh, sinh(d))
PLAIN(cosh, cosh(d))
PLAIN(tanh, tanh(d))
PLAIN(asinh, asinh(d))
PLAIN(atan, atan(d))
PLAIN(degrees, d / 0.017453292519943295)
PLAIN(radians, d * 0.017453292519943295)
#undef PLAIN

/* Defines a function that fails unless its argument is in [low, high]. The bounds for sin, cos and tan only exclude
 * infinity. */
#define WITHIN(name, call, low, high)                                                                                  \
    enum kl_rc kl_func__##name(KL_FUNC_ARGS) {                                                                         \
        double d = kl_expr__to_double(&args[0]);                                                                       \
        if (d < (low) || d > (high)) {                                                                                 \
            return out_of_domain(err);                                                                                 \
        }                                                                                                              \
        *ret = kl_val_double(call);                                                                                    \
        return KL_OK;                                                                                                  \
    }
WITHIN(sin, sin(d), -__DBL_MAX__, __DBL_MAX__)
WITHIN(cos, cos(d), -__DBL_MAX__, __DBL_MAX__)
WITHIN(tan, tan(d), -__DBL_MAX__, __DBL_MAX__)
WITHIN(asin, asin(d), -1, 1)
WITHIN(acos, acos(d), -1, 1)
WITHIN(acosh, acosh(d), 1, HUGE_VAL)
WITHIN(atanh, atanh(d), -1, 1)
#undef WITHIN

enum kl_rc kl_func__cot(KL_FUNC_ARGS) {
    double d = kl_expr__to_double(&args[0]);
    if (isinf(d)) {
        return out_of_domain(err);
    }
    *ret = kl_val_double(1.0 / tan(d));
    return KL_OK;
}

enum kl_rc kl_func__atan2(KL_FUNC_ARGS) {
    *ret = kl_val_double(atan2(kl_expr__to_double(&args[0]), kl_expr__to_double(&args[1])));
    return KL_OK;
}

/* ---- integers ---- */

static uint64_t magnitude(int64_t v) { return v < 0 ? 0 - (uint64_t)v : (uint64_t)v; }

static uint64_t greatest_divisor(uint64_t a, uint64_t b) {
    while (b) {
        uint64_t rest = a % b;
        a = b;
        b = rest;
    }
    return a;
}

/* Returns the maximum value of the call's integer result type. */
static uint64_t result_max(const struct kl_expr *e) { return e->type.id == KL_T_INT ? INT32_MAX : INT64_MAX; }

enum kl_rc kl_func__gcd(KL_FUNC_ARGS) {
    uint64_t v = greatest_divisor(magnitude(args[0].i), magnitude(args[1].i));
    *ret = kl_val_int(e->type.id, (int64_t)v);
    return v > result_max(e) ? kl_expr__out_of_range(e->type.id, err) : KL_OK;
}

enum kl_rc kl_func__lcm(KL_FUNC_ARGS) {
    uint64_t a = magnitude(args[0].i), b = magnitude(args[1].i), v;
    if (a == 0 || b == 0) {
        *ret = kl_val_int(e->type.id, 0);
        return KL_OK;
    }
    if (__builtin_mul_overflow(a / greatest_divisor(a, b), b, &v) || v > result_max(e)) {
        return kl_expr__out_of_range(e->type.id, err);
    }
    *ret = kl_val_int(e->type.id, (int64_t)v);
    return KL_OK;
}

enum kl_rc kl_func__factorial(KL_FUNC_ARGS) {
    __int128 v = 1;
    if (args[0].i < 0) {
        return kl_fail(err, KL_E_EXEC, "factorial of a negative number is undefined");
    }
    if (args[0].i > 33) { /* 34! has 39 digits, which exceeds the precision of DECIMAL */
        return kl_expr__out_of_range(KL_T_DECIMAL, err);
    }
    for (int64_t i = 2; i <= args[0].i; i++) {
        v *= i;
    }
    *ret = kl_val_decimal(v, 0);
    return KL_OK;
}

/* Implements div(a, b), which returns the quotient truncated toward zero. */
enum kl_rc kl_func__div(KL_FUNC_ARGS) {
    struct kl_val v;
    struct kl_dec a = kl_expr__to_dec(&args[0]), b = kl_expr__to_dec(&args[1]);
    if (b.v == 0) {
        return kl_expr__div_zero(err);
    }
    KL_TRY(kl_expr__dec_mod(a, b, &v, err)); /* subtract the remainder first, so that the division is exact */
    struct kl_dec rest = {.v = -kl_val_dec(&v), .scale = v.scale};
    KL_TRY(kl_expr__dec_add(a, rest, &v, err));
    struct kl_dec even = {.v = kl_val_dec(&v), .scale = v.scale};
    KL_TRY(kl_expr__dec_quotient(even, b, 0, &v, err));
    return kl_expr__dec_round((struct kl_dec){.v = kl_val_dec(&v), .scale = v.scale}, 0, KL_DEC_TRUNC, ret, err);
}

enum kl_rc kl_func__width_bucket(KL_FUNC_ARGS) {
    double v = kl_expr__to_double(&args[0]), low = kl_expr__to_double(&args[1]), high = kl_expr__to_double(&args[2]);
    int64_t count = args[3].i, bucket;
    if (count <= 0) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION, "count must be greater than zero");
    }
    if (isnan(v) || isnan(low) || isnan(high)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "operand, lower bound, and upper bound cannot be NaN");
    }
    if (isinf(low) || isinf(high)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "lower and upper bounds must be finite");
    }
    if (low == high) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_WIDTH_BUCKET_FUNCTION,
            "lower bound cannot equal upper bound");
    }
    if (count >= INT32_MAX) {
        return kl_expr__out_of_range(KL_T_INT, err);
    }
    bool up = low < high;
    if (up ? v < low : v > low) {
        bucket = 0;
    } else if (up ? v >= high : v <= high) {
        bucket = count + 1;
    } else {
        /* The differences of the halves cannot overflow. Converting NaN to an integer would be undefined. */
        double part = isinf(high - low) ? (v / 2 - low / 2) / (high / 2 - low / 2) : (v - low) / (high - low);
        bucket = (int64_t)((double)count * part) + 1;
        bucket = KL_MIN(bucket, count);
    }
    *ret = kl_val_int(KL_T_INT, bucket);
    return KL_OK;
}

enum kl_rc kl_func__scale(KL_FUNC_ARGS) {
    *ret = kl_val_int(KL_T_INT, kl_expr__to_dec(&args[0]).scale);
    return KL_OK;
}

enum kl_rc kl_func__trim_scale(KL_FUNC_ARGS) {
    struct kl_dec d = kl_expr__to_dec(&args[0]);
    for (; d.scale > 0 && d.v % 10 == 0; d.scale--) {
        d.v /= 10;
    }
    *ret = kl_val_decimal(d.v, (uint8_t)d.scale);
    return KL_OK;
}

/* ---- bits ---- */

enum kl_rc kl_func__bit_and(KL_FUNC_ARGS) {
    *ret = kl_val_int(e->type.id, args[0].i & args[1].i);
    return KL_OK;
}

enum kl_rc kl_func__bit_or(KL_FUNC_ARGS) {
    *ret = kl_val_int(e->type.id, args[0].i | args[1].i);
    return KL_OK;
}

enum kl_rc kl_func__bit_xor(KL_FUNC_ARGS) {
    *ret = kl_val_int(e->type.id, args[0].i ^ args[1].i);
    return KL_OK;
}

enum kl_rc kl_func__bit_not(KL_FUNC_ARGS) {
    *ret = kl_val_int(e->type.id, ~args[0].i);
    return KL_OK;
}

/* Implements <<. As in hardware, the shift count is taken modulo the width of the type, and bits that are shifted out
 * are lost. A SMALLINT is shifted as an INT. */
enum kl_rc kl_func__shift_left(KL_FUNC_ARGS) {
    unsigned count_mask = e->type.id == KL_T_BIGINT ? 63 : 31;
    uint64_t v = (uint64_t)args[0].i << ((uint64_t)args[1].i & count_mask);
    if (e->type.id == KL_T_BIGINT) {
        *ret = kl_val_int(KL_T_BIGINT, (int64_t)v);
    } else if (e->type.id == KL_T_INT) {
        *ret = kl_val_int(KL_T_INT, (int32_t)v);
    } else {
        *ret = kl_val_int(e->type.id, (int16_t)v);
    }
    return KL_OK;
}

enum kl_rc kl_func__shift_right(KL_FUNC_ARGS) {
    unsigned count_mask = e->type.id == KL_T_BIGINT ? 63 : 31;
    *ret = kl_val_int(e->type.id, args[0].i >> ((uint64_t)args[1].i & count_mask));
    return KL_OK;
}
