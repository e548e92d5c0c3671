/* Parses the JSON of a request into the struct for its type, using the field list from api/messages.def.
 *
 * The parser makes one pass over a private copy of the text. A string without escapes is used where it is, and one with
 * escapes is unescaped in place, which can only shorten it. Unknown fields are checked for syntax and skipped. The text
 * ends in a NUL, which is not a JSON token, so reading the next byte never needs a bounds check. A NUL inside the text
 * is a syntax error.
 *
 * A syntax error stops the parser. A field that does not match its declaration is recorded, skipped, and reported at
 * the end.
 *
 * A numeric parameter becomes a BIGINT if it is an integer that fits, a DECIMAL if it is an integer of up to 38 digits,
 * and a DOUBLE otherwise. KL_MSG_MAX_DEPTH bounds the recursion. The parser is stateless and can run on any thread. */
#include "messages/messages.h"

#include "base/json.h"
#include "base/text.h"
#include <math.h>
#include <stdio.h>

/* ---- field descriptions of each message type ---- */

enum presence { ALWAYS, MAYBE, NULLABLE };
enum kind { NONE, CLOSED, TEXT, BOOL, WHOLE, PARAMS, OBJECT, LIST, JSON };

struct field {
    struct kl_slice name;
    uint8_t kind, presence;
    uint16_t offset;       /* offset of the field in the message struct */
    uint16_t count_offset; /* for LIST, offset of the element count in the message struct */
    uint32_t max;          /* for TEXT, maximum length in bytes; 0 for no limit */
    /* for OBJECT and LIST, returns the field descriptions of the nested type */
    const struct kl_msg_shape *(*shape)(void);
};
struct kl_msg_shape {
    size_t size;
    const struct field *fields; /* array terminated by an entry of kind NONE */
};

#define KL_STRUCT(type, doc)                                                                                           \
    const struct kl_msg_shape *kl_msg_shape_##type(void) {                                                             \
        typedef struct kl_msg_##type self;                                                                             \
        static const struct field fields[] = {
#define KL_END(type)                                                                                                   \
    { .kind = NONE }                                                                                                   \
    }                                                                                                                  \
    ;                                                                                                                  \
    static_assert(KL_LEN(fields) <= 33, "a message type can have at most 32 fields");                                  \
    static const struct kl_msg_shape shape = {sizeof(self), fields};                                                   \
    return &shape;                                                                                                     \
    }
#define FIELD(k, field, p) .name = KL_S(#field), .kind = (k), .presence = (p), .offset = offsetof(self, field)
#define KL_CLOSED() {.kind = CLOSED},
#define KL_TEXT(name, presence, doc) {FIELD(TEXT, name, presence)},
#define KL_SHORT(name, presence, bytes, doc) {FIELD(TEXT, name, presence), .max = (bytes)},
#define KL_BOOL(name, presence, doc) {FIELD(BOOL, name, presence)},
#define KL_WHOLE(name, typescript, doc) {FIELD(WHOLE, name, MAYBE)},
#define KL_PARAMS(name, doc) {FIELD(PARAMS, name, MAYBE)},
#define KL_JSON(name, presence, typescript, doc) {FIELD(JSON, name, presence)},
#define KL_OBJECT(name, presence, type, doc) {FIELD(OBJECT, name, presence), .shape = kl_msg_shape_##type},
#define KL_LIST(name, presence, type, doc)                                                                             \
    {FIELD(LIST, name, presence), .count_offset = offsetof(self, n_##name), .shape = kl_msg_shape_##type},
#include "../../api/messages.def"

/* ---- JSON ---- */

struct reader {
    char *start, *p, *end;
    struct kl_arena *arena;
    struct kl_err *err;
    bool has_mismatch; /* a field did not match its declaration; `err` describes the first such field */
    bool allows_nul;   /* inside an array or object parameter, whose conversion to text rejects an escaped NUL later */
};

static enum kl_rc syntax_error(struct reader *r, const char *problem) {
    return kl_fail(
        r->err, KL_E_INVALID_INPUT, "Invalid JSON payload: %s at byte %zu", problem, (size_t)(r->p - r->start));
}

static char peek(struct reader *r) {
    while (*r->p == ' ' || *r->p == '\n' || *r->p == '\t' || *r->p == '\r') {
        r->p++;
    }
    return *r->p;
}

/* Returns the value of the four hex digits at `p`, or -1 if they are invalid. Never reads past the terminating NUL. */
static int32_t hex4(const char *p) {
    int32_t v = 0;
    for (int i = 0; i < 4; i++) {
        int d = kl_hex_value(p[i]);
        if (d < 0) {
            return -1;
        }
        v = v << 4 | d;
    }
    return v;
}

/* Writes a code point as UTF-8, and returns a pointer past its last byte. */
static char *put_utf8(char *out, uint32_t code) {
    if (code < 0x80) {
        *out++ = (char)code;
    } else if (code < 0x800) {
        *out++ = (char)(0xC0 | code >> 6);
        *out++ = (char)(0x80 | (code & 0x3F));
    } else if (code < 0x10000) {
        *out++ = (char)(0xE0 | code >> 12);
        *out++ = (char)(0x80 | (code >> 6 & 0x3F));
        *out++ = (char)(0x80 | (code & 0x3F));
    } else {
        *out++ = (char)(0xF0 | code >> 18);
        *out++ = (char)(0x80 | (code >> 12 & 0x3F));
        *out++ = (char)(0x80 | (code >> 6 & 0x3F));
        *out++ = (char)(0x80 | (code & 0x3F));
    }
    return out;
}

/* Parses a \u escape, or a surrogate pair of them, into a code point. The reader must be at the 'u', and is left after
 * the escape. */
static enum kl_rc read_unicode(struct reader *r, uint32_t *ret) {
    int32_t code = hex4(r->p + 1);
    if (code < 0) {
        return syntax_error(r, "invalid \\u escape");
    }
    r->p += 5;
    if (code >= 0xD800 && code <= 0xDBFF) {
        int32_t low = r->p[0] == '\\' && r->p[1] == 'u' ? hex4(r->p + 2) : -1;
        if (low < 0xDC00 || low > 0xDFFF) {
            return syntax_error(r, "lone surrogate");
        }
        r->p += 6;
        code = 0x10000 + ((code - 0xD800) << 10) + (low - 0xDC00);
    } else if (code >= 0xDC00 && code <= 0xDFFF) {
        return syntax_error(r, "lone surrogate");
    } else if (code == 0 && !r->allows_nul) {
        return kl_fail_state(r->err, KL_E_INVALID_INPUT, KL_STATE_UNTRANSLATABLE_CHARACTER,
            "Invalid JSON payload: %s at byte %zu", "\\u0000 is not allowed in text", (size_t)(r->p - r->start));
    }
    *ret = (uint32_t)code;
    return KL_OK;
}

/* Parses an escape sequence, writes the character that it represents to *out, and advances *out. The reader must be at
 * the byte after the backslash. */
static enum kl_rc read_escape(struct reader *r, char **out) {
    static const char plain[128] = {
        ['"'] = '"', ['\\'] = '\\', ['/'] = '/', ['b'] = '\b', ['f'] = '\f', ['n'] = '\n', ['r'] = '\r', ['t'] = '\t'};
    unsigned char c = (unsigned char)*r->p;
    if (c < 128 && plain[c]) {
        *(*out)++ = plain[c];
        r->p++;
        return KL_OK;
    }
    if (c != 'u') {
        return syntax_error(r, "invalid escape");
    }
    uint32_t code = 0;
    KL_TRY(read_unicode(r, &code));
    *out = put_utf8(*out, code);
    return KL_OK;
}

/* Returns whether any of the eight bytes is a quote, a backslash or a control character. Only the overall result is
 * reliable, because bytes after the first match can be false positives. */
static bool any_special(uint64_t word) {
    const uint64_t ones = 0x0101010101010101u, high = 0x8080808080808080u;
    uint64_t quote = word ^ ones * '"', escape = word ^ ones * '\\';
    return (((quote - ones) & ~quote) | ((escape - ones) & ~escape) | ((word - ones * 0x20) & ~word)) & high;
}

/* Skips string bytes that need no special handling, eight at a time, and returns the new position. */
static char *skip_plain(char *p, const char *end) {
    uint64_t word;
    while (end - p >= 8) {
        memcpy(&word, p, 8);
        if (any_special(word)) {
            break;
        }
        p += 8;
    }
    return p;
}

/* Parses a string, and unescapes and NUL-terminates it in place. The result points into the input. */
static enum kl_rc read_string(struct reader *r, struct kl_slice *ret) {
    if (peek(r) != '"') {
        return syntax_error(r, "expected a string");
    }
    char *begin = ++r->p;
    char *out = NULL; /* write position; NULL until the first escape makes it necessary to move bytes */
    for (;;) {
        unsigned char c = (unsigned char)*r->p;
        if (c == '"') {
            out = out ? out : r->p;
            *ret = kl_slice(begin, (size_t)(out - begin));
            *out = '\0';
            r->p++;
            return KL_OK;
        }
        if (c < 0x20) {
            return syntax_error(r, r->p == r->end ? "unexpected end" : "control character in a string");
        }
        if (c == '\\') {
            out = out ? out : r->p;
            r->p++;
            KL_TRY(read_escape(r, &out));
        } else if (out) {
            *out++ = *r->p++;
        } else {
            r->p = skip_plain(r->p + 1, r->end);
        }
    }
}

static bool is_digit(char c) { return c >= '0' && c <= '9'; }

static enum kl_rc skip_digits(struct reader *r) {
    if (!is_digit(*r->p)) {
        return syntax_error(r, "invalid number");
    }
    while (is_digit(*r->p)) {
        r->p++;
    }
    return KL_OK;
}

/* Validates and skips a number. Sets *ret_integer if the number has no fraction and no exponent. */
static enum kl_rc skip_number(struct reader *r, bool *ret_integer) {
    bool integer = true;
    r->p += *r->p == '-';
    if (*r->p == '0') {
        r->p++;
    } else {
        KL_TRY(skip_digits(r));
    }
    if (*r->p == '.') {
        integer = false;
        r->p++;
        KL_TRY(skip_digits(r));
    }
    if (*r->p == 'e' || *r->p == 'E') {
        integer = false;
        r->p++;
        r->p += *r->p == '+' || *r->p == '-';
        KL_TRY(skip_digits(r));
    }
    *ret_integer = integer;
    return KL_OK;
}

static enum kl_rc skip_word(struct reader *r, const char *word) {
    size_t n = strlen(word);
    if (strncmp(r->p, word, n) != 0) {
        return syntax_error(r, "unexpected token");
    }
    r->p += n;
    return KL_OK;
}

/* Validates and skips a string without modifying the input. */
static enum kl_rc skip_string(struct reader *r) {
    if (peek(r) != '"') {
        return syntax_error(r, "expected a string");
    }
    for (r->p++; *r->p != '"';) {
        if ((unsigned char)*r->p < 0x20) {
            return syntax_error(r, r->p == r->end ? "unexpected end" : "control character in a string");
        }
        if (*r->p++ == '\\') {
            char scratch[4], *out = scratch;
            KL_TRY(read_escape(r, &out));
        }
    }
    r->p++;
    return KL_OK;
}

static enum kl_rc skip_value(struct reader *r, int depth);

/* Validates and skips the contents of an array or object, up to and including the bracket `close`. The reader must be
 * positioned after the opening bracket. */
static enum kl_rc skip_members(struct reader *r, char close, int depth) {
    if (depth >= KL_MSG_MAX_DEPTH) {
        return syntax_error(r, "nested too deeply (at most 5000 levels)");
    }
    if (peek(r) == close) {
        r->p++;
        return KL_OK;
    }
    for (;;) {
        if (close == '}') {
            KL_TRY(skip_string(r));
            if (peek(r) != ':') {
                return syntax_error(r, "expected ':'");
            }
            r->p++;
        }
        KL_TRY(skip_value(r, depth + 1));
        char c = peek(r);
        if (c != ',' && c != close) {
            return syntax_error(r, "expected ',' or the end of a list");
        }
        r->p++;
        if (c == close) {
            return KL_OK;
        }
    }
}

/* Validates and skips any JSON value. `depth` is the current nesting depth. */
static enum kl_rc skip_value(struct reader *r, int depth) {
    bool integer;
    switch (peek(r)) {
    case '"':
        return skip_string(r);
    case '{':
        r->p++;
        return skip_members(r, '}', depth);
    case '[':
        r->p++;
        return skip_members(r, ']', depth);
    case 't':
        return skip_word(r, "true");
    case 'f':
        return skip_word(r, "false");
    case 'n':
        return skip_word(r, "null");
    case '-':
    case '0' ... '9':
        return skip_number(r, &integer);
    case '\0':
        return syntax_error(r, r->p == r->end ? "unexpected end" : "unexpected token");
    default:
        return syntax_error(r, "unexpected token");
    }
}

#define DOUBLE_DIGITS 17                /* the most significant digits that the text of a double needs */
#define DOUBLE_LIMIT 100000000000000000 /* the least number with more */

/* Parses a number as a BIGINT if possible, as a DECIMAL of up to 38 digits if a DOUBLE would lose some, and otherwise
 * as a DOUBLE. */
static enum kl_rc read_number(struct reader *r, struct kl_val *ret) {
    const char *begin = r->p;
    bool integer;
    int64_t i;
    KL_TRY(skip_number(r, &integer));
    struct kl_slice s = kl_slice(begin, (size_t)(r->p - begin));
    if (integer && kl_parse_i64(s, &i)) {
        *ret = kl_val_i64(i);
        return KL_OK;
    }
    __int128 unscaled;
    uint8_t scale, precision;
    bool is_exact = s.len > DOUBLE_DIGITS && kl_dec_parse(s, &unscaled, &scale, &precision) == KL_OK;
    if (is_exact && (integer || (scale > 0 && (unscaled >= DOUBLE_LIMIT || unscaled <= -DOUBLE_LIMIT)))) {
        *ret = kl_val_decimal(unscaled, scale);
        return KL_OK;
    }
    double d;
    if (!kl_parse_double(s, &d) || !isfinite(d)) {
        return syntax_error(r, "number out of range");
    }
    *ret = kl_val_double(d);
    return KL_OK;
}

/* Converts {"type":"Buffer","data":[1,2]} to BYTES, so that it cannot be stored as JSON text in a column of another
 * type. Any other array or object is left unchanged. */
static enum kl_rc detect_bytes(struct reader *r, struct kl_val *v) {
    const struct kl_val json = *v;
    struct kl_json_walk walk;
    struct kl_slice key, value;
    struct kl_val bytes;
    if (!kl_json_walk(&walk, kl_val_slice(&json), true) || !kl_json_next(&walk, &key, &value) ||
        !kl_json_string_is(key, KL_S("type")) || !kl_json_string_is(value, KL_S("Buffer")) ||
        kl_json_length(kl_val_slice(&json)) != 2) {
        return KL_OK;
    }
    enum kl_rc rc = kl_val_cast(&json, KL_TYPE(BYTES), KL_CAST_ASSIGN, r->arena, &bytes, NULL);
    if (kl_rc_lacks_memory(rc)) {
        return syntax_error(r, "binary parameter exceeds the memory limit");
    }
    if (rc == KL_OK) {
        *v = bytes;
    }
    return KL_OK;
}

/* Parses one JSON value as a SQL parameter. A string becomes text whose type is inferred from the statement. */
static enum kl_rc read_param(struct reader *r, struct kl_val *ret) {
    struct kl_slice text;
    char c = peek(r);
    if (c == '"') {
        KL_TRY(read_string(r, &text));
        *ret = kl_val_text(text);
        ret->flags |= KL_VAL_UNKNOWN;
        return KL_OK;
    }
    if (c == '-' || is_digit(c)) {
        return read_number(r, ret);
    }
    const char *begin = r->p;
    r->allows_nul = true;
    KL_TRY(skip_value(r, 0));
    r->allows_nul = false;
    if (c == 'n') {
        *ret = kl_val_null(KL_T_NULL);
    } else if (c == 't' || c == 'f') {
        *ret = kl_val_bool(c == 't');
    } else {
        /* An array or object is passed as JSON. BYTES, EMBEDDING and JSON columns each convert it to their own type. */
        *ret = kl_val_str(KL_T_JSON, kl_slice(begin, (size_t)(r->p - begin)));
        return detect_bytes(r, ret);
    }
    return KL_OK;
}

/* Ensures that the array *vals, which holds `n` values, has space for one more, by doubling its capacity in the
 * arena. */
static enum kl_rc grow(struct reader *r, struct kl_val **vals, size_t n, size_t *cap) {
    if (n < *cap) {
        return KL_OK;
    }
    size_t more = *cap ? *cap * 2 : 8;
    struct kl_val *grown = KL_ARENA_ARRAY(r->arena, struct kl_val, more);
    if (!grown) {
        return kl_fail(r->err, KL_E_INVALID_INPUT, "Invalid JSON payload: too many parameters");
    }
    if (n) {
        memcpy(grown, *vals, n * sizeof **vals);
    }
    *vals = grown;
    *cap = more;
    return KL_OK;
}

/* Parses an array of parameter values. The reader must be at the opening bracket. */
static enum kl_rc read_params(struct reader *r, struct kl_msg_params *ret) {
    struct kl_val *vals = NULL;
    size_t n = 0, cap = 0;
    r->p++;
    if (peek(r) == ']') {
        r->p++;
        return KL_OK;
    }
    for (;;) {
        KL_TRY(grow(r, &vals, n, &cap));
        KL_TRY(read_param(r, &vals[n]));
        vals[n].flags |= KL_VAL_FROM_JSON;
        n++;
        char c = peek(r);
        if (c != ',' && c != ']') {
            return syntax_error(r, "expected ',' or ']'");
        }
        r->p++;
        if (c == ']') {
            ret->vals = vals;
            ret->n = n;
            return KL_OK;
        }
    }
}

/* ---- fields ---- */

/* Records that a field is invalid, unless an earlier field already was. Returns KL_OK, so that parsing continues. */
static kl_failure record_mismatch(struct reader *r, struct kl_slice name, const char *problem) {
    if (!r->has_mismatch) {
        r->has_mismatch = true;
        kl_fail(r->err, KL_E_INVALID_INPUT, "Invalid JSON payload: \"%.*s\" %s", (int)KL_MIN(name.len, (size_t)64),
            name.ptr, problem);
    }
    return KL_OK;
}

static kl_failure wrong_type(struct reader *r, const struct field *f) {
    static const char *const wanted[] = {[TEXT] = "must be a string",
        [BOOL] = "must be true or false",
        [WHOLE] = "must be a non-negative integer",
        [PARAMS] = "must be an array",
        [OBJECT] = "must be an object",
        [LIST] = "must be an array of objects"};
    record_mismatch(r, f->name, wanted[f->kind]);
    return KL_OK;
}

static enum kl_rc read_text(struct reader *r, const struct field *f, struct kl_slice *ret) {
    KL_TRY(read_string(r, ret));
    if (f->max && ret->len > f->max) {
        char problem[48];
        snprintf(problem, sizeof(problem), "is longer than %u bytes", f->max);
        return record_mismatch(r, f->name, problem);
    }
    return KL_OK;
}

/* Parses a non-negative integer. Accepts forms such as 7, 7.0, 3e5 and "7". */
static enum kl_rc read_whole(struct reader *r, const struct field *f, struct kl_msg_whole *ret) {
    struct kl_val v;
    int64_t n = -1;
    bool text = *r->p == '"';
    if (text) {
        struct kl_slice s;
        KL_TRY(read_string(r, &s));
        n = kl_parse_i64(s, &n) ? n : -1;
    } else {
        KL_TRY(read_number(r, &v));
        if (v.type == KL_T_BIGINT) {
            n = v.i;
        } else if (v.type == KL_T_DOUBLE && v.d >= 0 && v.d < 0x1p63 && trunc(v.d) == v.d) {
            n = (int64_t)v.d;
        }
    }
    if (n < 0) {
        return wrong_type(r, f);
    }
    *ret = (struct kl_msg_whole){.value = n, .present = true, .from_text = text};
    return KL_OK;
}

static enum kl_rc read_object(struct reader *r, const struct kl_msg_shape *shape, char *ret);

static enum kl_rc read_nested(struct reader *r, const struct field *f, void **ret) {
    const struct kl_msg_shape *shape = f->shape();
    *ret = kl_arena_calloc(r->arena, 1, shape->size);
    return *ret ? read_object(r, shape, *ret) : kl_fail(r->err, KL_E_INVALID_INPUT, "Invalid JSON payload: too large");
}

/* Parses a non-empty array of objects into an array in the arena. The reader must be at the opening bracket. */
static enum kl_rc read_list(struct reader *r, const struct field *f, char **ret, size_t *ret_n) {
    const struct kl_msg_shape *shape = f->shape();
    size_t cap = 0;
    r->p++;
    if (peek(r) == ']') {
        r->p++;
        return record_mismatch(r, f->name, "is empty");
    }
    for (;;) {
        if (*ret_n == cap) {
            cap = cap ? cap * 4 : 4;
            char *grown = kl_arena_calloc(r->arena, cap, shape->size);
            if (!grown) {
                return kl_fail(r->err, KL_E_INVALID_INPUT, "Invalid JSON payload: too many elements");
            }
            if (*ret_n) {
                memcpy(grown, *ret, *ret_n * shape->size);
            }
            *ret = grown;
        }
        if (peek(r) != '{') {
            wrong_type(r, f);
            KL_TRY(skip_value(r, 0));
        } else {
            KL_TRY(read_object(r, shape, *ret + *ret_n * shape->size));
            ++*ret_n;
        }
        char c = peek(r);
        if (c != ',' && c != ']') {
            return syntax_error(r, "expected ',' or ']'");
        }
        r->p++;
        if (c == ']') {
            return KL_OK;
        }
    }
}

/* Returns whether a JSON value that starts with `c` can be valid for a field of this kind. */
static bool can_begin(enum kind kind, char c) {
    switch (kind) {
    case TEXT:
        return c == '"';
    case BOOL:
        return c == 't' || c == 'f';
    case WHOLE:
        return c == '"' || c == '-' || is_digit(c);
    case PARAMS:
    case LIST:
        return c == '[';
    case OBJECT:
        return c == '{';
    case JSON:
        return c != 'n';
    default:
        return false;
    }
}

/* Validates and skips a value, and returns its unmodified JSON text. */
static enum kl_rc read_raw(struct reader *r, struct kl_slice *ret) {
    const char *from = r->p;
    KL_TRY(skip_value(r, 0));
    *ret = kl_slice(from, (size_t)(r->p - from));
    return KL_OK;
}

/* Parses the value of field `f` into the struct `in`. A value of the wrong type is recorded as a mismatch and
 * skipped. */
static enum kl_rc read_field(struct reader *r, const struct field *f, char *in) {
    void *at = in + f->offset;
    char c = peek(r);
    if (!can_begin((enum kind)f->kind, c)) {
        if (c != 'n' || f->presence == ALWAYS) {
            wrong_type(r, f);
        }
        return skip_value(r, 0);
    }
    switch ((enum kind)f->kind) {
    case TEXT:
        return read_text(r, f, at);
    case BOOL:
        *(bool *)at = c == 't';
        return skip_word(r, c == 't' ? "true" : "false");
    case WHOLE:
        return read_whole(r, f, at);
    case PARAMS:
        return read_params(r, at);
    case OBJECT:
        return read_nested(r, f, at);
    case LIST:
        return read_list(r, f, at, (size_t *)(void *)(in + f->count_offset));
    case JSON:
        return read_raw(r, at);
    default:
        KL_ASSERT(false);
    }
}

/* Returns the field with this name, or NULL if there is none. In that case, *ret_closed is set if the type
 * rejects unknown fields. */
static const struct field *find_field(const struct kl_msg_shape *shape, struct kl_slice name, bool *ret_closed) {
    for (const struct field *f = shape->fields; f->kind != NONE; f++) {
        *ret_closed |= f->kind == CLOSED;
        if (f->kind != CLOSED && kl_slice_eq(f->name, name)) {
            return f;
        }
    }
    return NULL;
}

/* Parses one name and value of an object. `seen` is a bit set of the fields read so far, which detects duplicates. */
static enum kl_rc read_member(struct reader *r, const struct kl_msg_shape *shape, char *ret, uint32_t *seen) {
    struct kl_slice name;
    bool closed = false;
    KL_TRY(read_string(r, &name));
    if (peek(r) != ':') {
        return syntax_error(r, "expected ':'");
    }
    r->p++;
    const struct field *f = find_field(shape, name, &closed);
    if (!f) {
        if (closed) {
            record_mismatch(r, name, "is not a field of this request");
        }
        return skip_value(r, 0);
    }
    uint32_t bit = 1u << (f - shape->fields);
    if (*seen & bit) {
        record_mismatch(r, f->name, "is specified twice");
        return skip_value(r, 0);
    }
    *seen |= bit;
    return read_field(r, f, ret);
}

/* Parses an object into the struct `ret`, and checks that all required fields are present. */
static enum kl_rc read_object(struct reader *r, const struct kl_msg_shape *shape, char *ret) {
    uint32_t seen = 0;
    if (peek(r) != '{') {
        return syntax_error(r, "expected an object");
    }
    r->p++;
    bool more = peek(r) != '}';
    r->p += !more;
    while (more) {
        KL_TRY(read_member(r, shape, ret, &seen));
        char c = peek(r);
        if (c != ',' && c != '}') {
            return syntax_error(r, "expected ',' or '}'");
        }
        r->p++;
        more = c == ',';
    }
    for (const struct field *f = shape->fields; f->kind != NONE; f++) {
        if (f->kind >= TEXT && f->presence == ALWAYS && !(seen & 1u << (f - shape->fields))) {
            record_mismatch(r, f->name, "is missing");
        }
    }
    return KL_OK;
}

/* ---- top-level entry points ---- */

static enum kl_rc start(struct reader *r, char *text, size_t len, struct kl_arena *arena, struct kl_err *err) {
    KL_ASSERT(text[len] == '\0');
    *r = (struct reader){.start = text, .p = text, .end = text + len, .arena = arena, .err = err};
    if (!kl_utf8_valid(kl_slice(text, len))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: not valid UTF-8");
    }
    return KL_OK;
}

static enum kl_rc read_end(struct reader *r) {
    peek(r);
    return r->p == r->end ? KL_OK : syntax_error(r, "trailing characters");
}

enum kl_rc kl_msg_read(
    const struct kl_msg_shape *shape, char *text, size_t len, struct kl_arena *arena, void *ret, struct kl_err *err) {
    struct reader r;
    memset(ret, 0, shape->size);
    KL_TRY(start(&r, text, len, arena, err));
    KL_TRY(read_object(&r, shape, ret));
    KL_TRY(read_end(&r));
    return r.has_mismatch ? KL_E_INVALID_INPUT : KL_OK;
}

enum kl_rc kl_msg_read_params(
    char *text, size_t len, struct kl_arena *arena, struct kl_msg_params *ret, struct kl_err *err) {
    struct reader r;
    *ret = (struct kl_msg_params){0};
    KL_TRY(start(&r, text, len, arena, err));
    if (peek(&r) != '[') {
        return syntax_error(&r, "expected an array");
    }
    KL_TRY(read_params(&r, ret));
    return read_end(&r);
}

void kl_msg_mark_json_strings(const struct kl_msg_params *params) {
    /* Casting away const is safe, because the message reader allocated this array. */
    struct kl_val *vals = (struct kl_val *)params->vals;
    for (size_t i = 0; i < params->n; i++) {
        vals[i].flags |= vals[i].flags & KL_VAL_UNKNOWN ? KL_VAL_JSON_STRING : 0;
    }
}

enum kl_rc kl_msg_read_sql_request(
    char *text, size_t len, struct kl_arena *arena, struct kl_msg_sql_request *ret, struct kl_err *err) {
    KL_TRY(kl_msg_read(kl_msg_shape_sql_request(), text, len, arena, ret, err));
    if (ret->describe.ptr && (ret->sql.ptr || ret->statements || ret->params.n || ret->transaction ||
                                 ret->keep_transaction || ret->transaction_id.len)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "invalid JSON payload: \"describe\" cannot be combined with other statements, parameters or a transaction");
    }
    ret->sql = ret->describe.ptr ? ret->describe : ret->sql;
    if (ret->statements && (ret->sql.ptr || ret->params.n)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "Invalid JSON payload: \"statements\" cannot be combined with \"sql\" or \"params\"");
    }
    if (!ret->statements && !ret->sql.ptr) {
        return kl_fail(err, KL_E_INVALID_INPUT, "Invalid JSON payload: \"sql\" is missing");
    }
    if (ret->json_strings) {
        kl_msg_mark_json_strings(&ret->params);
        for (size_t i = 0; i < ret->n_statements; i++) {
            kl_msg_mark_json_strings(&ret->statements[i].params);
        }
    }
    return KL_OK;
}
