/* Writes JSON strings and numbers directly into a buffer.
 *
 * Strings are examined eight bytes at a time, and runs of characters that need no escaping are copied in one piece.
 * Numbers use the fewest digits that parse back to the same value. They always have a decimal point or an exponent, so
 * that a parser can distinguish floats from integers. NaN and infinities, which JSON cannot represent, are written as
 * strings. The output does not depend on the locale. */
#include "base/text.h"
#include "base/internal.h"
#include "base/steps_scope.h"

#include <float.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define RUN_STEPS 4 /* CPU steps charged for a run of plain characters and the character that ends it */
#define ONES 0x0101010101010101ULL
#define HIGHS 0x8080808080808080ULL

/* Returns nonzero if any of the eight bytes in v is an ASCII byte less than n. n must not exceed 0x80. */
static uint64_t any_below(uint64_t v, unsigned n) { return (v - ONES * n) & ~v & HIGHS; }

static uint64_t any_equal(uint64_t v, unsigned char c) { return any_below(v ^ (ONES * c), 1); }

/* Returns the number of leading bytes that are ASCII and need no escaping in a JSON string. */
static size_t plain_run(const char *p, size_t len) {
    size_t n = 0;
    for (; len - n >= 8; n += 8) {
        uint64_t v;
        memcpy(&v, p + n, 8);
        if ((v & HIGHS) | any_below(v, 0x20) | any_equal(v, '"') | any_equal(v, '\\')) {
            break;
        }
    }
    while (n < len) {
        unsigned char c = (unsigned char)p[n];
        if (c < 0x20 || c >= 0x80 || c == '"' || c == '\\') {
            break;
        }
        n++;
    }
    return n;
}

static void put_escape(struct kl_buf *b, unsigned char c) {
    static const char short_form[0x20] = {['\b'] = 'b', ['\t'] = 't', ['\n'] = 'n', ['\f'] = 'f', ['\r'] = 'r'};
    if (c == '"' || c == '\\') {
        char pair[2] = {'\\', (char)c};
        kl_buf_append(b, pair, 2);
    } else if (short_form[c]) {
        char pair[2] = {'\\', short_form[c]};
        kl_buf_append(b, pair, 2);
    } else {
        static const char hex[] = "0123456789abcdef";
        char code[6] = {'\\', 'u', '0', '0', hex[c >> 4], hex[c & 15]};
        kl_buf_append(b, code, 6);
    }
}

void kl_json_str(struct kl_buf *b, struct kl_slice s) {
    kl_buf_putc(b, '"');
    while (s.len && kl_steps_may_append(b, RUN_STEPS)) {
        size_t n = plain_run(s.ptr, s.len);
        kl_buf_append(b, s.ptr, n);
        s = kl_slice_from(s, n);
        if (!s.len) {
            break;
        }
        if ((unsigned char)s.ptr[0] < 0x80) {
            put_escape(b, (unsigned char)s.ptr[0]);
            s = kl_slice_from(s, 1);
            continue;
        }
        uint32_t code;
        size_t width = kl_utf8_char(s, &code);
        if (width == 1) {
            kl_utf8_put(b, 0xFFFD);
        } else {
            kl_buf_append(b, s.ptr, width);
        }
        s = kl_slice_from(s, width);
    }
    kl_buf_putc(b, '"');
}

/* Returns true if v is finite. Otherwise writes NaN or the infinity as a JSON string, and returns false. */
static bool put_special(struct kl_buf *b, double v) {
    if (isnan(v)) {
        kl_buf_puts(b, "\"NaN\"");
    } else if (isinf(v)) {
        kl_buf_puts(b, v < 0 ? "\"-Infinity\"" : "\"Infinity\"");
    } else {
        return true;
    }
    return false;
}

/* Writes v with the fewest digits that parse back to the same float (if `single`) or double. Normal numbers preserve
 * any decimal of 6 or 15 digits, respectively, and %g drops trailing zeros, so the search starts at that precision.
 * Subnormal numbers preserve fewer digits, so their search starts at 1. */
static void put_shortest(struct kl_buf *b, double v, bool single) {
    char text[40];
    bool subnormal = fabs(v) < (single ? (double)FLT_MIN : DBL_MIN);
    int normal_digits = single ? FLT_DIG : DBL_DIG;
    int min = subnormal ? 1 : normal_digits;
    int max = single ? FLT_DECIMAL_DIG : DBL_DECIMAL_DIG;
    locale_t before = uselocale(kl_base__c_locale());
    for (int digits = min; digits <= max; digits++) {
        kl_steps_record(kl_float_steps(v));
        snprintf(text, sizeof text, "%.*g", digits, v);
        if (single ? strtof(text, NULL) == (float)v : strtod(text, NULL) == v) {
            break;
        }
    }
    uselocale(before);
    kl_buf_puts(b, text);
    if (!strpbrk(text, ".e")) {
        kl_buf_append(b, ".0", 2);
    }
}

static void put_fixed(struct kl_buf *b, bool negative, int64_t scaled, int places) {
    static const int64_t powers[] = {1, 10, 100, 1000, 10000, 100000, 1000000};
    if (negative) {
        kl_buf_putc(b, '-');
    }
    kl_buf_i64(b, scaled / powers[places]);
    char fraction[8] = ".0";
    int64_t rest = scaled % powers[places];
    for (int i = places; i > 0; i--) {
        fraction[i] = (char)('0' + rest % 10);
        rest /= 10;
    }
    kl_buf_append(b, fraction, places ? (size_t)places + 1 : 2);
}

/* Writes v without printf if it has at most six decimal places and fifteen digits, as most numbers do. Returns false
 * otherwise. Dividing the digits by a power of ten rounds in the same way as strtod, because both operands are exact
 * doubles. If that quotient equals v, the text therefore parses back to v. */
static bool put_short_decimal(struct kl_buf *b, double v) {
    static const double powers[] = {1, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6};
    double size = fabs(v);
    for (int places = 0; places <= 6; places++) {
        double scaled = nearbyint(size * powers[places]);
        if (scaled >= (places ? 1e15 : 9007199254740993.0)) {
            return false;
        }
        if (scaled / powers[places] == size) {
            put_fixed(b, signbit(v), (int64_t)scaled, places);
            return true;
        }
    }
    return false;
}

void kl_json_double(struct kl_buf *b, double v) {
    if (put_special(b, v) && !put_short_decimal(b, v)) {
        put_shortest(b, v, false);
    }
}

void kl_json_float(struct kl_buf *b, float v) {
    if (!put_special(b, v)) {
        return;
    }
    if (fabsf(v) <= 16777216.0f && v == truncf(v)) {
        put_short_decimal(b, v);
    } else {
        put_shortest(b, v, true);
    }
}
