/* The UUID type. It accepts the same input as PostgreSQL: either case, optional braces, and a hyphen after any group of
 * four digits. */
#include "types/internal.h"

/* Parses 32 hex digits, with an optional hyphen between any two groups of four. Returns false for invalid input. */
static bool uuid_scan(struct kl_slice s, uint8_t out[16]) {
    size_t i = 0;
    for (int nibble = 0; nibble < 32; nibble++) {
        if (nibble > 0 && nibble % 4 == 0 && i < s.len && s.ptr[i] == '-') {
            i++;
        }
        int v = i < s.len ? kl_hex_value(s.ptr[i++]) : -1;
        if (v < 0) {
            return false;
        }
        out[nibble / 2] = (uint8_t)(nibble % 2 ? out[nibble / 2] << 4 | v : v);
    }
    return i == s.len;
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)t;
    struct kl_slice s = kl_slice_trim(text);
    uint8_t bytes[16] = {0};
    if (s.len >= 2 && s.ptr[0] == '{' && s.ptr[s.len - 1] == '}') {
        s = kl_slice(s.ptr + 1, s.len - 2);
    }
    if (!uuid_scan(s, bytes)) {
        struct kl_slice cut = kl_utf8_cut(text, 120);
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION, "Invalid UUID literal: \"%.*s\"", KL_FMT(cut));
    }
    return kl_types__bytes_of(KL_T_UUID, kl_slice(bytes, sizeof(bytes)), arena, ret, err);
}

static void to_text(const struct kl_val *v, struct kl_buf *out) {
    static const char hex[] = "0123456789abcdef";
    char text[36];
    size_t n = 0;
    KL_ASSERT(v->len == 16);
    for (int i = 0; i < 16; i++) {
        if (i == 4 || i == 6 || i == 8 || i == 10) {
            text[n++] = '-';
        }
        uint8_t byte = (uint8_t)v->s[i];
        text[n++] = hex[byte >> 4];
        text[n++] = hex[byte & 15];
    }
    kl_buf_append(out, text, n);
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena, (void)err;
    *ret = kl_val_str(t.id, kl_read_bytes(r, 16));
    return KL_OK;
}

const struct kl_type_ops kl_types__UUID = {.name = "uuid",
    .spellings = "uuid",
    .is_key = true,
    .parse = parse,
    .to_binary = kl_types__put_slice,
    .from_binary = from_binary,
    .to_text = to_text};
