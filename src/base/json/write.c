/* Writes JSON strings and numbers directly into a buffer.
 *
 * Strings are examined eight bytes at a time, and runs of characters that need no escaping are copied in one piece.
 * Numbers use the fewest digits that parse back to the same value. They always have a decimal point or an exponent, so
 * that a parser can distinguish floats from integers. NaN and infinities, which JSON cannot represent, are written as
 * strings. The output does not depend on the locale. */
#include "base/float_text.h"
#include "base/steps_scope.h"
#include "base/text.h"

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

/* Writes v with the fewest digits that identify it. Uses an exponent where %g would, except for integers that the type
 * holds exactly, and for doubles with at most six decimal places. */
static void put_number(struct kl_buf *b, double v, bool is_single) {
    if (!put_special(b, v)) {
        return;
    }
    const struct kl_float_digits d = kl_float_shortest(v, is_single);
    int places = d.n - 1 - d.exponent;
    bool is_plain = places >= 0 || fabs(v) <= (is_single ? 0x1p24 : 0x1p53);
    if (d.exponent < -4) {
        is_plain = !is_single && places <= 6;
    }
    char text[KL_FLOAT_TEXT_BYTES];
    kl_buf_append(b, text, kl_float_format(&d, is_plain, text));
    if (is_plain && places <= 0) {
        kl_buf_append(b, ".0", 2);
    }
}

void kl_json_double(struct kl_buf *b, double v) { put_number(b, v, false); }

void kl_json_float(struct kl_buf *b, float v) { put_number(b, v, true); }
