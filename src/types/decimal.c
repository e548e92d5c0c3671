/* The DECIMAL type. A value is an unscaled 128-bit integer of at most 38 digits and a scale, and equals unscaled /
 * 10^scale.
 *
 * Text input is rounded once, directly to the target scale, because parsing 38 digits and rescaling later would round
 * twice. All rounding is half away from zero, as in PostgreSQL's numeric. Every function accepts any bit pattern as the
 * unscaled value, because a row from disk may contain one, so magnitudes are computed as unsigned numbers. */
#include "base/float_text.h"
#include "types/internal.h"
#include "types/rounded_literal.h"
#include "types/wide_decimal.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define E19 10000000000000000000ULL
static const uint64_t pow10_64[20] = {1ULL, 10ULL, 100ULL, 1000ULL, 10000ULL, 100000ULL, 1000000ULL, 10000000ULL,
    100000000ULL, 1000000000ULL, 10000000000ULL, 100000000000ULL, 1000000000000ULL, 10000000000000ULL,
    100000000000000ULL, 1000000000000000ULL, 10000000000000000ULL, 100000000000000000ULL, 1000000000000000000ULL, E19};

unsigned __int128 kl_types__pow10(int n) {
    KL_ASSERT(n >= 0 && n <= KL_DEC_DIGITS);
    return n < 20 ? pow10_64[n] : (unsigned __int128)E19 * pow10_64[n - 19];
}

static unsigned __int128 magnitude(__int128 v) { return v < 0 ? -(unsigned __int128)v : (unsigned __int128)v; }

static __int128 with_sign(unsigned __int128 m, bool neg) { return (__int128)(neg ? -m : m); }

bool kl_types__dec_fits(__int128 v, int precision) { return magnitude(v) < kl_types__pow10(precision); }

int kl_types__dec_digits(__int128 v) {
    unsigned __int128 m = magnitude(v);
    int n = 1;
    while (n <= KL_DEC_DIGITS && m >= kl_types__pow10(n)) {
        n++;
    }
    return n;
}

enum kl_rc kl_dec_rescale(__int128 v, int from, int to, __int128 *ret) {
    KL_ASSERT(from >= 0 && from <= KL_DEC_DIGITS && to >= 0 && to <= KL_DEC_DIGITS);
    unsigned __int128 m = magnitude(v);
    if (to < from) {
        unsigned __int128 p = kl_types__pow10(from - to), rest = m % p;
        m = m / p + (rest >= p - rest);
    } else if (__builtin_mul_overflow(m, kl_types__pow10(to - from), &m)) {
        return KL_E_TYPE;
    }
    if (m >= kl_types__pow10(KL_DEC_DIGITS)) {
        return KL_E_TYPE;
    }
    *ret = with_sign(m, v < 0);
    return KL_OK;
}

/* A scanned number in the form 0.d1d2d3… × 10^point, where d1 is the first significant digit. */
struct dec_text {
    bool neg;
    const char *digits, *end; /* the digits from the first significant one on; may include the decimal point */
    int64_t point;
    int64_t scale; /* number of fraction digits minus the exponent; may be negative */
    bool zero;
};

#define EXPONENT_MAX 100000

/* Parses a signed exponent that fills [p, end), and clamps its magnitude to EXPONENT_MAX. Returns false if it is
 * malformed. */
static bool scan_exponent(const char *p, const char *end, int64_t *ret) {
    bool neg = p < end && *p == '-';
    if (p < end && (*p == '-' || *p == '+')) {
        p++;
    }
    if (p == end) {
        return false;
    }
    int64_t v = 0;
    for (; p < end; p++) {
        if (!kl_types__is_digit(*p)) {
            return false;
        }
        v = KL_MIN(v * 10 + (*p - '0'), EXPONENT_MAX);
    }
    *ret = neg ? -v : v;
    return true;
}

/* Splits a number into its sign, significant digits and exponent. Returns false if the syntax is invalid. */
static bool scan(struct kl_slice s, struct dec_text *ret) {
    const char *p = s.ptr, *end = s.ptr + s.len;
    *ret = (struct dec_text){.zero = true};
    if (s.len > 0 && (*p == '-' || *p == '+')) {
        ret->neg = *p++ == '-';
    }
    bool point = false, any = false;
    int64_t exponent = 0;
    for (; p < end && (kl_types__is_digit(*p) || (*p == '.' && !point)); p++) {
        if (*p == '.') {
            point = true;
            continue;
        }
        any = true;
        ret->scale += point;
        if (ret->zero && *p != '0') {
            ret->zero = false;
            ret->digits = p;
        }
        if (!ret->zero) {
            ret->point += !point;
        } else {
            ret->point -= point;
        }
    }
    ret->end = p;
    if (!any) {
        return false;
    }
    if (p < end && ((*p != 'e' && *p != 'E') || !scan_exponent(p + 1, end, &exponent))) {
        return false;
    }
    ret->point += exponent;
    ret->scale -= exponent;
    return true;
}

/* Converts a scanned number to an unscaled integer at `scale`, rounding once by the next digit. Returns KL_E_TYPE if it
 * exceeds 38 digits. */
static enum kl_rc at_scale(const struct dec_text *t, int scale, __int128 *ret) {
    int64_t keep = t->zero ? -1 : t->point + scale;
    if (keep > KL_DEC_DIGITS) {
        return KL_E_TYPE;
    }
    unsigned __int128 m = 0;
    const char *p = t->digits;
    for (int64_t i = 0; i <= keep; i++) {
        if (p < t->end && *p == '.') {
            p++;
        }
        int digit = p < t->end ? *p++ - '0' : 0;
        if (i < keep) {
            m = m * 10 + (unsigned)digit;
        } else {
            m += digit >= 5;
        }
    }
    if (m >= kl_types__pow10(KL_DEC_DIGITS)) {
        return KL_E_TYPE;
    }
    *ret = with_sign(m, t->neg);
    return KL_OK;
}

enum kl_rc kl_types__dec_parse_at(struct kl_slice s, int scale, __int128 *ret, uint8_t *ret_scale) {
    struct dec_text t;
    if (!scan(kl_slice_trim(s), &t)) {
        return KL_E_INVALID_INPUT;
    }
    if (scale != KL_DEC_SCALE_ANY) {
        *ret_scale = (uint8_t)scale;
        return at_scale(&t, scale, ret);
    }
    int64_t natural = KL_MIN(KL_MAX(t.scale, 0), KL_DEC_DIGITS);
    if (!t.zero && t.point + natural > KL_DEC_DIGITS) {
        natural = KL_DEC_DIGITS - t.point;
    }
    /* Rounding up a 39-digit number such as 9.99…9 adds a digit before the point. In that case, retry with one digit
     * less after the point. */
    for (int i = 0; i < 2 && natural >= 0; i++, natural--) {
        if (at_scale(&t, (int)natural, ret) == KL_OK) {
            *ret_scale = (uint8_t)natural;
            return *ret == 0 && !t.zero ? KL_E_TYPE : KL_OK; /* a tiny number must not become 0 */
        }
    }
    return KL_E_TYPE;
}

enum kl_rc kl_dec_parse(struct kl_slice s, __int128 *ret, uint8_t *ret_scale, uint8_t *ret_precision) {
    KL_TRY(kl_types__dec_parse_at(s, KL_DEC_SCALE_ANY, ret, ret_scale));
    *ret_precision = (uint8_t)KL_MAX(kl_types__dec_digits(*ret), *ret_scale);
    return KL_OK;
}

size_t kl_types__dec_text(__int128 v, int scale, char *out) {
    char tmp[48];
    int n = 0;
    unsigned __int128 m = magnitude(v);
    while (m > UINT64_MAX) {
        uint64_t low = (uint64_t)(m % E19);
        m /= E19;
        for (int i = 0; i < 19; i++, low /= 10) {
            tmp[n++] = (char)('0' + low % 10);
        }
    }
    for (uint64_t low = (uint64_t)m; low > 0; low /= 10) {
        tmp[n++] = (char)('0' + low % 10);
    }
    while (n <= scale) {
        tmp[n++] = '0';
    }
    size_t len = 0;
    if (v < 0) {
        out[len++] = '-';
    }
    while (n > 0) {
        out[len++] = tmp[--n];
        if (n == scale && n > 0) {
            out[len++] = '.';
        }
    }
    return len;
}

void kl_dec_key(__int128 v, int scale, char ret[KL_DEC_KEY_BYTES]) {
    __int128 unit = 1, padding = 1;
    for (int i = 0; i < KL_DEC_DIGITS; i++) {
        *(i < scale ? &unit : &padding) *= 10;
    }
    const __int128 parts[] = {v / unit, v % unit * padding};
    for (size_t i = 0; i < KL_DEC_KEY_BYTES; i++) {
        ret[i] = (char)((unsigned __int128)parts[i / 16] >> (120 - i % 16 * 8) ^ (i % 16 == 0 ? 0x80 : 0));
    }
}

void kl_dec_format(__int128 v, int scale, struct kl_buf *out) {
    char text[48];
    KL_ASSERT(scale >= 0 && scale <= KL_DEC_DIGITS);
    kl_buf_append(out, text, kl_types__dec_text(v, scale, text));
}

double kl_dec_to_double(__int128 v, int scale) {
    static const double exact[] = {1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15,
        1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22};
    if (magnitude(v) <= (1ULL << 53) && scale <= 22) {
        return (double)v / exact[scale]; /* both operands are exact, so the result is rounded only once */
    }
    char text[56];
    size_t n = kl_types__dec_text(v, 0, text); /* omit the decimal point, which strtod reads according to the locale */
    snprintf(text + n, sizeof(text) - n, "e-%d", scale);
    return strtod(text, NULL);
}

/* ---- type operations ---- */

/* Reports that a value does not fit in t. A precision of 0 means that only the limit of 38 digits applies. */
static enum kl_rc overflow(struct kl_type t, struct kl_err *err) {
    if (kl_decimal_is_wide(t)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
            "decimal out of range: the value does not fit in DECIMAL(%d, %d), or in %d digits",
            kl_decimal_declared_precision(t), kl_decimal_declared_scale(t), KL_DEC_DIGITS);
    }
    if (t.precision == 0) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
            "decimal out of range: at most %d digits", KL_DEC_DIGITS);
    }
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
        "decimal out of range: the value does not fit in DECIMAL(%u, %u)", (unsigned)t.precision, (unsigned)t.scale);
}

/* Rounds a number once, to the declared scale of the wide type t or to 38 significant digits. */
static enum kl_rc parse_wide(struct kl_type t, struct kl_slice text, struct kl_val *ret, struct kl_err *err) {
    struct dec_text number;
    if (!scan(kl_slice_trim(text), &number)) {
        return kl_types__bad_syntax(KL_T_DECIMAL, text, err);
    }

    const int declared = kl_decimal_declared_scale(t);
    const int64_t whole = number.zero ? 0 : KL_MAX(number.point, (int64_t)0);
    int64_t scale = KL_MIN((int64_t)declared, KL_DEC_DIGITS - whole);
    __int128 v = 0;
    while (scale >= 0 && at_scale(&number, (int)scale, &v) != KL_OK) {
        scale--; /* rounding up has added a digit */
    }

    const bool vanishes = v == 0 && !number.zero && scale < declared;
    const int64_t digits_max = kl_decimal_declared_precision(t) - declared + scale;
    if (scale < 0 || vanishes || !kl_types__dec_fits(v, (int)KL_MIN(digits_max, (int64_t)KL_DEC_DIGITS))) {
        return overflow(t, err);
    }
    *ret = kl_val_decimal(v, (uint8_t)scale);
    return KL_OK;
}

/* Reports that a value has digits which the declaration of t keeps, but t cannot store. */
static enum kl_rc fail_lost_digits(struct kl_type t, struct kl_err *err) {
    kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
        "decimal out of range: this DECIMAL(%d, %d) can store only %u fractional digits",
        kl_decimal_declared_precision(t), kl_decimal_declared_scale(t), (unsigned)t.scale);
    kl_err_hint(err, "Run ALTER COLUMN ... TYPE DECIMAL(%d, %d) to store any 38 digits, or use round(value, %u).",
        kl_decimal_declared_precision(t), kl_decimal_declared_scale(t), (unsigned)t.scale);
    return KL_E_TYPE;
}

/* Fails if the number in `text`, when it is rounded to the declared scale of t, has digits that t cannot store. */
static enum kl_rc check_lost_digits(struct kl_type t, struct kl_slice text, struct kl_err *err) {
    struct dec_text number;
    if (!kl_decimal_lacks_digits(t) || !scan(kl_slice_trim(text), &number) || number.zero) {
        return KL_OK;
    }

    /* The digits between the two scales vanish if they are all 0 and round down, or all 9 and round up. */
    const int declared = kl_decimal_declared_scale(t);
    int n_zeros = declared - t.scale, n_nines = 0;
    bool rounds_up = false;
    int64_t position = 1 - number.point; /* of the digit after the point, counted from 1 */
    for (const char *p = number.digits; p < number.end && position <= declared + 1; p++) {
        if (*p == '.') {
            continue;
        }
        if (position > declared) {
            rounds_up = *p >= '5';
        } else if (position > t.scale) {
            n_zeros -= *p != '0';
            n_nines += *p == '9';
        }
        position++;
    }
    if ((rounds_up ? n_nines : n_zeros) == declared - t.scale) {
        return KL_OK;
    }
    return fail_lost_digits(t, err);
}

/* Parses a number, and rounds it to the scale of t if t has one. */
static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena;
    if (kl_decimal_is_wide(t)) {
        return parse_wide(t, text, ret, err);
    }

    __int128 v;
    uint8_t scale;
    enum kl_rc rc = kl_types__dec_parse_at(text, t.precision ? t.scale : KL_DEC_SCALE_ANY, &v, &scale);
    if (rc == KL_E_INVALID_INPUT) {
        return kl_types__bad_syntax(KL_T_DECIMAL, text, err);
    }
    if (rc != KL_OK || (t.precision && !kl_types__dec_fits(v, t.precision))) {
        return overflow(t, err);
    }
    KL_TRY(check_lost_digits(t, text, err));
    *ret = kl_val_decimal(v, scale);
    return KL_OK;
}

static void to_text(const struct kl_val *v, struct kl_buf *out) { kl_dec_format(kl_val_dec(v), v->scale, out); }

static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    if (v->scale > 0 && kl_types__dec_fits(kl_val_dec(v), KL_DEC_DIGITS)) {
        kl_dec_format(kl_val_dec(v), v->scale, out);
        return;
    }
    char type[32];
    snprintf(type, sizeof(type), "DECIMAL(38, %u)", (unsigned)v->scale);
    kl_types__cast_sql(v, type, out);
}

/* Casts a floating-point value using its first 15 significant digits (6 for FLOAT), as PostgreSQL does, so that 0.1
 * becomes exactly 0.1. */
static enum kl_rc cast_float(const struct kl_types__cast *c, struct kl_val *ret) {
    char text[KL_FLOAT_TEXT_BYTES];
    if (!isfinite(c->v->d)) {
        return kl_fail_state(c->err, KL_E_TYPE, KL_STATE_FEATURE_NOT_SUPPORTED, "cannot convert %s to decimal",
            isnan(c->v->d) ? "NaN" : "infinity");
    }
    const struct kl_float_digits digits = kl_float_round(c->v->d, c->v->type == KL_T_FLOAT ? 6 : 15);
    size_t len = kl_float_format(&digits, false, text);
    return parse(c->to, kl_slice(text, len), c->arena, ret, c->err);
}

/* Casts a number to DECIMAL, rounding it to the target's scale if it has one. An explicit cast also accepts a
 * string. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    const struct kl_val *v = c->v;
    __int128 unscaled = v->i;
    uint8_t scale = 0;
    if (v->type == KL_T_DECIMAL) {
        unscaled = kl_val_dec(v);
        scale = v->scale;
    } else if (v->type == KL_T_FLOAT || v->type == KL_T_DOUBLE) {
        return cast_float(c, ret);
    } else if (!kl_type_is_integer(v->type)) {
        return kl_types__parse_explicit(c, ret);
    }

    char text[48];
    if (kl_decimal_is_wide(c->to)) {
        return parse_wide(c->to, kl_slice(text, kl_types__dec_text(unscaled, scale, text)), ret, c->err);
    }
    if (scale > c->to.scale && kl_decimal_lacks_digits(c->to)) {
        KL_TRY(check_lost_digits(c->to, kl_slice(text, kl_types__dec_text(unscaled, scale, text)), c->err));
    }
    if (c->to.precision) {
        if (kl_dec_rescale(unscaled, scale, c->to.scale, &unscaled) != KL_OK ||
            !kl_types__dec_fits(unscaled, c->to.precision)) {
            return overflow(c->to, c->err);
        }
        scale = c->to.scale;
    }
    if ((v->flags & KL_VAL_ROUNDED) && kl_decimal_lacks_digits(c->to) && v->scale <= kl_decimal_declared_scale(c->to)) {
        return fail_lost_digits(c->to, c->err);
    }
    *ret = kl_val_decimal(unscaled, scale);
    return KL_OK;
}

/* Values of the sign field in PostgreSQL's binary format for numeric, which is:
 *
 *   u16 number of groups | i16 first group's power of 10,000 | u16 sign | u16 scale | one u16 per four digits */
enum { SIGN_PLUS = 0, SIGN_MINUS = 0x4000, SIGN_NAN = 0xc000, SIGN_INFINITY = 0xd000, SIGN_MINUS_INFINITY = 0xf000 };

/* Appends a decimal in PostgreSQL's binary format, as groups of four digits. */
static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    uint16_t groups[KL_DEC_DIGITS / 4 + 3]; /* base-10000 digits, least significant first */
    __int128 unscaled = kl_val_dec(v);
    unsigned __int128 rest = unscaled < 0 ? -(unsigned __int128)unscaled : (unsigned __int128)unscaled;
    /* `digits` is the number of the value's digits in the current group of four. Only the least significant group can
     * have fewer than four, and it is padded with trailing zeros. */
    int n = 0, first = 0, digits = v->scale % 4 ? v->scale % 4 : 4;
    for (; rest > 0; digits = 4) {
        groups[n++] = (uint16_t)(rest % kl_types__pow10(digits) * kl_types__pow10(4 - digits));
        rest /= kl_types__pow10(digits);
    }
    while (first < n && groups[first] == 0) {
        first++;
    }
    kl_buf_be16(out, (uint16_t)(n - first));
    kl_buf_be16(out, (uint16_t)(n == 0 ? 0 : n - (v->scale + 3) / 4 - 1));
    kl_buf_be16(out, unscaled < 0 ? SIGN_MINUS : SIGN_PLUS);
    kl_buf_be16(out, v->scale);
    while (n > first) {
        kl_buf_be16(out, groups[--n]);
    }
}

/* Reads a decimal in PostgreSQL's binary format, and casts it to t. Rejects NaN and infinities. */
static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    int n = kl_read_be16(r), weight = (int16_t)kl_read_be16(r), sign = kl_read_be16(r), scale = kl_read_be16(r);
    unsigned __int128 sum = 0;
    if (sign == SIGN_NAN || sign == SIGN_INFINITY || sign == SIGN_MINUS_INFINITY) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_FEATURE_NOT_SUPPORTED, "cannot convert %s to decimal",
            sign == SIGN_NAN ? "NaN" : "infinity");
    }
    if ((sign != SIGN_PLUS && sign != SIGN_MINUS) || r->end - r->ptr != 2 * n) {
        return kl_types__bad_binary(t.id, err);
    }
    bool fits = scale <= KL_DEC_DIGITS;
    for (int i = 0; i < n && fits; i++) {
        unsigned group = kl_read_be16(r);
        /* The power of ten by which this group of four digits is multiplied in the unscaled value. If it is negative,
         * the digits beyond the scale are truncated. */
        int zeros = 4 * (weight - i) + scale;
        if (group > 9999) {
            return kl_types__bad_binary(t.id, err);
        }
        if (group > 0 && zeros > -4) {
            fits = zeros + kl_types__dec_digits(group) <= KL_DEC_DIGITS;
            if (fits) {
                sum += zeros < 0 ? group / kl_types__pow10(-zeros) : group * kl_types__pow10(zeros);
            }
        }
    }
    if (!fits) {
        return overflow(t, err);
    }
    const struct kl_val v = kl_val_decimal(sign == SIGN_MINUS ? -(__int128)sum : (__int128)sum, (uint8_t)scale);
    return kl_val_cast(&v, t, KL_CAST_ASSIGN, arena, ret, err);
}

const struct kl_type_ops kl_types__DECIMAL = {.name = "decimal",
    .spellings = "decimal|numeric|dec",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_sql = to_sql,
    .cast = cast};
