/* The FLOAT and DOUBLE types.
 *
 * Parsing: a mantissa of at most 15 digits and a power of ten up to 10^22 are exact as doubles, so a single division or
 * multiplication rounds correctly. All other input goes to strtod. Its syntax is checked first, because strtod accepts
 * more than SQL does (hex, "nan(…)"), and its decimal point is removed, because strtod's depends on the locale.
 *
 * Printing follows PostgreSQL: it uses the fewest digits that parse back to the same value, and exponent notation below
 * 10^-4 and from 10^15 (10^6 for FLOAT) on. */
#include "base/float_text.h"
#include "types/internal.h"

#include <errno.h>
#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define NUMBER_TEXT_MAX 1100 /* long enough for the exact decimal form of any double */
#define EXPONENT_MAX 100000
#define EXPONENT_SIZE 10 /* space for "e-101100" and a NUL */

/* Returns true if s has the form [sign] digits [. digits] [e [sign] digits], with a digit before or after the point. */
static bool decimal_grammar(struct kl_slice s) {
    size_t i = 0, digits = 0;
    if (i < s.len && (s.ptr[i] == '-' || s.ptr[i] == '+')) {
        i++;
    }
    for (; i < s.len && kl_types__is_digit(s.ptr[i]); i++) {
        digits++;
    }
    if (i < s.len && s.ptr[i] == '.') {
        for (i++; i < s.len && kl_types__is_digit(s.ptr[i]); i++) {
            digits++;
        }
    }
    if (digits == 0) {
        return false;
    }
    if (i < s.len && (s.ptr[i] == 'e' || s.ptr[i] == 'E')) {
        i++;
        if (i < s.len && (s.ptr[i] == '-' || s.ptr[i] == '+')) {
            i++;
        }
        if (i == s.len) {
            return false;
        }
        while (i < s.len && kl_types__is_digit(s.ptr[i])) {
            i++;
        }
    }
    return i == s.len;
}

static const double exact_pow10[] = {1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14,
    1e15, 1e16, 1e17, 1e18, 1e19, 1e20, 1e21, 1e22};

/* Parses [-]digits[.digits] with at most 15 digits, and returns false for other input. The mantissa and the power of
 * ten are exact, so the result is rounded only once. */
static bool parse_short(struct kl_slice s, double *ret) {
    if (s.len == 0 || s.len > 17) {
        return false;
    }
    size_t i = s.ptr[0] == '-';
    int digits = 0, frac = -1;
    int64_t m = 0;
    for (; i < s.len; i++) {
        char c = s.ptr[i];
        if (c == '.' && frac < 0) {
            frac = 0;
        } else if (kl_types__is_digit(c)) {
            m = m * 10 + (c - '0');
            digits++;
            frac += frac >= 0;
        } else {
            return false;
        }
    }
    if (digits == 0 || digits > 15) {
        return false;
    }
    double d = (double)m;
    if (frac > 0) {
        d /= exact_pow10[frac];
    }
    *ret = s.ptr[0] == '-' ? -d : d;
    return true;
}

/* Rewrites a number without its decimal point (12.5e3 becomes 125e2), because strtod expects the point of the process's
 * locale. */
static void without_point(struct kl_slice s, char *out) {
    int64_t exponent = 0, frac = 0;
    bool point = false;
    size_t i = 0, n = 0;
    for (; i < s.len && s.ptr[i] != 'e' && s.ptr[i] != 'E'; i++) {
        if (s.ptr[i] == '.') {
            point = true;
        } else {
            out[n++] = s.ptr[i];
            frac += point;
        }
    }
    bool neg = ++i < s.len && s.ptr[i] == '-';
    for (; i < s.len; i++) {
        if (kl_types__is_digit(s.ptr[i])) {
            exponent = KL_MIN(exponent * 10 + (s.ptr[i] - '0'), EXPONENT_MAX);
        }
    }
    snprintf(out + n, EXPONENT_SIZE, "e%d", (int)((neg ? -exponent : exponent) - frac));
}

static bool parse_special(struct kl_slice s, double *ret) {
    bool neg = s.len > 0 && s.ptr[0] == '-';
    struct kl_slice word = s.len > 0 && (neg || s.ptr[0] == '+') ? kl_slice_from(s, 1) : s;
    if (kl_slice_ieq_str(s, "nan")) {
        *ret = NAN;
        return true;
    }
    if (kl_slice_ieq_str(word, "infinity") || kl_slice_ieq_str(word, "inf")) {
        *ret = neg ? -INFINITY : INFINITY;
        return true;
    }
    return false;
}

/* Returns true if d is exactly halfway between two floats. The original number may then have been on either side, so
 * rounding d could be wrong. Any other double rounds to the same float as the original number. */
static bool is_between_floats(double d) {
    uint64_t bits;
    memcpy(&bits, &d, sizeof(bits));
    return (bits & 0x1FFFFFFF) == 0x10000000;
}

enum kl_rc kl_types__float_parse(uint8_t id, struct kl_slice text, double *ret, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(text);
    double d;
    if (parse_short(s, &d) && (id == KL_T_DOUBLE || !is_between_floats(d))) {
        *ret = id == KL_T_DOUBLE ? d : (double)(float)d;
        return KL_OK;
    }
    if (!decimal_grammar(s)) {
        return parse_special(s, ret) ? KL_OK : kl_types__bad_syntax(id, text, err);
    }
    if (s.len > NUMBER_TEXT_MAX) {
        return kl_types__bad_range(id, text, err);
    }
    char copy[NUMBER_TEXT_MAX + 24];
    without_point(s, copy);
    errno = 0;
    d = id == KL_T_FLOAT ? (double)strtof(copy, NULL) : strtod(copy, NULL);
    if (errno == ERANGE && (d == 0 || isinf(d))) {
        return kl_types__bad_range(id, text, err);
    }
    *ret = d;
    return KL_OK;
}

static size_t special_text(double d, char *out) {
    const char *word = "NaN";
    if (!isnan(d)) {
        word = d > 0 ? "Infinity" : "-Infinity";
    }
    size_t n = strlen(word);
    memcpy(out, word, n);
    return n;
}

static size_t print_number(double d, bool is_single, char *out) {
    if (!isfinite(d)) {
        return special_text(d, out);
    }
    const struct kl_float_digits digits = kl_float_shortest(d, is_single);
    return kl_float_format(&digits, digits.exponent >= -4 && digits.exponent < (is_single ? FLT_DIG : DBL_DIG), out);
}

size_t kl_types__double_text(double d, char *out) { return print_number(d, false, out); }

size_t kl_types__float_text(float f, char *out) { return print_number(f, true, out); }

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    double d;
    (void)arena;
    KL_TRY(kl_types__float_parse(t.id, text, &d, err));
    *ret = (struct kl_val){.type = t.id, .d = d};
    return KL_OK;
}

static void float_to_text(const struct kl_val *v, struct kl_buf *out) {
    char text[32];
    kl_buf_append(out, text, kl_types__float_text((float)v->d, text));
}

static void double_to_text(const struct kl_val *v, struct kl_buf *out) {
    char text[32];
    kl_buf_append(out, text, kl_types__double_text(v->d, text));
}

/* Appends a FLOAT as JSON. NaN and infinities are written as strings. */
static void float_to_json(const struct kl_val *v, struct kl_buf *out) { kl_json_float(out, (float)v->d); }

static void double_to_json(const struct kl_val *v, struct kl_buf *out) { kl_json_double(out, v->d); }

static void float_to_sql(const struct kl_val *v, struct kl_buf *out) { kl_types__cast_sql(v, "REAL", out); }

static void double_to_sql(const struct kl_val *v, struct kl_buf *out) {
    kl_types__cast_sql(v, "DOUBLE PRECISION", out);
}

/* Casts a number to FLOAT or DOUBLE, and fails on overflow or underflow. An explicit cast also accepts a string. */
static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    const struct kl_val *v = c->v;
    bool single = c->to.id == KL_T_FLOAT;
    char text[64];
    double d;
    if (kl_type_is_integer(v->type)) {
        d = single ? (double)(float)v->i : (double)v->i;
    } else if (v->type == KL_T_DECIMAL) {
        /* Convert to FLOAT through text, because converting through double would round twice. */
        size_t n = kl_types__dec_text(kl_val_dec(v), v->scale, text);
        if (single) {
            KL_TRY(kl_types__float_parse(KL_T_FLOAT, kl_slice(text, n), &d, c->err));
        } else {
            d = kl_dec_to_double(kl_val_dec(v), v->scale);
        }
    } else if (v->type == KL_T_FLOAT || v->type == KL_T_DOUBLE) {
        d = single ? (double)(float)v->d : v->d;
        if ((isinf(d) && !isinf(v->d)) || (d == 0 && v->d != 0)) {
            return kl_types__out_of_range(c->to.id, c->err);
        }
    } else {
        return kl_types__parse_explicit(c, ret);
    }
    *ret = (struct kl_val){.type = c->to.id, .d = d};
    return KL_OK;
}

void kl_types__put_float(float f, struct kl_buf *out) {
    uint32_t bits;
    memcpy(&bits, &f, sizeof(bits));
    kl_buf_be32(out, bits);
}

float kl_types__read_float(struct kl_reader *r) {
    uint32_t bits = kl_read_be32(r);
    float f;
    memcpy(&f, &bits, sizeof(f));
    return f;
}

static void to_binary(const struct kl_val *v, struct kl_buf *out) {
    uint64_t bits;
    memcpy(&bits, &v->d, sizeof(bits));
    if (v->type == KL_T_FLOAT) {
        kl_types__put_float((float)v->d, out);
    } else {
        kl_buf_be64(out, bits);
    }
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena, (void)err;
    *ret = (struct kl_val){.type = t.id};
    if (t.id == KL_T_FLOAT) {
        ret->d = kl_types__read_float(r);
    } else {
        uint64_t bits = kl_read_be64(r);
        memcpy(&ret->d, &bits, sizeof(bits));
    }
    return KL_OK;
}

const struct kl_type_ops kl_types__FLOAT = {.name = "float",
    .spellings = "float|real|float4",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = float_to_text,
    .to_json = float_to_json,
    .to_sql = float_to_sql,
    .cast = cast};

const struct kl_type_ops kl_types__DOUBLE = {.name = "double",
    .spellings = "double|double precision|float8|float64",
    .is_key = true,
    .parse = parse,
    .to_binary = to_binary,
    .from_binary = from_binary,
    .to_text = double_to_text,
    .to_json = double_to_json,
    .to_sql = double_to_sql,
    .cast = cast};
