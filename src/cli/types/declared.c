/* Reads a query file, whose constants are the requests that users may send. Because that opens them to every user, the
 * reader never guesses: each exported string is a query, and is an error unless its value is known exactly. */
#include "cli/types/scan.h"

#include <ctype.h>

#define FORMS                                                                                                          \
    "Write a query as export const NAME = 'SELECT ... $1' with one plain literal, and a transaction as export const "  \
    "NAME = ['...', '...'] as const. Export other strings from another file."

struct reader {
    struct kl_js_scanner s; /* for Python, only its position and its count of lines are used */
    const char *path;
    struct kl_types_queries *out;
    struct kl_err *err;
};

static enum kl_rc reject(const struct reader *r, unsigned line, const char *problem, const char *hint) {
    kl_fail(r->err, KL_E_INVALID_INPUT, "%s:%u: %s", r->path, line, problem);
    kl_err_hint(r->err, "%s", hint);
    return KL_E_INVALID_INPUT;
}

static struct kl_types_query *declare(struct reader *r, struct kl_slice name, struct kl_slice sql, unsigned line) {
    struct kl_types_query *q = kl_types__add(r->out, sql, r->path, line);
    q->constant = kl_xprintf("%.*s", KL_FMT(name));
    q->origin = KL_TYPES_LISTED;
    return q;
}

/* ---- TypeScript and JavaScript ---- */

static bool take(struct kl_js_scanner *s, const char *text) {
    return kl_js_is(kl_js_peek(*s), text) && kl_js_next(s).kind != KL_JS_END;
}

/* Returns true if a declaration ends after the current token. A word on a later line implies a semicolon. */
static bool is_complete(struct kl_js_scanner s) {
    const unsigned last_line = s.n_newlines + 1;
    const struct kl_js_token t = kl_js_next(&s);
    bool is_operator = kl_js_is(t, "in") || kl_js_is(t, "instanceof");
    return t.kind == KL_JS_END || kl_js_is(t, ";") || (t.kind == KL_JS_WORD && t.line > last_line && !is_operator);
}

/* Consumes `NAME = literal` or `NAME = [literal, ...] as const`, and declares it. Does nothing for another form. */
static void read_constant(struct reader *r) {
    struct kl_js_scanner s = r->s;
    const struct kl_js_token name = kl_js_next(&s);
    if (name.kind != KL_JS_WORD || !take(&s, "=")) {
        return;
    }
    const bool is_array = take(&s, "[");
    json_auto_t *texts = json_array(), *lines = json_array();
    kl_auto_buf all = {0};
    do {
        kl_auto_buf sql = {0};
        if (kl_js_next(&s).kind != KL_JS_TEXT || kl_js_value(s.now.text, false, &sql) != NULL || sql.len == 0) {
            return;
        }
        json_array_append_new(texts, json_stringn_nocheck(sql.data, sql.len));
        json_array_append_new(lines, json_integer(s.now.line));
        kl_buf_printf(&all, "%s%.*s", all.len > 0 ? "; " : "", KL_FMT(kl_buf_view(&sql)));
    } while (is_array && take(&s, ",") && !kl_js_is(kl_js_peek(s), "]"));
    if (is_array && !take(&s, "]")) {
        return;
    }
    const bool has_as = take(&s, "as"), needs_as = is_array && kl_types__has_extension(r->path, ".ts");
    if ((has_as && !take(&s, "const")) || (needs_as && !has_as) || !is_complete(s)) {
        return;
    }

    r->s = s;
    declare(r, name.text, kl_buf_view(&all), name.line)->statements = is_array ? json_incref(texts) : NULL;
    for (size_t i = 0; is_array && i < json_array_size(texts); i++) {
        const struct kl_slice sql = kl_slice_str(json_string_value(json_array_get(texts, i)));
        declare(r, name.text, sql, (unsigned)json_integer_value(json_array_get(lines, i)))->origin = KL_TYPES_MEMBER;
    }
}

/* Rejects the current token of an exported value that read_constant has not accepted, if it may be part of a query. */
static enum kl_rc check_value(const struct reader *r) {
    const struct kl_js_token t = r->s.now;
    for (size_t i = 0; t.kind == KL_JS_WORD && kl_js_is(r->s.previous, "[") && i < r->out->n; i++) {
        if (kl_js_is(t, r->out->all[i].constant) && strcmp(r->out->all[i].path, r->path) == 0) {
            return reject(r, t.line, "the statements of a transaction must be literals", FORMS);
        }
    }
    if (t.kind != KL_JS_TEXT) {
        return KL_OK;
    }
    kl_auto_buf text = {0};
    const char *problem = kl_js_value(t.text, false, &text);
    if (problem == NULL && (kl_js_is(r->s.previous, "+") || kl_js_is(kl_js_peek(r->s), "+"))) {
        problem = "the string is concatenated";
    }
    return reject(r, t.line, problem != NULL ? problem : "the string is not in a supported declaration", FORMS);
}

/* Reads the top-level exports. Of the other code, only the brackets and the ends of literals must be certain. */
static enum kl_rc read_script(struct reader *r) {
    struct kl_js_scanner *s = &r->s;
    int depth = 0;
    bool in_value = false; /* in an exported value, and before any function in it */
    while (kl_js_next(s).kind != KL_JS_END && s->ambiguity == NULL && depth >= 0) {
        depth += kl_js_is_sign(s->now, "([{") - kl_js_is_sign(s->now, ")]}");
        bool is_function = kl_js_is(s->now, "function") || (kl_js_is(s->now, ">") && kl_js_is(s->previous, "="));
        if (depth == 0 && kl_js_is(s->now, "export") && !kl_js_is(s->previous, ".")) {
            if (kl_js_is_sign(kl_js_peek(*s), "{*")) {
                return reject(
                    r, s->now.line, "a query file cannot have a list of exports, or export another file", FORMS);
            }
            in_value = take(s, "const") || take(s, "let") || take(s, "var") || take(s, "default");
            if (kl_js_is(s->now, "const")) {
                read_constant(r);
            }
        } else if (is_function || kl_js_is(s->now, ";") || kl_js_is(s->now, "const")) {
            in_value = false;
        } else if (in_value) {
            KL_TRY(check_value(r));
        }
    }
    if (s->ambiguity != NULL || depth != 0) {
        const char *hint = "Correct the syntax, or move the code that is not a query to another file.";
        return reject(r, s->now.line, s->ambiguity != NULL ? s->ambiguity : "unbalanced brackets", hint);
    }
    return KL_OK;
}

/* ---- Python ---- */

/* Skips white space and comments. Then consumes one character if it is among `signs`, and returns true if so. */
static bool take_python(struct kl_js_scanner *s, const char *signs) {
    for (bool in_comment = false; s->at < s->end; s->at++) {
        in_comment = *s->at == '#' || (in_comment && *s->at != '\n');
        s->n_newlines += *s->at == '\n';
        if (!in_comment && !isspace((unsigned char)*s->at)) {
            break;
        }
    }
    const bool is_sign = s->at < s->end && strchr(signs, *s->at) != NULL;
    s->at += is_sign ? 1 : 0;
    return is_sign;
}

/* Consumes a string without a prefix, and appends its value. Returns false unless that is known exactly. */
static bool take_python_string(struct kl_js_scanner *s, struct kl_buf *out) {
    static const char letters[] = "nrt\\'\"", values[] = "\n\r\t\\'\"";
    if (!take_python(s, "'\"")) {
        return false;
    }
    const char quotes[] = {s->at[-1], s->at[-1], s->at[-1]};
    const size_t n = s->end - s->at >= 2 && memcmp(s->at, quotes, 2) == 0 ? 3 : 1;
    for (s->at += n - 1; (size_t)(s->end - s->at) >= n && (n == 3 || *s->at != '\n'); s->at++) {
        const char *letter = *s->at == '\\' && s->at + 1 < s->end ? strchr(letters, s->at[1]) : NULL;
        if (memcmp(s->at, quotes, n) == 0) {
            s->at += n;
            return true;
        }
        if (*s->at == '\\' && letter == NULL) {
            return false;
        }
        s->n_newlines += *s->at == '\n';
        if (letter != NULL) {
            kl_buf_putc(out, values[letter - letters]);
            s->at++;
        } else if (*s->at != '\r') {
            kl_buf_putc(out, *s->at);
        }
    }
    return false;
}

/* Reads an optional docstring, and then assignments of one string each. */
static enum kl_rc read_python(struct reader *r) {
    struct kl_js_scanner *s = &r->s, after_docstring = *s;
    kl_auto_buf docstring = {0};
    if (take_python_string(&after_docstring, &docstring)) {
        *s = after_docstring;
    }
    for (take_python(s, ""); s->at < s->end; take_python(s, "")) {
        struct kl_slice name = kl_slice(s->at, 0);
        for (; s->at < s->end && (isalnum((unsigned char)*s->at) || *s->at == '_'); s->at++) {
            name.len++;
        }
        const unsigned line = s->n_newlines + 1;
        const bool is_assignment = name.len > 0 && take_python(s, "="), has_parentheses = take_python(s, "(");
        kl_auto_buf sql = {0};
        if (!is_assignment || !take_python_string(s, &sql) || (has_parentheses && !take_python(s, ")")) ||
            sql.len == 0) {
            return reject(r, line, "a query file in Python can contain only constants with SQL",
                "Write NAME = \"SELECT ... $1\" with one string, which has no prefix, and no escape sequences other "
                "than \\\\, \\n, \\r, \\t and quotes. Move any other code to another file.");
        }
        declare(r, name, kl_buf_view(&sql), line);
    }
    return KL_OK;
}

/* Rejects a file that has the marks of a framework's server code, even in a comment. */
static enum kl_rc check_marks(const struct reader *r, struct kl_slice source) {
    unsigned line = 1;
    for (size_t i = 0; i < source.len; i++) {
        const struct kl_slice rest = kl_slice_from(source, i);
        const bool is_mark =
            kl_slice_starts_with(rest, KL_S("use server")) || kl_slice_starts_with(rest, KL_S("server-only"));
        if (is_mark && (i == 0 || !isalpha((unsigned char)source.ptr[i - 1]))) {
            return reject(r, line, "a query file cannot contain \"use server\" or \"server-only\"",
                "Every user can run the queries of this file. Move the server's code to another file.");
        }
        line += source.ptr[i] == '\n';
    }
    return KL_OK;
}

enum kl_rc kl_types__declared(
    struct kl_slice source, const char *path, struct kl_types_queries *out, struct kl_err *err) {
    struct reader r = {{.at = source.ptr, .end = source.ptr + source.len}, path, out, err};
    const bool is_python = kl_types__has_extension(path, ".py");
    if (!is_python && !kl_types__has_extension(path, ".ts") && !kl_types__has_extension(path, ".js")) {
        return reject(&r, 1, "a query file must end in .ts, .js or .py", "Move the queries to a file of their own.");
    }
    if (!kl_utf8_valid(source) || memchr(source.ptr, '\0', source.len) != NULL) {
        return reject(&r, 1, "the file is not valid UTF-8", "Save it in that encoding.");
    }
    KL_TRY(check_marks(&r, source));
    r.s.at += kl_slice_starts_with(source, KL_S("\xef\xbb\xbf")) ? 3 : 0; /* a byte order mark */
    return is_python ? read_python(&r) : read_script(&r);
}
