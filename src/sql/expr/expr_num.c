/* Arithmetic on numeric values, independent of the expression tree.
 *
 * Decimals have at most 38 digits, whereas PostgreSQL's numeric is unlimited. Sums, differences and remainders have the
 * larger scale of the operands. A product has the sum of the scales, and a quotient has the scale that the caller
 * requests (see kl_dec_divide). If a result would need more than 38 digits, its scale is reduced, rounding half
 * away from zero, until it fits. It is out of range if the integer part alone does not fit, or if it would become 0. */
#include "sql/expr/node.h"

#include <math.h>

#define DIGITS 38
typedef unsigned __int128 u128;

struct u256 {
    u128 hi, lo;
};

enum kl_rc kl_expr__out_of_range(uint8_t type, struct kl_err *err) {
    bool is_datetime = kl_type_is_temporal(type) || type == KL_T_INTERVAL;
    enum kl_sqlstate state = is_datetime ? KL_STATE_DATETIME_FIELD_OVERFLOW : KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE;
    return kl_fail_state(err, KL_E_TYPE, state, "%s out of range", kl_type_ops(type)->name);
}

enum kl_rc kl_expr__too_many_digits(struct kl_err *err) {
    kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
        "decimal out of range: the result needs more than %d digits", DIGITS);
    kl_err_hint(err, "Cast an operand to DOUBLE PRECISION.");
    return KL_E_TYPE;
}

enum kl_rc kl_expr__div_zero(struct kl_err *err) {
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_DIVISION_BY_ZERO, "division by zero");
}

/* ---- integers ---- */

enum kl_rc kl_expr__int_op(
    uint8_t type, enum kl_expr_opcode op, int64_t a, int64_t b, struct kl_val *ret, struct kl_err *err) {
    int64_t v = 0;
    bool over = false;
    switch (op) {
    case KL_OP_ADD:
        over = __builtin_add_overflow(a, b, &v);
        break;
    case KL_OP_SUB:
        over = __builtin_sub_overflow(a, b, &v);
        break;
    case KL_OP_MUL:
        over = __builtin_mul_overflow(a, b, &v);
        break;
    case KL_OP_DIV:
    case KL_OP_MOD:
        if (b == 0) {
            return kl_expr__div_zero(err);
        }
        if (b == -1) { /* Handle -1 separately, because INT64_MIN / -1 overflows and traps. */
            over = op == KL_OP_DIV && __builtin_sub_overflow((int64_t)0, a, &v);
        } else {
            v = op == KL_OP_DIV ? a / b : a % b;
        }
        break;
    default:
        KL_UNREACHABLE();
    }
    if (over || !kl_int_fits(type, v)) {
        return kl_expr__out_of_range(type, err);
    }
    *ret = kl_val_int(type, v);
    return KL_OK;
}

/* ---- floating point ---- */

static enum kl_rc float_range(bool overflow, struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: %s",
        overflow ? "overflow" : "underflow");
}

enum kl_rc kl_expr__float_op(
    uint8_t type, enum kl_expr_opcode op, double a, double b, struct kl_val *ret, struct kl_err *err) {
    double v = 0;
    bool may_underflow = false; /* whether a zero result means underflow */
    switch (op) {
    case KL_OP_ADD:
        v = a + b;
        break;
    case KL_OP_SUB:
        v = a - b;
        break;
    case KL_OP_MUL:
        v = a * b;
        may_underflow = a != 0 && b != 0;
        break;
    case KL_OP_DIV:
        if (b == 0 && !isnan(a)) {
            return kl_expr__div_zero(err);
        }
        v = a / b;
        may_underflow = a != 0 && !isinf(b);
        break;
    default:
        KL_UNREACHABLE();
    }
    if (type == KL_T_FLOAT) {
        /* Rounding to double and then to float gives the same result as rounding once, because a double has more than
         * twice a float's precision. */
        v = (float)v;
    }
    if (isinf(v) && !isinf(a) && !isinf(b)) {
        return float_range(true, err);
    }
    if (v == 0 && may_underflow) {
        return float_range(false, err);
    }
    *ret = (struct kl_val){.type = type, .d = v};
    return KL_OK;
}

enum kl_rc kl_expr__check_power(double base, bool is_negative, bool is_whole, struct kl_err *err) {
    if (base == 0 && is_negative) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_POWER_FUNCTION,
            "zero raised to a negative power is undefined");
    }
    if (base < 0 && !is_whole) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_ARGUMENT_FOR_POWER_FUNCTION,
            "a negative number raised to a non-integer power yields a complex result");
    }
    return KL_OK;
}

enum kl_rc kl_expr__pow(double a, double b, double *ret, struct kl_err *err) {
    KL_TRY(kl_expr__check_power(a, b < 0, isnan(b) || floor(b) == b, err));
    double v = pow(a, b);
    if (isinf(v) && isfinite(a) && isfinite(b)) {
        return float_range(true, err);
    }
    if (v == 0 && a != 0 && isfinite(a) && isfinite(b)) {
        return float_range(false, err);
    }
    *ret = v;
    return KL_OK;
}

/* ---- decimals: 256-bit helpers ---- */

static u128 pow10_of(int n) {
    u128 v = 1;
    while (n-- > 0) {
        v *= 10;
    }
    return v;
}

static u128 magnitude(__int128 v) { return v < 0 ? (u128)0 - (u128)v : (u128)v; }

static int digits_of(u128 v) {
    int n = 1;
    for (; v >= 10; v /= 10) {
        n++;
    }
    return n;
}

static struct u256 mul_wide(u128 a, u128 b) {
    uint64_t a0 = (uint64_t)a, a1 = (uint64_t)(a >> 64), b0 = (uint64_t)b, b1 = (uint64_t)(b >> 64);
    u128 low = (u128)a0 * b0, mid = (u128)a1 * b0 + (low >> 64); /* cannot overflow: (2^64-1)^2 + 2^64-1 */
    u128 mid2 = (u128)a0 * b1 + (uint64_t)mid;
    struct u256 r;
    r.lo = mid2 << 64 | (uint64_t)low;
    r.hi = (u128)a1 * b1 + (mid >> 64) + (mid2 >> 64);
    return r;
}

/* Divides n by d using binary long division. d must be below 2^127, so that the doubled remainder fits in 128 bits. */
static struct u256 div_wide(struct u256 n, u128 d, u128 *ret_rem) {
    if (n.hi == 0) {
        *ret_rem = n.lo % d;
        return (struct u256){.lo = n.lo / d};
    }
    struct u256 q = {0};
    u128 rem = 0;
    for (int i = 255; i >= 0; i--) {
        u128 bit = i >= 128 ? n.hi >> (i - 128) & 1 : n.lo >> i & 1;
        rem = rem << 1 | bit;
        if (rem >= d) {
            rem -= d;
            *(i >= 128 ? &q.hi : &q.lo) |= (u128)1 << (i % 128);
        }
    }
    *ret_rem = rem;
    return q;
}

/* Returns n / 10^drop, rounded half up. Truncating the lowest digits first does not affect the final rounding. */
static struct u256 drop_digits(struct u256 n, int drop) {
    u128 rem;
    while (drop > DIGITS) {
        int step = KL_MIN(drop - DIGITS, DIGITS);
        n = div_wide(n, pow10_of(step), &rem);
        drop -= step;
    }
    if (drop == 0) {
        return n;
    }
    u128 d = pow10_of(drop);
    n = div_wide(n, d, &rem);
    if (rem >= d / 2) {
        n.lo++;
        n.hi += n.lo == 0;
    }
    return n;
}

static bool fits(struct u256 n) { return n.hi == 0 && n.lo < pow10_of(DIGITS); }

/* Stores n, which has the specified scale, as a decimal with the largest scale (at most 38) at which it fits in 38
 * digits. Fails if the integer part does not fit, or if no significant digit remains. */
static enum kl_rc fit_decimal(struct u256 n, int scale, bool negative, struct kl_val *ret, struct kl_err *err) {
    for (int drop = KL_MAX(0, scale - DIGITS); drop <= scale; drop++) {
        struct u256 cut = drop_digits(n, drop);
        if (fits(cut)) {
            __int128 v = (__int128)cut.lo;
            *ret = kl_val_decimal(negative ? -v : v, (uint8_t)(scale - drop));
            return v == 0 && (n.hi | n.lo) != 0 ? kl_expr__too_many_digits(err) : KL_OK;
        }
    }
    return kl_expr__out_of_range(KL_T_DECIMAL, err);
}

/* ---- decimals: operations ---- */

struct kl_dec kl_expr__to_dec(const struct kl_val *v) {
    if (v->type == KL_T_DECIMAL) {
        return (struct kl_dec){kl_val_dec(v), v->scale};
    }
    return (struct kl_dec){v->i, 0};
}

double kl_expr__to_double(const struct kl_val *v) {
    switch (v->type) {
    case KL_T_DECIMAL:
        return kl_dec_to_double(kl_val_dec(v), v->scale);
    case KL_T_DOUBLE:
    case KL_T_FLOAT:
        return v->d;
    default:
        return (double)v->i;
    }
}

enum kl_rc kl_expr__dec_add(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err) {
    int scale = KL_MAX(a.scale, b.scale);
    struct u256 x = mul_wide(magnitude(a.v), pow10_of(scale - a.scale));
    struct u256 y = mul_wide(magnitude(b.v), pow10_of(scale - b.scale));
    bool x_neg = a.v < 0, y_neg = b.v < 0;
    if (x_neg == y_neg) {
        struct u256 sum = {.hi = x.hi + y.hi, .lo = x.lo + y.lo};
        sum.hi += sum.lo < x.lo;
        return fit_decimal(sum, scale, x_neg, ret, err);
    }
    bool x_less = x.hi < y.hi || (x.hi == y.hi && x.lo < y.lo);
    struct u256 big = x_less ? y : x, small = x_less ? x : y;
    struct u256 diff = {.hi = big.hi - small.hi - (big.lo < small.lo), .lo = big.lo - small.lo};
    return fit_decimal(diff, scale, x_less ? y_neg : x_neg, ret, err);
}

enum kl_rc kl_expr__dec_mul(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err) {
    return fit_decimal(mul_wide(magnitude(a.v), magnitude(b.v)), a.scale + b.scale, (a.v < 0) != (b.v < 0), ret, err);
}

/* Raises the scale to that of the operands, and reduces it if the quotient would exceed 38 digits. */
enum kl_rc kl_expr__dec_quotient(struct kl_dec a, struct kl_dec b, int scale, struct kl_val *ret, struct kl_err *err) {
    if (b.v == 0) {
        return kl_expr__div_zero(err);
    }
    scale = KL_MAX(scale, (int)a.scale);
    scale = KL_MAX(scale, (int)b.scale);
    int more = scale - a.scale + b.scale;
    u128 divisor = magnitude(b.v), rem, q = magnitude(a.v) / divisor;
    rem = magnitude(a.v) % divisor;
    while (more > 0) {
        int spare_digits = q ? DIGITS - digits_of(q) : DIGITS;
        if (q && more > spare_digits) {
            scale -= more - spare_digits;
            more = spare_digits;
        }
        int step = KL_MIN(more, DIGITS);
        struct u256 next = div_wide(mul_wide(rem, pow10_of(step)), divisor, &rem);
        q = q * pow10_of(step) + next.lo;
        more -= step;
    }
    q += rem >= divisor - rem; /* round half away from zero */
    if (scale < 0) {
        return kl_expr__out_of_range(KL_T_DECIMAL, err);
    }
    return fit_decimal((struct u256){.lo = q}, scale, (a.v < 0) != (b.v < 0), ret, err);
}

enum kl_rc kl_expr__dec_mod(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err) {
    if (b.v == 0) {
        return kl_expr__div_zero(err);
    }
    int scale = KL_MAX(a.scale, b.scale);
    u128 rem;
    struct u256 divisor = mul_wide(magnitude(b.v), pow10_of(scale - b.scale));
    struct u256 value = mul_wide(magnitude(a.v), pow10_of(scale - a.scale));
    if (fits(divisor)) {
        div_wide(value, divisor.lo, &rem);
        return fit_decimal((struct u256){.lo = rem}, scale, a.v < 0, ret, err);
    }
    /* The rescaled divisor exceeds 38 digits. Only one operand is ever rescaled, so the dividend is smaller than the
     * divisor and is itself the remainder. */
    return fit_decimal(value, scale, a.v < 0, ret, err);
}

enum kl_rc kl_expr__dec_round(
    struct kl_dec a, int scale, enum kl_dec_round mode, struct kl_val *ret, struct kl_err *err) {
    bool negative = a.v < 0;
    u128 m = magnitude(a.v);
    scale = KL_MAX(-DIGITS - 1, KL_MIN(scale, DIGITS));
    if (scale >= a.scale) {
        return fit_decimal(mul_wide(m, pow10_of(scale - a.scale)), scale, negative, ret, err);
    }
    int drop = a.scale - scale;
    u128 unit = drop > DIGITS ? 0 : pow10_of(drop);
    u128 q = unit ? m / unit : 0, rem = unit ? m % unit : m;
    bool up = false;
    if (mode == KL_DEC_NEAREST) {
        up = unit && rem >= unit - rem;
    } else if (mode == KL_DEC_CEIL) {
        up = !negative && rem;
    } else if (mode == KL_DEC_FLOOR) {
        up = negative && rem;
    }
    q += up;
    int shown = KL_MAX(scale, 0);
    if (q == 0) {
        *ret = kl_val_decimal(0, (uint8_t)shown);
        return KL_OK;
    }
    return fit_decimal(mul_wide(q, pow10_of(shown - scale)), shown, negative, ret, err);
}
