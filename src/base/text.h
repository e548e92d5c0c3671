/* Encodings of text and bytes: UTF-8, hexadecimal, base64, URLs, numbers, gzip and timestamps. */
#ifndef KL_BASE_TEXT_H
#define KL_BASE_TEXT_H

#include "base/buf.h"
#include "base/err.h"

/* Returns true if s is valid UTF-8. */
bool kl_utf8_valid(struct kl_slice s);
/* Returns the number of characters in s, which must be valid UTF-8. */
size_t kl_utf8_len(struct kl_slice s);
/* Decodes the first character of s, and returns its length in bytes (1 to 4), or 0 if s is empty. An invalid byte has
 * length 1 and the code U+FFFD. ret_code may be NULL. */
size_t kl_utf8_char(struct kl_slice s, uint32_t *ret_code);
/* Returns the longest prefix of s that has at most `max_bytes` bytes and does not split a character. */
struct kl_slice kl_utf8_cut(struct kl_slice s, size_t max_bytes);
/* Appends a code point as UTF-8. An invalid code point is replaced with U+FFFD. */
void kl_utf8_put(struct kl_buf *b, uint32_t code);
/* Returns the lowercase form of a code point, or the code point itself if it has none. */
uint32_t kl_utf8_lower(uint32_t code);
/* Returns the uppercase form of a code point, or the code point itself if it has none. */
uint32_t kl_utf8_upper(uint32_t code);

/* The character classes of POSIX, and the combining marks. */
enum kl_letter_class {
    KL_LETTER_ALPHA = 1 << 0,
    KL_LETTER_BLANK = 1 << 1,
    KL_LETTER_CNTRL = 1 << 2,
    KL_LETTER_DIGIT = 1 << 3,
    KL_LETTER_GRAPH = 1 << 4,
    KL_LETTER_LOWER = 1 << 5,
    KL_LETTER_PRINT = 1 << 6,
    KL_LETTER_PUNCT = 1 << 7,
    KL_LETTER_SPACE = 1 << 8,
    KL_LETTER_UPPER = 1 << 9,
    KL_LETTER_XDIGIT = 1 << 10,
    KL_LETTER_COMBINING = 1 << 11,
    KL_LETTER_ALNUM = KL_LETTER_ALPHA | KL_LETTER_DIGIT,
};
/* Returns true if a code point belongs to any of `classes`, a mask of enum kl_letter_class. */
bool kl_utf8_is(uint32_t code, unsigned classes);

/* Returns the value of a hexadecimal digit, or -1 for any other character. */
static inline int kl_hex_value(char c) {
    if (c >= '0' && c <= '9') {
        return c - '0';
    }
    int lower = c | 32;
    return lower >= 'a' && lower <= 'f' ? lower - 'a' + 10 : -1;
}
void kl_hex_encode(struct kl_buf *b, struct kl_slice s); /* Appends the bytes of s as lowercase hexadecimal digits. */
/* Decodes hexadecimal digits and appends the bytes. Returns false if the input is invalid or the buffer is full. */
bool kl_hex_decode(struct kl_buf *b, struct kl_slice s);
/* Appends s in base64. If `url_no_pad` is set, uses the URL-safe alphabet and no padding. */
void kl_base64_encode(struct kl_buf *b, struct kl_slice s, bool url_no_pad);
/* Decodes base64 and appends the bytes. `url` selects the URL-safe alphabet and makes padding optional. Returns false
 * if the input is invalid or the buffer is full. */
bool kl_base64_decode(struct kl_buf *b, struct kl_slice s, bool url);

/* Appends s percent-encoded for use in a URL. Letters, digits, "-._~" and the characters in `more` are not encoded. */
void kl_percent_encode(struct kl_buf *b, struct kl_slice s, const char *more);

/* Parses a decimal integer with an optional sign. Returns false unless the whole slice is a number in range. */
bool kl_parse_i64(struct kl_slice s, int64_t *ret);
/* Parses an unsigned decimal integer. Returns false unless the whole slice is a number in range. */
bool kl_parse_u64(struct kl_slice s, uint64_t *ret);
/* Parses a floating-point number, NaN or Infinity, independently of the locale. Returns false unless the whole slice is
 * a number in range. */
bool kl_parse_double(struct kl_slice s, double *ret);

/* Compresses `in` at level 1, and appends it to `out` as one gzip member. Returns KL_E_TOO_LARGE if it does not fit. */
enum kl_rc kl_gzip(struct kl_slice in, struct kl_buf *out);
/* Decompresses gzip data and appends it to `out`. Returns KL_E_TOO_LARGE if it exceeds the buffer's limit, and
 * KL_E_INVALID_INPUT if the data is corrupt. */
enum kl_rc kl_gunzip(struct kl_slice in, struct kl_buf *out);

/* Appends a timestamp in RFC 3339 format with a numeric offset, such as 2026-01-01T10:00:00.123456+00:00. A zero
 * fraction is omitted. */
void kl_rfc3339(struct kl_buf *b, int64_t wall_us);

#endif
