/* The BYTES type. It accepts the hex format ('\xDEADBEEF'), PostgreSQL's escape format ('\\' and '\ooo'), and JSON
 * arrays of numbers. */
#include "base/json.h"
#include "base/steps_scope.h"
#include "types/internal.h"

/* Decodes pairs of hex digits, allowing whitespace between pairs. Writes at most s.len / 2 bytes. Returns false for
 * invalid input. */
static bool hex_scan(struct kl_slice s, char *out, size_t *ret_len) {
    size_t n = 0;
    for (size_t i = 0; i < s.len;) {
        if (kl_types__is_space(s.ptr[i])) {
            i++;
            continue;
        }
        int high = kl_hex_value(s.ptr[i]), low = i + 1 < s.len ? kl_hex_value(s.ptr[i + 1]) : -1;
        if (high < 0 || low < 0) {
            return false;
        }
        out[n++] = (char)(high << 4 | low);
        i += 2;
    }
    *ret_len = n;
    return true;
}

static bool octal(char c, char max) { return c >= '0' && c <= max; }

/* Decodes PostgreSQL's escape format. Writes at most s.len bytes. Returns false for an invalid escape. */
static bool escape_scan(struct kl_slice s, char *out, size_t *ret_len) {
    size_t n = 0;
    for (size_t i = 0; i < s.len;) {
        const char *p = s.ptr + i;
        if (*p != '\\') {
            out[n++] = *p;
            i++;
        } else if (i + 1 < s.len && p[1] == '\\') {
            out[n++] = '\\';
            i += 2;
        } else if (i + 3 < s.len && octal(p[1], '3') && octal(p[2], '7') && octal(p[3], '7')) {
            out[n++] = (char)((p[1] - '0') << 6 | (p[2] - '0') << 3 | (p[3] - '0'));
            i += 4;
        } else {
            return false;
        }
    }
    *ret_len = n;
    return true;
}

static enum kl_rc parse(
    struct kl_type t, struct kl_slice text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)t;
    bool hex = kl_slice_starts_with(text, KL_S("\\x"));
    size_t n = 0;
    char *out = kl_arena_alloc(arena, (hex ? text.len / 2 : text.len) + 1);
    KL_TRY_ALLOC(out, err);
    if (!(hex ? hex_scan(kl_slice_from(text, 2), out, &n) : escape_scan(text, out, &n))) {
        return kl_types__bad_syntax(KL_T_BYTES, text, err);
    }
    *ret = kl_val_str(KL_T_BYTES, kl_slice(out, n));
    return KL_OK;
}

static void to_text(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_puts(out, "\\x");
    kl_hex_encode(out, kl_val_slice(v));
}

/* Writes the escape format if the session has selected it. Only printable ASCII characters stand for themselves. */
static void to_text_in(struct kl_time_settings time, const struct kl_val *v, struct kl_buf *out) {
    if (!time.escapes_bytes) {
        to_text(v, out);
        return;
    }
    for (uint32_t i = 0; i < v->len && kl_steps_may_append(out, 4); i++) {
        uint8_t c = (uint8_t)v->s[i];
        if (c == '\\') {
            kl_buf_puts(out, "\\\\");
        } else if (c >= ' ' && c <= '~') {
            kl_buf_putc(out, (char)c);
        } else {
            const char octal[] = {'\\', (char)('0' + (c >> 6)), (char)('0' + (c >> 3 & 7)), (char)('0' + (c & 7))};
            kl_buf_append(out, octal, sizeof(octal));
        }
    }
}

static void to_json(const struct kl_val *v, struct kl_buf *out) {
    char text[4];
    kl_buf_putc(out, '[');
    for (uint32_t i = 0; i < v->len && kl_steps_may_append(out, sizeof(text)); i++) {
        if (i > 0) {
            kl_buf_putc(out, ',');
        }
        kl_buf_append(out, text, kl_types__i64_text((uint8_t)v->s[i], text));
    }
    kl_buf_putc(out, ']');
}

static void to_sql(const struct kl_val *v, struct kl_buf *out) {
    kl_buf_puts(out, "X'");
    kl_hex_encode(out, kl_val_slice(v));
    kl_buf_putc(out, '\'');
}

/* Converts JSON to BYTES. Accepts an array such as [222,173], and the output of JSON.stringify for a Uint8Array
 * ({"0":222,"1":173}) or a Node.js Buffer ({"type":"Buffer","data":[222,173]}). */
static enum kl_rc from_json(struct kl_slice json, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    char *out = kl_arena_alloc(arena, json.len / 2 + 1); /* each byte takes at least two characters, as in "1,2,3" */
    KL_TRY_ALLOC(out, err);
    bool buffer = kl_json_string_is(kl_json_member(json, KL_S("type")), KL_S("Buffer"));
    struct kl_slice list = buffer ? kl_json_member(json, KL_S("data")) : json, key, item;
    bool object = kl_json_kind(list) == KL_JSON_OBJECT;
    struct kl_json_walk w;
    size_t n = 0;
    bool ok = kl_json_valid(json) && kl_json_walk(&w, list, object);
    while (ok && kl_json_next(&w, &key, &item)) {
        int64_t byte, index = -1;
        ok = kl_parse_i64(item, &byte) && byte >= 0 && byte <= 255 &&
             (!object || (kl_parse_i64(kl_slice(key.ptr + 1, key.len - 2), &index) && index == (int64_t)n));
        out[n++] = (char)byte;
    }
    if (!ok) {
        return kl_types__bad_syntax(KL_T_BYTES, json, err);
    }
    *ret = kl_val_str(KL_T_BYTES, kl_slice(out, n));
    return KL_OK;
}

static enum kl_rc cast(const struct kl_types__cast *c, struct kl_val *ret) {
    if (c->v->type == KL_T_ENCRYPTED) {
        *ret = kl_val_str(KL_T_BYTES, kl_val_slice(c->v));
        return KL_OK;
    }
    return c->v->type == KL_T_JSON ? from_json(kl_val_slice(c->v), c->arena, ret, c->err)
                                   : kl_types__parse_explicit(c, ret);
}

static enum kl_rc from_binary(
    struct kl_type t, struct kl_reader *r, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    (void)arena, (void)err;
    *ret = kl_val_str(t.id, kl_types__read_rest(r));
    return KL_OK;
}

const struct kl_type_ops kl_types__BYTES = {.name = "bytes",
    .spellings = "bytes|bytea|binary|varbinary|blob",
    .is_key = true,
    .parse = parse,
    .to_binary = kl_types__put_slice,
    .from_binary = from_binary,
    .to_text = to_text,
    .to_text_in = to_text_in,
    .to_json = to_json,
    .to_sql = to_sql,
    .cast = cast};
