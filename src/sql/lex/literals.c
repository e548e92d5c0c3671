/* Decodes the values of literal and name tokens. See lex.h. */
#include "sql/lex/lex.h"
#include "types/rounded_literal.h"

#define DIGITS_MAX 38 /* of a DECIMAL */

/* Parses the `digits` hexadecimal digits of a \uXXXX or \UXXXXXXXX escape at p. Returns false if any is missing or
 * invalid. */
static bool code_point(const char *p, const char *end, int digits, uint32_t *ret) {
    uint32_t v = 0;
    if (end - p < digits) {
        return false;
    }
    for (int i = 0; i < digits; i++) {
        int d = kl_hex_value(p[i]);
        if (d < 0) {
            return false;
        }
        v = v << 4 | (uint32_t)d;
    }
    *ret = v;
    return true;
}

/* Decodes one escape sequence into *out and advances both pointers. *p must point just after the backslash. Never
 * writes more bytes than it reads. Returns false if the sequence is invalid. */
static bool decode_escape(const char **p, const char *end, char **out) {
    static const char names[] = "bfnrtv", chars[] = "\b\f\n\r\t\v";
    char c = *(*p)++;
    const char *known = memchr(names, c, strlen(names));
    uint32_t v = 0;
    if (known) {
        *(*out)++ = chars[known - names];
        return true;
    }
    switch (c) {
    case 'u':
    case 'U': {
        int digits = c == 'u' ? 4 : 8;
        /* Reject invalid code points and UTF-16 surrogates here; PostgreSQL's parser handles surrogate pairs. */
        if (!code_point(*p, end, digits, &v) || v == 0 || v > 0x10ffff || (v >= 0xd800 && v < 0xe000)) {
            return false;
        }
        *p += digits;
        struct kl_buf code = kl_buf_on(*out, 5);
        kl_utf8_put(&code, v);
        *out += code.len;
        return true;
    }
    case 'x':
        if (*p == end || kl_hex_value(**p) < 0) {
            *(*out)++ = 'x';
            return true;
        }
        for (int i = 0; i < 2 && *p < end && kl_hex_value(**p) >= 0; i++) {
            v = v << 4 | (uint32_t)kl_hex_value(*(*p)++);
        }
        *(*out)++ = (char)v;
        return v != 0;
    case '0' ... '7':
        v = (uint32_t)(c - '0');
        for (int i = 0; i < 2 && *p < end && **p >= '0' && **p <= '7'; i++) {
            v = v << 3 | (uint32_t)(*(*p)++ - '0');
        }
        *(*out)++ = (char)v;
        return (v & 0xff) != 0;
    default:
        *(*out)++ = c;
        return true;
    }
}

enum kl_rc kl_sql__string(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret) {
    struct kl_slice body = kl_sql__tok_body(t);
    bool escapes = (t->flags & KL_TOK_ESCAPES) && body.len > 0 && memchr(body.ptr, '\\', body.len);
    if (!escapes && !(t->flags & (KL_TOK_DOUBLED | KL_TOK_CONTINUED))) {
        *ret = body;
        return KL_OK;
    }
    char *buf = kl_arena_alloc(arena, body.len + 1), *out = buf;
    KL_TRY_ALLOC(buf, NULL);
    const char *p = body.ptr, *end = p + body.len;
    while (p < end) {
        if (*p == '\\' && escapes) {
            p++;
            if (p == end || !decode_escape(&p, end, &out)) {
                return KL_E_INVALID_SQL;
            }
        } else if (*p == '\'' && p[1] != '\'') {
            p = kl_sql__find_continuation(p + 1, end) + 1; /* the lexer has found the same quote */
        } else {
            p += *p == '\'';
            *out++ = *p++;
        }
    }
    *ret = kl_slice(buf, (size_t)(out - buf));
    return escapes && !kl_utf8_valid(*ret) ? KL_E_INVALID_SQL : KL_OK;
}

/* Returns true if the number in `text` has more significant digits than its unscaled value. */
static bool was_rounded(struct kl_slice text, __int128 unscaled) {
    size_t n_digits = 0, n_significant = 0;
    for (size_t i = 0; i < text.len && text.ptr[i] != 'e' && text.ptr[i] != 'E'; i++) {
        if (text.ptr[i] >= '1' && text.ptr[i] <= '9') {
            n_significant = ++n_digits;
        } else if (text.ptr[i] == '0' && n_digits > 0) {
            n_digits++;
        }
    }
    for (; unscaled != 0 && n_significant > 0; unscaled /= 10) {
        n_significant--;
    }
    return n_significant > 0;
}

enum kl_rc kl_sql__number(struct kl_slice text, bool negative, struct kl_val *ret) {
    uint64_t v = 0;
    size_t i = 0;
    if (text.len <= 19) {
        for (; i < text.len && text.ptr[i] >= '0' && text.ptr[i] <= '9'; i++) {
            v = v * 10 + (uint64_t)(text.ptr[i] - '0');
        }
        if (i == text.len && v <= (uint64_t)INT64_MAX + negative) {
            *ret = kl_val_i64(negative ? (int64_t)(0 - v) : (int64_t)v);
            return KL_OK;
        }
    }
    __int128 dec;
    uint8_t scale, precision;
    enum kl_rc rc = kl_dec_parse(text, &dec, &scale, &precision);
    /* A number with an exponent may be too large or too small for DECIMAL, and then becomes a floating-point number. A
     * number without an exponent is always a DECIMAL, rounded to 38 digits. */
    double d;
    bool exponent = memchr(text.ptr, 'e', text.len) || memchr(text.ptr, 'E', text.len);
    if (exponent && kl_parse_double(text, &d) && (rc != KL_OK || kl_dec_to_double(dec, scale) != d)) {
        *ret = kl_val_double(negative ? -d : d);
        return KL_OK;
    }
    if (rc != KL_OK) {
        return KL_E_TYPE;
    }
    *ret = kl_val_decimal(negative ? -dec : dec, scale);
    ret->flags |= precision == DIGITS_MAX && was_rounded(text, dec) ? KL_VAL_ROUNDED : 0;
    return KL_OK;
}

enum kl_rc kl_sql__bytes(struct kl_slice hex, struct kl_arena *arena, struct kl_val *ret) {
    if (hex.len % 2 != 0) {
        return KL_E_INVALID_SQL;
    }
    char *out = kl_arena_alloc(arena, hex.len / 2 + 1);
    KL_TRY_ALLOC(out, NULL);
    for (size_t i = 0; i < hex.len; i += 2) {
        int hi = kl_hex_value(hex.ptr[i]), lo = kl_hex_value(hex.ptr[i + 1]);
        if (hi < 0 || lo < 0) {
            return KL_E_INVALID_SQL;
        }
        out[i / 2] = (char)(hi << 4 | lo);
    }
    *ret = kl_val_str(KL_T_BYTES, kl_slice(out, hex.len / 2));
    return KL_OK;
}

/* Copies a name token into the arena as a NUL-terminated string, collapsing doubled quotes and folding to lowercase if
 * `fold` is true. Returns KL_SLICE_NONE if the arena is full. */
static struct kl_slice name_of(const struct kl_tok *t, bool fold, struct kl_arena *arena) {
    struct kl_slice body = t->kind == KL_TOK_IDENT ? kl_sql__tok_body(t) : t->text;
    char *out = kl_arena_alloc(arena, body.len + 1);
    if (!out) {
        return KL_SLICE_NONE;
    }
    size_t n = 0;
    for (size_t i = 0; i < body.len; i++) {
        char c = body.ptr[i];
        if (t->kind == KL_TOK_IDENT && c == t->text.ptr[0]) {
            i++; /* skip the second character of a doubled quote */
        }
        out[n++] = fold && c >= 'A' && c <= 'Z' ? (char)(c + 32) : c;
    }
    out[n] = '\0';
    return kl_slice(out, n);
}

struct kl_slice kl_sql__name(const struct kl_tok *t, struct kl_arena *arena) {
    return name_of(t, true, arena);
}

struct kl_slice kl_sql__spelled_name(const struct kl_tok *t, struct kl_arena *arena) {
    return name_of(t, t->kind == KL_TOK_WORD, arena);
}

bool kl_sql__is_qualifier(const struct kl_lexer *s, const struct kl_tok *t) {
    if (t->kind != KL_TOK_WORD || (!kl_slice_ieq_str(t->text, "default") && !kl_slice_ieq_str(t->text, "user"))) {
        return false;
    }
    struct kl_lexer ahead = *s;
    struct kl_tok next;
    kl_sql__scan(&ahead, &next);
    return next.punct == '.';
}

enum kl_rc kl_sql__user_id(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret) {
    if (t->kind == KL_TOK_STRING) {
        return kl_sql__string(t, arena, ret);
    }
    *ret = name_of(t, false, arena);
    return ret->ptr ? KL_OK : KL_E_TOO_LARGE;
}
