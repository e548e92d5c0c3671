/* Looks up JSON members and elements directly in the text, in one pass, without a tree or recursion. */
#include "base/json.h"
#include "base/text.h"

/* Returns the end of a slice. An absent value has a NULL ptr, and adding even 0 to NULL is undefined behavior. */
static const char *end_of(struct kl_slice s) { return s.len > 0 ? s.ptr + s.len : s.ptr; }

static void skip_space(struct kl_json_walk *c) {
    while (c->at < c->end && (*c->at == ' ' || *c->at == '\t' || *c->at == '\n' || *c->at == '\r')) {
        c->at++;
    }
}

/* Advances past a string. It ends at the first quote that follows an even number of backslashes. */
static bool skip_string(struct kl_json_walk *c) {
    c->at++;
    for (const char *quote; (quote = memchr(c->at, '"', (size_t)(c->end - c->at))) != NULL;) {
        const char *backslashes = quote;
        while (backslashes > c->at && backslashes[-1] == '\\') {
            backslashes--;
        }
        c->at = quote + 1;
        if ((quote - backslashes) % 2 == 0) {
            return true;
        }
    }
    c->at = c->end;
    return false;
}

static bool is_plain(char ch) {
    return ch != ',' && ch != ']' && ch != '}' && ch != ':' && ch != ' ' && ch != '\t' && ch != '\n' && ch != '\r' &&
           ch != '"' && ch != '{' && ch != '[';
}

/* Advances past one value, and stores its text in *ret. Returns false if the value is missing or unterminated. */
static bool skip_value(struct kl_json_walk *c, struct kl_slice *ret) {
    skip_space(c);
    const char *start = c->at;
    if (start == c->end) {
        return false;
    }
    if (*start == '"') {
        bool ok = skip_string(c);
        *ret = kl_slice(start, (size_t)(c->at - start));
        return ok;
    }
    if (*start != '{' && *start != '[') {
        while (c->at < c->end && is_plain(*c->at)) {
            c->at++;
        }
        *ret = kl_slice(start, (size_t)(c->at - start));
        return c->at > start;
    }
    size_t depth = 0; /* nesting depth; one counter suffices for [] and {}, because they match in valid JSON */
    while (c->at < c->end) {
        char ch = *c->at;
        if (ch == '"') {
            if (!skip_string(c)) {
                return false;
            }
            continue;
        }
        c->at++;
        depth += ch == '{' || ch == '[';
        if ((ch == '}' || ch == ']') && --depth == 0) {
            *ret = kl_slice(start, (size_t)(c->at - start));
            return true;
        }
    }
    return false;
}

enum kl_json_kind kl_json_kind(struct kl_slice json) {
    struct kl_json_walk c = {.at = json.ptr, .end = end_of(json)};
    skip_space(&c);
    size_t left = (size_t)(c.end - c.at);
    if (left == 0) {
        return KL_JSON_NONE;
    }
    switch (*c.at) {
    case '{':
        return KL_JSON_OBJECT;
    case '[':
        return KL_JSON_ARRAY;
    case '"':
        return KL_JSON_STRING;
    case 't':
        return left >= 4 && memcmp(c.at, "true", 4) == 0 ? KL_JSON_TRUE : KL_JSON_NONE;
    case 'f':
        return left >= 5 && memcmp(c.at, "false", 5) == 0 ? KL_JSON_FALSE : KL_JSON_NONE;
    case 'n':
        return left >= 4 && memcmp(c.at, "null", 4) == 0 ? KL_JSON_NULL : KL_JSON_NONE;
    default:
        return *c.at == '-' || (*c.at >= '0' && *c.at <= '9') ? KL_JSON_NUMBER : KL_JSON_NONE;
    }
}

/* ---- strings ---- */

static int hex4(const char *p, const char *end) {
    int v = 0;
    for (int i = 0; i < 4; i++, p++) {
        int d = p < end ? kl_hex_value(*p) : -1;
        if (d < 0) {
            return -1;
        }
        v = v << 4 | d;
    }
    return v;
}

/* Decodes the \u escape whose digits start at p, combining a surrogate pair. Returns the position after it, or NULL if
 * it is malformed, an unpaired surrogate, or NUL, which a TEXT value cannot contain. */
static const char *unicode_escape(const char *p, const char *end, uint32_t *ret) {
    int v = hex4(p, end);
    if (v <= 0 || (v >= 0xDC00 && v < 0xE000)) {
        return NULL;
    }
    p += 4;
    *ret = (uint32_t)v;
    if (v >= 0xD800 && v < 0xDC00) {
        int low = end - p >= 6 && p[0] == '\\' && p[1] == 'u' ? hex4(p + 2, end) : -1;
        *ret = 0x10000u + ((uint32_t)(v - 0xD800) << 10) + (uint32_t)(low - 0xDC00);
        return low >= 0xDC00 && low < 0xE000 ? p + 6 : NULL;
    }
    return p;
}

/* Decodes the contents of a JSON string, given without quotes. Returns false for an invalid escape. Decoding never
 * makes the string longer, so in.len bytes of output are enough. */
static bool decode_string(struct kl_slice in, struct kl_buf *out) {
    const char *p = in.ptr, *end = end_of(in);
    while (p < end) {
        if (*p != '\\') {
            kl_buf_putc(out, *p++);
            continue;
        }
        if (++p == end) {
            return false;
        }
        static const char from[] = "\"\\/bfnrt", to[] = "\"\\/\b\f\n\r\t";
        char ch = *p++;
        const char *simple = ch ? strchr(from, ch) : NULL;
        if (simple) {
            kl_buf_putc(out, to[simple - from]);
        } else if (ch == 'u') {
            uint32_t code;
            p = unicode_escape(p, end, &code);
            if (!p) {
                return false;
            }
            kl_utf8_put(out, code);
        } else {
            return false;
        }
    }
    return true;
}

static struct kl_slice inside_quotes(struct kl_slice json) {
    json = kl_slice_trim(json);
    return json.len >= 2 ? kl_slice(json.ptr + 1, json.len - 2) : KL_SLICE_NONE;
}

enum kl_rc kl_json_unquote(struct kl_slice quoted, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    struct kl_slice in = inside_quotes(quoted);
    if (in.len == 0 || !memchr(in.ptr, '\\', in.len)) {
        *ret = kl_slice(in.ptr ? in.ptr : "", in.len);
        return KL_OK;
    }
    char *storage = kl_arena_alloc(arena, in.len + 1);
    KL_TRY_ALLOC(storage, err);
    struct kl_buf out = kl_buf_on(storage, in.len + 1);
    if (!decode_string(in, &out)) {
        bool has_nul = memmem(in.ptr, in.len, "\\u0000", 6) != NULL;
        return kl_fail_state(err, KL_E_EXEC,
            has_nul ? KL_STATE_UNTRANSLATABLE_CHARACTER : KL_STATE_INVALID_TEXT_REPRESENTATION,
            "unsupported Unicode escape sequence: \\u0000 and unpaired surrogates cannot be converted to text");
    }
    *ret = kl_buf_view(&out);
    return KL_OK;
}

bool kl_json_string_is(struct kl_slice quoted, struct kl_slice text) {
    struct kl_slice in = inside_quotes(quoted);
    if (in.len == 0 || !memchr(in.ptr, '\\', in.len)) {
        return kl_slice_eq(in, text);
    }
    char storage[4097]; /* buffer for the unescaped string; a string that does not fit never matches */
    if (in.len >= sizeof(storage) || in.len < text.len) {
        return false;
    }
    struct kl_buf out = kl_buf_on(storage, sizeof(storage));
    return decode_string(in, &out) && kl_slice_eq(kl_buf_view(&out), text);
}

/* ---- iteration ---- */

bool kl_json_walk(struct kl_json_walk *w, struct kl_slice json, bool object) {
    *w = (struct kl_json_walk){.at = json.ptr, .end = end_of(json), .object = object, .first = true};
    skip_space(w);
    if (w->at == w->end || *w->at != (object ? '{' : '[')) {
        return false;
    }
    w->at++;
    return true;
}

bool kl_json_next(struct kl_json_walk *w, struct kl_slice *ret_key, struct kl_slice *ret_value) {
    skip_space(w);
    if (w->at == w->end || *w->at == '}' || *w->at == ']') {
        return false;
    }
    if (!w->first) {
        if (*w->at != ',') {
            return false;
        }
        w->at++;
    }
    w->first = false;
    if (w->object) {
        skip_space(w);
        if (w->at == w->end || *w->at != '"' || !skip_value(w, ret_key)) {
            return false;
        }
        skip_space(w);
        if (w->at == w->end || *w->at != ':') {
            return false;
        }
        w->at++;
    }
    return skip_value(w, ret_value);
}

struct kl_slice kl_json_member(struct kl_slice json, struct kl_slice key) {
    struct kl_json_walk w;
    struct kl_slice k, v, found = KL_SLICE_NONE;
    if (kl_json_walk(&w, json, true)) {
        while (kl_json_next(&w, &k, &v)) {
            found = kl_json_string_is(k, key) ? v : found;
        }
    }
    return found;
}

int64_t kl_json_length(struct kl_slice json) {
    enum kl_json_kind kind = kl_json_kind(json);
    struct kl_json_walk w;
    struct kl_slice k, v;
    int64_t n = 0;
    if ((kind != KL_JSON_ARRAY && kind != KL_JSON_OBJECT) || !kl_json_walk(&w, json, kind == KL_JSON_OBJECT)) {
        return -1;
    }
    while (kl_json_next(&w, &k, &v)) {
        n++;
    }
    return n;
}

struct kl_slice kl_json_element(struct kl_slice json, int64_t index) {
    struct kl_json_walk w;
    struct kl_slice k, v;
    if (kl_json_kind(json) != KL_JSON_ARRAY || !kl_json_walk(&w, json, false)) {
        return KL_SLICE_NONE;
    }
    if (index < 0) {
        index += kl_json_length(json);
        if (index < 0) {
            return KL_SLICE_NONE;
        }
    }
    while (kl_json_next(&w, &k, &v)) {
        if (index-- == 0) {
            return v;
        }
    }
    return KL_SLICE_NONE;
}

bool kl_json_has(struct kl_slice json, struct kl_slice text) {
    struct kl_json_walk w;
    struct kl_slice k, v;
    switch (kl_json_kind(json)) {
    case KL_JSON_OBJECT:
        return kl_json_member(json, text).ptr != NULL;
    case KL_JSON_STRING:
        return kl_json_string_is(json, text);
    default:
        break;
    }
    if (kl_json_walk(&w, json, false)) {
        while (kl_json_next(&w, &k, &v)) {
            if (kl_json_kind(v) == KL_JSON_STRING && kl_json_string_is(v, text)) {
                return true;
            }
        }
    }
    return false;
}

/* ---- documents ---- */

#define DOCUMENT_MEMBERS 256 /* limits the duplicate check, which scans the whole text once per member */

bool kl_json_is_document(struct kl_slice json) {
    struct kl_json_walk w;
    struct kl_slice quoted, value;
    if (!kl_json_valid(json) || !kl_json_walk(&w, json, true) || kl_json_length(json) > DOCUMENT_MEMBERS) {
        return false;
    }
    while (kl_json_next(&w, &quoted, &value)) {
        char storage[256];
        struct kl_buf name = kl_buf_on(storage, sizeof(storage));
        if (!decode_string(inside_quotes(quoted), &name) || name.failed ||
            kl_json_member(json, kl_buf_view(&name)).ptr != value.ptr) {
            return false;
        }
    }
    return true;
}

struct kl_slice kl_json_text(struct kl_slice json, const char *name, struct kl_arena *arena) {
    struct kl_slice text, quoted = kl_json_member(json, kl_slice_str(name));
    if (kl_json_kind(quoted) != KL_JSON_STRING || kl_json_unquote(quoted, arena, &text, NULL) != KL_OK) {
        return KL_SLICE_NONE;
    }
    return kl_arena_dup(arena, text);
}

bool kl_json_int(struct kl_slice json, const char *name, int64_t *ret) {
    struct kl_slice number = kl_json_member(json, kl_slice_str(name));
    return kl_json_kind(number) == KL_JSON_NUMBER && kl_parse_i64(kl_slice_trim(number), ret);
}
