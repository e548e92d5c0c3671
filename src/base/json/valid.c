/* Validates JSON according to RFC 8259, in one pass and with one bit of memory per open bracket. A failed scan stops at
 * the first invalid byte. A scan that fails at the end of the input therefore means that the input is incomplete rather
 * than invalid. */
#include "base/json.h"
#include "base/text.h"

#define DEPTH_MAX 5000 /* KL_JSON_TOO_DEEP names it */

struct scan {
    const unsigned char *p, *end;
    uint64_t is_object[DEPTH_MAX / 64 + 1]; /* one bit per open bracket: 1 for '{', 0 for '[' */
    int depth;
    bool is_too_deep;
};

static void skip_spaces(struct scan *s) {
    while (s->p < s->end && (*s->p == ' ' || *s->p == '\t' || *s->p == '\n' || *s->p == '\r')) {
        s->p++;
    }
}

static bool consume(struct scan *s, char want) {
    if (s->p < s->end && *s->p == (unsigned char)want) {
        s->p++;
        return true;
    }
    return false;
}

static bool is_digit(unsigned char c) { return c >= '0' && c <= '9'; }

static bool escape(struct scan *s) {
    if (consume(s, 'u')) {
        for (int i = 0; i < 4; i++, s->p++) {
            if (s->p == s->end || kl_hex_value((char)*s->p) < 0) {
                return false;
            }
        }
        return true;
    }
    return s->p < s->end && *s->p != 0 && strchr("\"\\/bfnrt", *s->p) != NULL && consume(s, (char)*s->p);
}

static bool string(struct scan *s) {
    if (!consume(s, '"')) {
        return false;
    }
    while (s->p < s->end && *s->p >= 0x20) {
        unsigned char c = *s->p++;
        if (c == '"') {
            return true;
        }
        if (c == '\\' && !escape(s)) {
            return false;
        }
    }
    return false;
}

static bool digits(struct scan *s) {
    const unsigned char *start = s->p;
    while (s->p < s->end && is_digit(*s->p)) {
        s->p++;
    }
    return s->p > start;
}

/* Consumes a JSON number. Returns false if it is malformed. */
static bool number(struct scan *s) {
    consume(s, '-');
    if (!consume(s, '0') && !digits(s)) {
        return false;
    }
    if (consume(s, '.') && !digits(s)) {
        return false;
    }
    if (consume(s, 'e') || consume(s, 'E')) {
        if (!consume(s, '-')) {
            consume(s, '+');
        }
        return digits(s);
    }
    return true;
}

static bool literal(struct scan *s, struct kl_slice want) {
    for (size_t i = 0; i < want.len; i++) {
        if (!consume(s, want.ptr[i])) {
            return false;
        }
    }
    return true;
}

static bool push(struct scan *s, bool object) {
    if (s->depth == DEPTH_MAX) {
        s->is_too_deep = true;
        return false;
    }
    uint64_t bit = UINT64_C(1) << (s->depth % 64), *slot = &s->is_object[s->depth / 64];
    /* keep only the bits of the enclosing brackets; the higher bits are stale or uninitialized */
    uint64_t below = bit > 1 ? *slot & (bit - 1) : 0;
    *slot = object ? below | bit : below;
    s->depth++;
    return true;
}

static bool in_object(const struct scan *s) { return s->is_object[(s->depth - 1) / 64] >> ((s->depth - 1) % 64) & 1; }

static bool key(struct scan *s) {
    skip_spaces(s);
    if (!string(s)) {
        return false;
    }
    skip_spaces(s);
    return consume(s, ':');
}

/* Consumes a scalar, an empty container, or the start of a container up to its first value. In the last case, sets
 * *ret_open because a value must follow. Returns false on invalid input. */
static bool value(struct scan *s, bool *ret_open) {
    *ret_open = false;
    skip_spaces(s);
    if (s->p == s->end) {
        return false;
    }
    switch (*s->p) {
    case '{':
    case '[': {
        bool object = *s->p == '{';
        if (!push(s, object)) {
            return false;
        }
        s->p++;
        skip_spaces(s);
        if (consume(s, object ? '}' : ']')) {
            s->depth--;
            return true;
        }
        *ret_open = true;
        return !object || key(s);
    }
    case '"':
        return string(s);
    case 't':
        return literal(s, KL_S("true"));
    case 'f':
        return literal(s, KL_S("false"));
    case 'n':
        return literal(s, KL_S("null"));
    default:
        return number(s);
    }
}

/* Consumes the closing brackets after a complete value. Sets *ret_more if a comma shows that another value follows.
 * Returns false on invalid input. */
static bool after_value(struct scan *s, bool *ret_more) {
    *ret_more = false;
    while (s->depth > 0) {
        skip_spaces(s);
        bool object = in_object(s);
        if (consume(s, ',')) {
            *ret_more = true;
            return !object || key(s);
        }
        if (!consume(s, object ? '}' : ']')) {
            return false;
        }
        s->depth--;
    }
    skip_spaces(s);
    return s->p == s->end;
}

/* Scans the whole input, and returns true if it is one complete JSON value. */
static bool document(struct scan *s, struct kl_slice text) {
    s->p = (const unsigned char *)text.ptr;
    s->end = text.len > 0 ? s->p + text.len : s->p;
    s->depth = 0;
    s->is_too_deep = false;
    bool open = true, more = true;
    while (more) {
        if (!value(s, &open)) {
            return false;
        }
        if (!open && !after_value(s, &more)) {
            return false;
        }
    }
    return true;
}

bool kl_json_valid(struct kl_slice text) {
    struct scan s;
    return kl_utf8_valid(text) && document(&s, text);
}

bool kl_json_valid_prefix(struct kl_slice text) {
    struct scan s;
    return kl_utf8_valid(text) && (document(&s, text) || s.p == s.end);
}

bool kl_json_is_too_deep(struct kl_slice text) {
    struct scan s;
    return !document(&s, text) && s.is_too_deep;
}

const char *kl_json_problem(struct kl_slice text, const char *malformed) {
    return kl_json_is_too_deep(text) ? KL_JSON_TOO_DEEP : malformed;
}

enum kl_rc kl_json_check_depth(struct kl_slice text, enum kl_rc rc, struct kl_err *err) {
    return kl_json_is_too_deep(text) ? kl_fail_state(err, rc, KL_STATE_STATEMENT_TOO_COMPLEX, KL_JSON_TOO_DEEP) : KL_OK;
}

/* ---- shortening a prefix ---- */

/* Copies the JSON string that starts at s->p to `out`, omitting its contents except for an unfinished escape
 * sequence. */
static void shorten_string(struct scan *s, struct kl_buf *out) {
    kl_buf_putc(out, (char)*s->p++);
    while (s->p < s->end && *s->p != '"') {
        const unsigned char *start = s->p++;
        if (*start == '\\' && !escape(s)) {
            kl_buf_append(out, start, (size_t)(s->p - start));
        }
    }
    if (consume(s, '"')) {
        kl_buf_putc(out, '"');
    }
}

/* Removes the innermost open container from `out`, and returns true if it was an object. */
static bool drop_container(struct kl_buf *out) {
    while (out->len > 0) {
        char c = out->data[--out->len];
        if (c == '{' || c == '[') {
            return c == '{';
        }
    }
    return false;
}

void kl_json_shorten_prefix(struct kl_slice text, struct kl_buf *out) {
    struct scan s;
    s.p = (const unsigned char *)text.ptr;
    s.end = text.len > 0 ? s.p + text.len : s.p;
    while (s.p < s.end && !out->failed) {
        if (*s.p == '"') {
            shorten_string(&s, out);
        } else if (consume(&s, ',')) {
            kl_buf_puts(out, drop_container(out) ? "{\"\":0," : "[0,");
        } else if (consume(&s, '}') || consume(&s, ']')) {
            drop_container(out);
            kl_buf_puts(out, "\"\"");
        } else if (is_digit(*s.p)) {
            /* Keep only the first of consecutive digits. It alone determines whether more digits may follow, because
             * none may follow a leading zero. */
            kl_buf_putc(out, (char)*s.p);
            digits(&s);
        } else if (*s.p <= ' ') {
            kl_buf_putc(out, ' ');
            s.p++;
            skip_spaces(&s);
        } else {
            kl_buf_putc(out, (char)*s.p++);
        }
    }
}
