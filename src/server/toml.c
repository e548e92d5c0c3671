/* Line-based parser for the configuration file. toml.h describes the supported subset of TOML. */
#include "server/toml.h"

#include <stdio.h>

#define PATH_MAX_BYTES 4096

struct parser {
    const char *start, *cur, *end, *line_start;
    int line;
    size_t section;        /* length of the prefix of `path` that the last section header set */
    struct kl_buf path;    /* dotted path of the current key; NUL-terminated before it is passed to the callback */
    struct kl_arena arena; /* holds the strings of the current value */
    struct kl_slice items[KL_TOML_MAX_ITEMS];
    struct kl_err *err;
};

static enum kl_rc fail_at(struct parser *p, const char *at, const char *fmt, ...) KL_PRINTF(3, 4);
static enum kl_rc fail_at(struct parser *p, const char *at, const char *fmt, ...) {
    char detail[320];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(detail, sizeof(detail), fmt, ap);
    va_end(ap);
    if (at < p->end && *at == '\r' && (at + 1 == p->end || at[1] != '\n')) {
        snprintf(detail, sizeof(detail), "the line ends with CR alone; save the file with LF or CRLF line ends");
    }
    size_t column = 1 + kl_utf8_len(kl_slice(p->line_start, (size_t)(at - p->line_start)));
    return kl_fail_at(
        p->err, KL_E_INVALID_INPUT, (int)(at - p->start) + 1, "line %d, column %zu: %s", p->line, column, detail);
}

static bool is_at(const struct parser *p, const char *s) {
    return kl_slice_starts_with(kl_slice(p->cur, (size_t)(p->end - p->cur)), kl_slice_str(s));
}

static void skip_blanks(struct parser *p) {
    while (is_at(p, " ") || is_at(p, "\t")) {
        p->cur++;
    }
}

/* Skips spaces, an optional comment and the newline. Returns false if no newline follows. */
static bool skip_line_end(struct parser *p) {
    skip_blanks(p);
    if (is_at(p, "#")) {
        while (p->cur < p->end && *p->cur != '\n' && *p->cur != '\r') {
            p->cur++;
        }
    }
    p->cur += is_at(p, "\r\n");
    if (!is_at(p, "\n")) {
        return false;
    }
    p->line_start = ++p->cur;
    p->line++;
    return true;
}

/* Parses a quoted string into p->arena. The cursor must be at the opening quote. */
static enum kl_rc read_string(struct parser *p, struct kl_slice *ret) {
    static const char from[] = "btnfr\"\\", to[] = "\b\t\n\f\r\"\\";
    struct kl_buf text = {0};
    char quote = *p->cur;
    enum kl_rc rc =
        is_at(p, "\"\"\"") || is_at(p, "'''") ? fail_at(p, p->cur, "multi-line strings are not supported") : KL_OK;
    for (p->cur++; rc == KL_OK && p->cur < p->end && *p->cur != quote; p->cur++) {
        if ((unsigned char)*p->cur < 0x20 && *p->cur != '\t') {
            break;
        }
        if (quote == '\'' || *p->cur != '\\') {
            kl_buf_putc(&text, *p->cur);
            continue;
        }
        const char *known = ++p->cur < p->end && *p->cur ? strchr(from, *p->cur) : NULL;
        if (!known) {
            rc = fail_at(p, p->cur - 1, "invalid escape sequence; write a backslash as '\\\\'");
            break;
        }
        kl_buf_putc(&text, to[known - from]);
    }
    if (rc == KL_OK && (p->cur == p->end || *p->cur != quote)) {
        rc = fail_at(p, p->cur, "unterminated string");
    }
    if (rc == KL_OK) {
        p->cur++;
        *ret = kl_arena_dup(&p->arena, kl_slice(text.data ? text.data : "", text.len));
        rc = ret->ptr ? KL_OK : kl_fail(p->err, KL_E_TOO_LARGE, "line %d: the string is too long", p->line);
    }
    kl_buf_deinit(&text);
    return rc;
}

static bool is_name_char(char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' || c == '-';
}

/* Parses a name, which may be dotted, and appends it to p->path. */
static enum kl_rc read_path(struct parser *p) {
    for (;;) {
        struct kl_slice part = kl_slice(p->cur, 0);
        if (is_at(p, "\"") || is_at(p, "'")) {
            KL_TRY(read_string(p, &part));
        } else {
            while (p->cur < p->end && is_name_char(*p->cur)) {
                p->cur++;
            }
            part.len = (size_t)(p->cur - part.ptr);
        }
        if (part.len == 0) {
            return fail_at(p, p->cur, "a name is expected here");
        }
        kl_buf_puts(&p->path, p->path.len > 0 ? "." : "");
        kl_buf_slice(&p->path, part);
        skip_blanks(p);
        if (!is_at(p, ".")) {
            return p->path.failed ? fail_at(p, p->cur, "the name is too long") : KL_OK;
        }
        p->cur++;
        skip_blanks(p);
    }
}

/* ---- values ---- */

/* Parses an array of strings into p->items. The cursor must be at the opening bracket. */
static enum kl_rc read_array(struct parser *p, struct kl_toml *ret) {
    int first_line = p->line;
    ret->items = p->items;
    p->cur++;
    for (;;) {
        while (skip_line_end(p)) {
        }
        if (is_at(p, "]")) {
            break;
        }
        if (!is_at(p, "\"") && !is_at(p, "'")) {
            return fail_at(p, p->cur, "expected a quoted string in the array that began on line %d", first_line);
        }
        if (ret->n_items == KL_TOML_MAX_ITEMS) {
            return fail_at(p, p->cur, "an array can have at most %d strings", KL_TOML_MAX_ITEMS);
        }
        KL_TRY(read_string(p, &p->items[ret->n_items++]));
        while (skip_line_end(p)) {
        }
        if (!is_at(p, ",") && !is_at(p, "]")) {
            return fail_at(p, p->cur, "',' or ']' is expected in the array that began on line %d", first_line);
        }
        p->cur += is_at(p, ",");
    }
    p->cur++;
    return KL_OK;
}

/* Parses an unquoted value: true, false or a number. */
static enum kl_rc read_word(struct parser *p, struct kl_toml *ret) {
    const char *from = p->cur;
    char digits[64];
    size_t n = 0;
    while (p->cur < p->end && (is_name_char(*p->cur) || *p->cur == '+' || *p->cur == '.' || *p->cur == ':')) {
        if (*p->cur != '_' && n < sizeof(digits)) {
            digits[n++] = *p->cur;
        }
        p->cur++;
    }
    struct kl_slice word = kl_slice(from, (size_t)(p->cur - from)), number = kl_slice(digits, n);
    double fraction;
    if (kl_slice_eq_str(word, "true") || kl_slice_eq_str(word, "false")) {
        ret->type = KL_TOML_BOOLEAN;
        ret->boolean = *from == 't';
    } else if (kl_parse_i64(number, &ret->integer)) {
        ret->type = KL_TOML_INTEGER;
    } else if (n > 0 && strchr("+-0123456789", *digits) && kl_parse_double(number, &fraction)) {
        ret->type = KL_TOML_FLOAT;
    } else if (n == 0) {
        return fail_at(p, from, "a value is expected here: a string, a number, true, false or an array of strings");
    } else {
        return fail_at(
            p, from, "invalid value \"%.*s\"; a string needs quotes", (int)KL_MIN(word.len, (size_t)80), word.ptr);
    }
    return KL_OK;
}

static enum kl_rc read_value(struct parser *p, struct kl_toml *ret) {
    if (is_at(p, "\"") || is_at(p, "'")) {
        ret->type = KL_TOML_STRING;
        return read_string(p, &ret->text);
    }
    if (is_at(p, "[")) {
        ret->type = KL_TOML_ARRAY;
        return read_array(p, ret);
    }
    return read_word(p, ret);
}

/* ---- lines ---- */

static enum kl_rc read_header(struct parser *p, struct kl_toml *ret) {
    const char *close = is_at(p, "[[") ? "]]" : "]";
    ret->type = is_at(p, "[[") ? KL_TOML_TABLES : KL_TOML_TABLE;
    p->cur += strlen(close);
    skip_blanks(p);
    kl_buf_clear(&p->path);
    KL_TRY(read_path(p));
    if (!is_at(p, close)) {
        return fail_at(p, p->cur, "'%s' is expected", close);
    }
    p->cur += strlen(close);
    p->section = p->path.len;
    return KL_OK;
}

static enum kl_rc read_pair(struct parser *p, struct kl_toml *ret) {
    p->path.len = p->section;
    KL_TRY(read_path(p));
    if (!is_at(p, "=")) {
        return fail_at(p, p->cur, "'=' is expected after the name");
    }
    p->cur++;
    skip_blanks(p);
    return read_value(p, ret);
}

/* Parses one section header or key-value pair and passes it to `visit`. Skips a blank line or a comment line. */
static enum kl_rc read_line(struct parser *p, kl_toml_visit *visit, void *ctx) {
    if (skip_line_end(p) || p->cur == p->end) {
        return KL_OK;
    }
    struct kl_toml value = {.line = p->line};
    if (is_at(p, "[")) {
        KL_TRY(read_header(p, &value));
    } else {
        KL_TRY(read_pair(p, &value));
    }
    if (!skip_line_end(p) && p->cur < p->end) {
        return fail_at(p, p->cur, "expected the end of the line");
    }
    kl_buf_putc(&p->path, '\0');
    KL_TRY(visit(ctx, p->path.data, &value));
    kl_arena_reset(&p->arena);
    return KL_OK;
}

enum kl_rc kl_toml_parse(struct kl_slice text, kl_toml_visit *visit, void *ctx, struct kl_err *err) {
    if (text.len > KL_TOML_MAX_BYTES) {
        return kl_fail(err, KL_E_TOO_LARGE, "the file is longer than %u bytes", KL_TOML_MAX_BYTES);
    }
    if (text.len == 0) {
        return KL_OK; /* the pointer may be NULL */
    }
    if (!kl_utf8_valid(text) || memchr(text.ptr, '\0', text.len)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the file is not valid UTF-8, or contains a NUL byte");
    }
    struct parser p = {.start = text.ptr, .end = text.ptr + text.len, .line = 1, .err = err};
    p.cur = p.line_start = text.ptr + (kl_slice_starts_with(text, KL_S("\xEF\xBB\xBF")) ? 3 : 0);
    kl_buf_init(&p.path, PATH_MAX_BYTES);
    kl_arena_init(&p.arena, 4 * KL_TOML_MAX_BYTES);
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && p.cur < p.end) {
        rc = read_line(&p, visit, ctx);
    }
    kl_arena_deinit(&p.arena);
    kl_buf_deinit(&p.path);
    return rc;
}

const char *kl_toml_type_name(enum kl_toml_type type) {
    static const char *const names[] = {[KL_TOML_STRING] = "a string",
        [KL_TOML_INTEGER] = "an integer",
        [KL_TOML_FLOAT] = "a float",
        [KL_TOML_BOOLEAN] = "a boolean",
        [KL_TOML_ARRAY] = "an array",
        [KL_TOML_TABLE] = "a table",
        [KL_TOML_TABLES] = "an array of tables"};
    return names[type];
}
