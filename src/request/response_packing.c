#include "request/response_packing.h"

#define ESCAPE 1 /* precedes a byte of the text that would otherwise be read as a code */
#define PHRASE(text)                                                                                                   \
    { text, sizeof(text) - 1 }
#define TYPE(name) PHRASE("\",\"data_type\":\"" name "\",\"index\":")

/* The indexes are the codes, which are stored on disk. They omit 9, 10 and 13, which are white space in JSON. A phrase
 * precedes its own prefixes. */
static const struct kl_slice phrases[' '] = {
    [2] = PHRASE("{\"schema\":[{\"name\":\""),
    [3] = PHRASE("},{\"name\":\""),
    [4] = PHRASE("}],\"rows\":[["),
    [5] = PHRASE("]],\"row_count\":"),
    [6] = PHRASE("{\"row_count\":"),
    [7] = PHRASE(",\"message\":\""),
    [8] = PHRASE(",\"as_user\":\""),
    [11] = PHRASE(",\"flags\":[\"pk\",\"nn\",\"uq\"]"),
    [12] = PHRASE(",\"flags\":[\"pk\",\"nn\"]"),
    [14] = PHRASE(",\"flags\":[\"nn\",\"uq\"]"),
    [15] = PHRASE(",\"flags\":[\"nn\"]"),
    [16] = TYPE("Text"),
    [17] = TYPE("BigInt"),
    [18] = TYPE("Int"),
    [19] = TYPE("Boolean"),
    [20] = TYPE("Double"),
    [21] = TYPE("Timestamp"),
    [22] = TYPE("DateTime"),
    [23] = TYPE("Uuid"),
    [24] = TYPE("Json"),
    [25] = TYPE("File"),
    [26] = PHRASE("\",\"data_type\":"),
    [27] = PHRASE(",\"index\":"),
};

static bool is_code(uint8_t byte) { return byte < KL_LEN(phrases) && phrases[byte].len > 0; }

/* Returns the code of the phrase with which a nonempty text starts, or 0. */
static uint8_t find_phrase(struct kl_slice text) {
    const char first = text.ptr[0];
    if (first != '"' && first != ',' && first != '{' && first != '}' && first != ']') {
        return 0;
    }
    for (size_t code = 0; code < KL_LEN(phrases); code++) {
        const struct kl_slice p = phrases[code];
        if (p.len > 0 && p.len <= text.len && p.ptr[0] == first && p.ptr[2] == text.ptr[2] &&
            kl_slice_starts_with(text, p)) {
            return (uint8_t)code;
        }
    }
    return 0;
}

void kl__response_pack(struct kl_slice text, struct kl_buf *out) {
    size_t copied = 0; /* the bytes from here to i need no change, and are appended together */
    for (size_t i = 0; i < text.len;) {
        const uint8_t code = find_phrase(kl_slice_from(text, i)), byte = (uint8_t)text.ptr[i];
        if (code == 0 && byte != ESCAPE && !is_code(byte)) {
            i++;
            continue;
        }

        kl_buf_append(out, text.ptr + copied, i - copied);
        if (code != 0) {
            kl_buf_u8(out, code);
            i += phrases[code].len;
            copied = i;
        } else {
            kl_buf_u8(out, ESCAPE);
            copied = i++;
        }
    }
    if (copied < text.len) {
        kl_buf_slice(out, kl_slice_from(text, copied));
    }
}

void kl__response_unpack(struct kl_slice packed, struct kl_buf *out) {
    for (size_t i = 0; i < packed.len; i++) {
        const uint8_t byte = (uint8_t)packed.ptr[i];
        if (is_code(byte)) {
            kl_buf_slice(out, phrases[byte]);
        } else {
            i += byte == ESCAPE && i + 1 < packed.len;
            kl_buf_putc(out, packed.ptr[i]);
        }
    }
}
