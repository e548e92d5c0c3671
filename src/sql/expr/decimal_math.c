/* Quotients, roots, powers, logarithms and variances of decimals. See decimal_math.h.
 *
 * A result has about 16 significant digits, and at least the scale of its operands. Applications can observe the scale,
 * so each function estimates the size of its result as coarsely as PostgreSQL does.
 *
 * Exponentials and logarithms are computed as binary fixed-point numbers with 320 fractional bits, which is more than
 * twice the precision of any result, and are then rounded once. */
#include "sql/expr/decimal_math.h"

#include <math.h>

#define DIGITS 38
#define SIGNIFICANT 16
#define FRACTION_LIMBS 5
#define EXPONENT_MAX 90        /* e^90 is above the largest decimal, and e^-90 rounds to 0 at every scale */
#define EXACT_POWER_DIGITS 100 /* integer powers up to this size are computed by multiplication */
#define LOG10_E 0.434294481903252

static struct kl_wide ten_to(int n) { return kl_wide_scale(kl_wide_from(1), n); }

/* ---- scales ---- */

/* The most significant digit of a number in base 10,000, and its exponent. Both are 0 for the number 0. */
struct leading {
    int digit, exponent;
};

static struct leading leading_of(struct kl_wide v, int scale) {
    if (v.n == 0) {
        return (struct leading){0};
    }
    int exponent = (kl_wide_digits(v) - 1 - scale) >> 2;
    return (struct leading){(int)kl_wide_scale(v, -scale - 4 * exponent).limbs[0], exponent};
}

/* Returns the scale of a result of about 10^magnitude, whose operands have the scales a and b. */
static int result_scale(int magnitude, int a, int b) {
    int least = KL_MAX(a, b);
    return KL_MAX(SIGNIFICANT - magnitude, least);
}

static int quotient_scale(struct kl_wide a, int a_scale, struct kl_wide b, int b_scale) {
    struct leading x = leading_of(a, a_scale), y = leading_of(b, b_scale);
    return result_scale(4 * (x.exponent - y.exponent - (x.digit <= y.digit)), a_scale, b_scale);
}

/* Estimates the decimal exponent of ln(x), which is close to x - 1 if x is between 0.9 and 1.1. */
static int ln_magnitude(struct kl_dec x) {
    struct kl_wide distance = kl_wide_sub(kl_wide_from(x.v), ten_to(x.scale));
    distance.negative = false;
    if (kl_wide_sub(ten_to(x.scale - 1), distance).negative) {
        return (int)log10(fabs(log(kl_dec_to_double(x.v, x.scale))));
    }
    return distance.n == 0 ? 0 : kl_wide_digits(distance) - 1 - x.scale;
}

/* Stores v / 10^scale with at most 38 digits. Unless `may_round` is set, only trailing zeros can be removed. */
static enum kl_rc store(struct kl_wide v, int scale, bool may_round, struct kl_val *ret, struct kl_err *err) {
    int digits = KL_MAX(kl_wide_digits(v), scale);
    for (int drop = KL_MAX(digits - DIGITS, 0); drop <= scale; drop++) {
        struct kl_wide rounded = kl_wide_div_round(v, ten_to(drop));
        bool is_exact = kl_wide_sub(kl_wide_scale(rounded, drop), v).n == 0;
        if (kl_wide_digits(rounded) <= DIGITS && (is_exact || (may_round && rounded.n > 0))) {
            *ret = kl_val_decimal(kl_wide_to_int(rounded), (uint8_t)(scale - drop));
            return KL_OK;
        }
    }
    return kl_expr__too_many_digits(err);
}

/* ---- fixed-point numbers ---- */

static struct kl_wide fixed_from(struct kl_dec x) {
    return kl_wide_scale(kl_wide_shift(kl_wide_from(x.v), FRACTION_LIMBS), -x.scale);
}

static struct kl_wide fixed_mul(struct kl_wide a, struct kl_wide b) {
    return kl_wide_shift(kl_wide_mul(a, b), -FRACTION_LIMBS);
}

static struct kl_wide fixed_div(struct kl_wide a, struct kl_wide b) {
    return kl_wide_div(kl_wide_shift(a, FRACTION_LIMBS), b);
}

/* Returns the integer that is nearest to x * 10^scale. Adding slightly more than a half rounds an exact tie, such as
 * 0.25^8.5, away from zero although its approximation may be too small. */
static struct kl_wide fixed_round(struct kl_wide x, int scale) {
    struct kl_wide half = {.negative = x.negative, .n = FRACTION_LIMBS};
    half.limbs[FRACTION_LIMBS - 1] = (uint64_t)1 << 63;
    half.limbs[FRACTION_LIMBS - 3] = (uint64_t)1 << 48;
    return kl_wide_shift(kl_wide_add(kl_wide_scale(x, scale), half), -FRACTION_LIMBS);
}

/* Returns e^x for |x| up to EXPONENT_MAX, by repeatedly squaring the Taylor series of a small fraction of x. */
static struct kl_wide fixed_exp(struct kl_wide x) {
    const int squarings = 16;
    struct kl_wide term = fixed_from((struct kl_dec){1, 0}), sum = term;
    for (int i = 1; term.n > 0; i++) {
        term = kl_wide_div(fixed_mul(term, x), kl_wide_from(i << squarings));
        sum = kl_wide_add(sum, term);
    }
    for (int i = 0; i < squarings; i++) {
        sum = fixed_mul(sum, sum);
    }
    return sum;
}

/* Returns ln(x) as a floating-point guess plus ln(x / e^guess), whose series needs only a few terms. */
static struct kl_wide fixed_ln(struct kl_dec x) {
    double guess = log(kl_dec_to_double(x.v, x.scale));
    struct kl_wide sum = kl_wide_shift(kl_wide_from((__int128)(fabs(guess) * 0x1p64)), FRACTION_LIMBS - 1);

    /* No intermediate result is much smaller than 1, because it would have fewer significant bits. */
    struct kl_wide factor = fixed_exp(sum);
    struct kl_wide ratio =
        guess < 0 ? kl_wide_scale(kl_wide_mul(factor, kl_wide_from(x.v)), -x.scale) : fixed_div(fixed_from(x), factor);
    sum.negative = guess < 0;

    struct kl_wide distance = kl_wide_sub(fixed_from((struct kl_dec){1, 0}), ratio), power = distance;
    for (int i = 1; power.n > 0; i++) {
        sum = kl_wide_sub(sum, kl_wide_div(power, kl_wide_from(i)));
        power = fixed_mul(power, distance);
    }
    return sum;
}

/* ---- functions ---- */

enum kl_rc kl_dec_divide(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err) {
    int scale = quotient_scale(kl_wide_from(a.v), a.scale, kl_wide_from(b.v), b.scale);
    KL_TRY(kl_expr__dec_quotient(a, b, KL_MIN(scale, DIGITS), ret, err));
    return a.v != 0 && kl_val_dec(ret) == 0 ? kl_expr__too_many_digits(err) : KL_OK;
}

enum kl_rc kl_dec_sqrt(struct kl_dec x, struct kl_val *ret, struct kl_err *err) {
    struct kl_wide v = kl_wide_from(x.v);
    int scale = result_scale(2 * leading_of(v, x.scale).exponent + 1, x.scale, 0);
    return store(kl_wide_sqrt(kl_wide_scale(v, 2 * scale - x.scale)), scale, false, ret, err);
}

enum kl_rc kl_dec_exp(struct kl_dec x, struct kl_val *ret, struct kl_err *err) {
    double exponent = kl_dec_to_double(x.v, x.scale);
    if (fabs(exponent) > EXPONENT_MAX) {
        return kl_expr__too_many_digits(err);
    }
    int scale = result_scale((int)(exponent * LOG10_E), x.scale, 0);
    return store(fixed_round(fixed_exp(fixed_from(x)), scale), scale, false, ret, err);
}

enum kl_rc kl_dec_ln(struct kl_dec x, struct kl_val *ret, struct kl_err *err) {
    int scale = result_scale(ln_magnitude(x), x.scale, 0);
    return store(fixed_round(fixed_ln(x), scale), scale, false, ret, err);
}

enum kl_rc kl_dec_log(struct kl_dec base, struct kl_dec x, struct kl_val *ret, struct kl_err *err) {
    struct kl_wide divisor = fixed_ln(base);
    if (divisor.n == 0) {
        return kl_expr__div_zero(err);
    }
    int scale = result_scale(ln_magnitude(x) - ln_magnitude(base), x.scale, base.scale);
    return store(fixed_round(fixed_div(fixed_ln(x), divisor), scale), scale, false, ret, err);
}

/* Returns the integer that is nearest to x^n * 10^scale. */
static struct kl_wide small_power(struct kl_dec x, int n, int scale) {
    int count = n < 0 ? -n : n;
    struct kl_wide product = kl_wide_from(1), unit = ten_to(x.scale * count);
    for (int i = 0; i < count; i++) {
        product = kl_wide_mul(product, kl_wide_from(x.v));
    }
    return kl_wide_div_round(kl_wide_scale(n < 0 ? unit : product, scale), n < 0 ? product : unit);
}

/* Estimates the decimal exponent of x^y from 8 digits of ln(x). Their rounding decides if x^y is a power of ten. */
static int power_magnitude(struct kl_dec x, struct kl_wide ln_x, struct kl_dec y) {
    int scale = 8 - ln_magnitude(x);
    struct kl_wide product =
        kl_wide_div_round(kl_wide_mul(fixed_round(ln_x, scale), kl_wide_from(y.v)), ten_to(y.scale));
    return (int)(kl_wide_to_double(product) / kl_wide_to_double(ten_to(scale)) * LOG10_E);
}

enum kl_rc kl_dec_power(struct kl_dec x, struct kl_dec y, struct kl_val *ret, struct kl_err *err) {
    __int128 unit = kl_wide_to_int(ten_to(y.scale)), n = y.v / unit;
    bool is_whole = y.v % unit == 0, is_int = is_whole && n >= INT32_MIN && n <= INT32_MAX;
    KL_TRY(kl_expr__check_power((double)x.v, y.v < 0, is_whole, err));

    /* With a 32-bit integer exponent, the scale does not depend on the size of the result. */
    int scale = result_scale(0, is_int ? x.scale : 0, 0);
    if (x.v == 0 && y.v != 0) {
        return store(kl_wide_from(0), scale, false, ret, err);
    }
    if (is_int && (n < 0 ? -n : n) * KL_MAX(kl_wide_digits(kl_wide_from(x.v)), x.scale) <= EXACT_POWER_DIGITS) {
        return store(small_power(x, (int)n, scale), scale, false, ret, err);
    }

    /* Any other power is e^(y * ln |x|), with the sign of x if y is odd. */
    struct kl_dec base = {x.v < 0 ? -x.v : x.v, x.scale};
    struct kl_wide ln_x = fixed_ln(base), exponent = kl_wide_scale(kl_wide_mul(ln_x, kl_wide_from(y.v)), -y.scale);
    if (fabs(ldexp(kl_wide_to_double(exponent), -64 * FRACTION_LIMBS)) > EXPONENT_MAX) {
        return is_int && exponent.negative ? store(kl_wide_from(0), scale, false, ret, err)
                                           : kl_expr__too_many_digits(err);
    }
    if (!is_int) {
        scale = result_scale(power_magnitude(base, ln_x, y), x.scale, y.scale);
    }
    struct kl_wide power = fixed_exp(exponent);
    power.negative = x.v < 0 && n % 2 != 0;
    return store(fixed_round(power, scale), scale, false, ret, err);
}

/* ---- variances ---- */

/* A term has at most 76 digits, so the sum of squares has at most 172. */
void kl_dec_moments_add(struct kl_dec_moments *m, struct kl_dec x) {
    if (x.scale > m->scale) {
        m->sum = kl_wide_scale(m->sum, x.scale - m->scale);
        m->squares = kl_wide_scale(m->squares, 2 * (x.scale - m->scale));
        m->scale = x.scale;
    }
    struct kl_wide term = kl_wide_scale(kl_wide_from(x.v), m->scale - x.scale);
    m->n++;
    m->sum = kl_wide_add(m->sum, term);
    m->squares = kl_wide_add(m->squares, kl_wide_mul(term, term));
}

enum kl_rc kl_dec_variance(
    const struct kl_dec_moments *m, bool is_sample, bool takes_root, struct kl_val *ret, struct kl_err *err) {
    struct kl_wide n = kl_wide_from(m->n), divisor = kl_wide_mul(n, kl_wide_from(m->n - is_sample));
    struct kl_wide spread = kl_wide_sub(kl_wide_mul(n, m->squares), kl_wide_mul(m->sum, m->sum));
    if (spread.n == 0) {
        *ret = divisor.n == 0 ? kl_val_null(KL_T_DECIMAL) : kl_val_decimal(0, 0);
        return KL_OK;
    }
    int scale = quotient_scale(spread, 2 * m->scale, divisor, 0);
    struct kl_wide variance = kl_wide_div_round(kl_wide_scale(spread, scale - 2 * m->scale), divisor);
    return store(takes_root ? kl_wide_sqrt(kl_wide_scale(variance, scale)) : variance, scale, true, ret, err);
}
