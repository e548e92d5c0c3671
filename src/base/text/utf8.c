/* UTF-8 decoding and validation. Overlong encodings, surrogates and code points above U+10FFFF are invalid. */
#include "base/internal.h"
#include "base/text.h"

#define REPLACEMENT 0xFFFDu

size_t kl_utf8_char(struct kl_slice s, uint32_t *ret_code) {
    uint32_t ignored;
    uint32_t *code = ret_code ? ret_code : &ignored;
    if (s.len == 0) {
        return 0;
    }
    const unsigned char *p = (const unsigned char *)s.ptr;
    if (p[0] < 0x80) {
        *code = p[0];
        return 1;
    }
    size_t width = 2;
    if (p[0] >= 0xF0) {
        width = 4;
    } else if (p[0] >= 0xE0) {
        width = 3;
    }
    static const uint32_t smallest[5] = {0, 0, 0x80, 0x800, 0x10000};
    if (p[0] < 0xC2 || p[0] > 0xF4 || s.len < width) {
        *code = REPLACEMENT;
        return 1;
    }
    uint32_t value = p[0] & (0x7Fu >> width);
    for (size_t i = 1; i < width; i++) {
        if ((p[i] & 0xC0) != 0x80) {
            *code = REPLACEMENT;
            return 1;
        }
        value = value << 6 | (p[i] & 0x3Fu);
    }
    if (value < smallest[width] || value > 0x10FFFF || (value >= 0xD800 && value <= 0xDFFF)) {
        *code = REPLACEMENT;
        return 1;
    }
    *code = value;
    return width;
}

/* Returns the offset of the first non-ASCII byte at or after i, or s.len if there is none. */
static size_t skip_ascii(struct kl_slice s, size_t i) {
    const uint64_t high = 0x8080808080808080ULL;
    uint64_t w[4];
    for (; s.len - i >= sizeof(w); i += sizeof(w)) {
        memcpy(w, s.ptr + i, sizeof(w));
        if ((w[0] | w[1] | w[2] | w[3]) & high) {
            break;
        }
    }
    for (; s.len - i >= sizeof(w[0]); i += sizeof(w[0])) {
        memcpy(w, s.ptr + i, sizeof(w[0]));
        if (w[0] & high) {
            break;
        }
    }
    while (i < s.len && (unsigned char)s.ptr[i] < 0x80) {
        i++;
    }
    return i;
}

bool kl_utf8_valid(struct kl_slice s) {
    for (size_t i = skip_ascii(s, 0); i < s.len; i = skip_ascii(s, i)) {
        size_t width = kl_utf8_char(kl_slice_from(s, i), NULL);
        if (width == 1) {
            return false;
        }
        i += width;
    }
    return true;
}

size_t kl_utf8_len(struct kl_slice s) {
    size_t n = 0;
    for (size_t i = 0; i < s.len; i++) {
        n += ((unsigned char)s.ptr[i] & 0xC0) != 0x80;
    }
    return n;
}

struct kl_slice kl_utf8_cut(struct kl_slice s, size_t max_bytes) {
    size_t n = KL_MIN(s.len, max_bytes);
    while (n > 0 && n < s.len && ((unsigned char)s.ptr[n] & 0xC0) == 0x80) {
        n--;
    }
    return kl_slice(s.ptr, n);
}

size_t kl_base__whole_chars(struct kl_slice s) {
    size_t start = s.len;
    while (start > 0 && s.len - start < 3 && ((unsigned char)s.ptr[start - 1] & 0xC0) == 0x80) {
        start--;
    }
    if (start == 0 || (unsigned char)s.ptr[start - 1] < 0xC0) {
        return s.len;
    }
    start--;
    struct kl_slice last = kl_slice_from(s, start);
    return last.len > 1 && kl_utf8_char(last, NULL) == last.len ? s.len : start;
}
