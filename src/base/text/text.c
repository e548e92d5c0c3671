/* Encodings of text and bytes: UTF-8, hexadecimal, base64, numbers and timestamps.
 *
 * If a format has a canonical encoding, the decoder accepts only that one (no overlong UTF-8, no stray bits at the end
 * of base64). A decoder that rejects its input leaves the output unchanged. No state; any thread. */
#include "base/text.h"
#include "base/clock.h"
#include "base/float_text.h"
#include "base/internal.h"

#include <math.h>
#include <stdlib.h>

#define LONGEST_NUMBER 4096 /* maximum length of a decimal number that is parsed, in characters */

void kl_utf8_put(struct kl_buf *b, uint32_t code) {
    if (code > 0x10FFFF || (code >= 0xD800 && code <= 0xDFFF)) {
        code = 0xFFFD;
    }
    unsigned char p[4];
    size_t n = 4;
    if (code < 0x80) {
        n = 1;
    } else if (code < 0x800) {
        n = 2;
    } else if (code < 0x10000) {
        n = 3;
    }
    static const unsigned char lead[5] = {0, 0, 0xC0, 0xE0, 0xF0};
    for (size_t i = n - 1; i > 0; i--) {
        p[i] = (unsigned char)(0x80 | (code & 0x3F));
        code >>= 6;
    }
    p[0] = (unsigned char)(lead[n] | code);
    kl_buf_append(b, p, n);
}

/* ---- URLs ---- */

void kl_percent_encode(struct kl_buf *b, struct kl_slice s, const char *more) {
    for (size_t i = 0; i < s.len; i++) {
        unsigned char c = (unsigned char)s.ptr[i];
        bool plain = (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') ||
                     (c != '\0' && (strchr("-._~", c) != NULL || strchr(more, c) != NULL));
        if (plain) {
            kl_buf_putc(b, (char)c);
        } else {
            kl_buf_printf(b, "%%%02X", c);
        }
    }
}

/* ---- hexadecimal ---- */

void kl_hex_encode(struct kl_buf *b, struct kl_slice s) {
    static const char hex[] = "0123456789abcdef";
    if (s.len == 0 || !kl_buf_reserve(b, 2 * s.len)) {
        return;
    }
    char *out = b->data + b->len;
    for (size_t i = 0; i < s.len; i++) {
        unsigned char c = (unsigned char)s.ptr[i];
        *out++ = hex[c >> 4];
        *out++ = hex[c & 15];
    }
    b->len += 2 * s.len;
}

/* Returns the result of a decoder. If the input was invalid, restores the output to its original length `start`. */
static bool finish(struct kl_buf *b, size_t start, bool ok) {
    if (b->failed) {
        return false;
    }
    if (!ok) {
        b->len = start;
    }
    return ok;
}

bool kl_hex_decode(struct kl_buf *b, struct kl_slice s) {
    size_t start = b->len;
    if (s.len % 2 != 0) {
        return false;
    }
    for (size_t i = 0; i < s.len; i += 2) {
        int high = kl_hex_value(s.ptr[i]);
        int low = kl_hex_value(s.ptr[i + 1]);
        if (high < 0 || low < 0) {
            return finish(b, start, false);
        }
        kl_buf_putc(b, (char)(high << 4 | low));
    }
    return finish(b, start, true);
}

/* ---- base64 ---- */

static const char base64_standard[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
static const char base64_url[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

void kl_base64_encode(struct kl_buf *b, struct kl_slice s, bool url_no_pad) {
    const char *alphabet = url_no_pad ? base64_url : base64_standard;
    size_t last = 0;
    if (s.len % 3 != 0) {
        last = url_no_pad ? s.len % 3 + 1 : 4;
    }
    if (!kl_buf_reserve(b, s.len / 3 * 4 + last)) {
        return;
    }
    const unsigned char *in = (const unsigned char *)s.ptr;
    char *out = b->data + b->len;
    size_t rest = s.len;
    for (; rest >= 3; rest -= 3, in += 3, out += 4) {
        uint32_t bits = (uint32_t)in[0] << 16 | (uint32_t)in[1] << 8 | in[2];
        out[0] = alphabet[bits >> 18];
        out[1] = alphabet[bits >> 12 & 63];
        out[2] = alphabet[bits >> 6 & 63];
        out[3] = alphabet[bits & 63];
    }
    if (rest > 0) {
        uint32_t bits = (uint32_t)in[0] << 16 | (rest > 1 ? (uint32_t)in[1] << 8 : 0);
        *out++ = alphabet[bits >> 18];
        *out++ = alphabet[bits >> 12 & 63];
        if (rest > 1) {
            *out++ = alphabet[bits >> 6 & 63];
        }
        for (size_t pad = url_no_pad ? 0 : 3 - rest; pad > 0; pad--) {
            *out++ = '=';
        }
    }
    b->len = (size_t)(out - b->data);
}

static int base64_value(char c, bool url) {
    if (c >= 'A' && c <= 'Z') {
        return c - 'A';
    }
    if (c >= 'a' && c <= 'z') {
        return c - 'a' + 26;
    }
    if (c >= '0' && c <= '9') {
        return c - '0' + 52;
    }
    if (c == (url ? '-' : '+')) {
        return 62;
    }
    return c == (url ? '_' : '/') ? 63 : -1;
}

bool kl_base64_decode(struct kl_buf *b, struct kl_slice s, bool url) {
    size_t start = b->len;
    size_t padding = 0;
    while (padding < 2 && s.len > padding && s.ptr[s.len - 1 - padding] == '=') {
        padding++;
    }
    if ((!url || padding) && s.len % 4 != 0) {
        return false;
    }
    s.len -= padding;
    if (s.len % 4 == 1) {
        return false;
    }
    uint32_t bits = 0;
    int held = 0;
    for (size_t i = 0; i < s.len; i++) {
        int v = base64_value(s.ptr[i], url);
        if (v < 0) {
            return finish(b, start, false);
        }
        bits = bits << 6 | (uint32_t)v;
        held += 6;
        if (held >= 8) {
            held -= 8;
            kl_buf_putc(b, (char)(bits >> held));
            bits &= (1u << held) - 1;
        }
    }
    return finish(b, start, bits == 0);
}

/* ---- numbers ---- */

bool kl_parse_u64(struct kl_slice s, uint64_t *ret) {
    if (s.len == 0) {
        return false;
    }
    uint64_t v = 0;
    for (size_t i = 0; i < s.len; i++) {
        unsigned digit = (unsigned char)s.ptr[i] - (unsigned)'0';
        if (digit > 9 || __builtin_mul_overflow(v, 10, &v) || __builtin_add_overflow(v, digit, &v)) {
            return false;
        }
    }
    *ret = v;
    return true;
}

bool kl_parse_i64(struct kl_slice s, int64_t *ret) {
    bool negative = s.len && s.ptr[0] == '-';
    if (s.len && (s.ptr[0] == '-' || s.ptr[0] == '+')) {
        s = kl_slice_from(s, 1);
    }
    uint64_t size;
    if (!kl_parse_u64(s, &size) || size > (uint64_t)INT64_MAX + negative) {
        return false;
    }
    *ret = (int64_t)(negative ? 0 - size : size);
    return true;
}

static size_t skip_digits(struct kl_slice s, size_t i) {
    while (i < s.len && s.ptr[i] >= '0' && s.ptr[i] <= '9') {
        i++;
    }
    return i;
}

/* Returns true if s has the form digits [. digits] [e [sign] digits], with digits on at least one side of the point. */
static bool is_decimal(struct kl_slice s) {
    size_t i = skip_digits(s, 0);
    size_t digits = i;
    if (i < s.len && s.ptr[i] == '.') {
        size_t end = skip_digits(s, i + 1);
        digits += end - i - 1;
        i = end;
    }
    if (digits == 0) {
        return false;
    }
    if (i < s.len && (s.ptr[i] | 0x20) == 'e') {
        i++;
        if (i < s.len && (s.ptr[i] == '-' || s.ptr[i] == '+')) {
            i++;
        }
        size_t end = skip_digits(s, i);
        if (end == i) {
            return false;
        }
        i = end;
    }
    return i == s.len;
}

bool kl_parse_double(struct kl_slice s, double *ret) {
    bool negative = s.len && s.ptr[0] == '-';
    if (s.len && (s.ptr[0] == '-' || s.ptr[0] == '+')) {
        s = kl_slice_from(s, 1);
    }
    double v;
    if (kl_slice_ieq_str(s, "nan")) {
        v = NAN;
    } else if (kl_slice_ieq_str(s, "infinity") || kl_slice_ieq_str(s, "inf")) {
        v = INFINITY;
    } else if (s.len > LONGEST_NUMBER || !is_decimal(s) || !kl_base__from_chars(s.ptr, s.len, &v)) {
        return false;
    }
    *ret = negative ? -v : v;
    return true;
}

/* ---- time ---- */

void kl_rfc3339(struct kl_buf *b, int64_t wall_us) {
    int64_t days = kl_floor_div(wall_us, KL_US_PER_DAY);
    int64_t of_day = (wall_us % KL_US_PER_DAY + KL_US_PER_DAY) % KL_US_PER_DAY;
    unsigned second = (unsigned)(of_day / KL_US_PER_SEC), us = (unsigned)(of_day % KL_US_PER_SEC);
    int year, month, day;
    kl_date_to_ymd((int32_t)days, &year, &month, &day);
    const char *sign = "";
    if (year < 0) {
        sign = "-";
    } else if (year > 9999) {
        sign = "+";
    }
    kl_buf_printf(b, "%s%04d-%02d-%02dT%02u:%02u:%02u", sign, abs(year), month, day, second / 3600, second / 60 % 60,
        second % 60);
    if (us) {
        kl_buf_printf(b, ".%06u", us);
    }
    kl_buf_puts(b, "+00:00");
}
