/* Builds a probe for a query: a statement that has the same result columns, but returns no rows and changes nothing.
 *
 *   SELECT ..                      add LIMIT 0; if there is a LIMIT already, bind its parameter to 0
 *   INSERT .. t .. RETURNING a, b  SELECT a, b FROM t LIMIT 0; UPDATE and DELETE are handled the same way
 *   WITH x AS (DELETE ..) ..       no probe, because a LIMIT would not prevent the deletion
 *   several statements             no probe */
#include "cli/types/internal.h"

#include <ctype.h>
#include <stdlib.h>

#define PARAMS_MAX 65535 /* parameter limit of the PostgreSQL protocol */

/* An iterator over the words of a statement. It skips quoted text and comments, and also parenthesized text unless
 * `inside` is set. */
struct words {
    struct kl_slice all;
    size_t at;
    int depth;
    bool inside;
};

static size_t skip_quoted(struct kl_slice s, size_t at) {
    char quote = s.ptr[at++];
    while (at < s.len && s.ptr[at] != quote) {
        at++;
    }
    return KL_MIN(at + 1, s.len);
}

static size_t skip_comment(struct kl_slice s, size_t at) {
    bool line = s.ptr[at] == '-';
    const char *end = memmem(s.ptr + at, s.len - at, line ? "\n" : "*/", line ? 1 : 2);
    if (end == NULL) {
        return s.len;
    }
    return (size_t)(end - s.ptr) + (line ? 1 : 2);
}

static bool is_word(char c) { return isalnum((unsigned char)c) || c == '_' || c == '$' || (unsigned char)c >= 0x80; }

/* Stores the next word in *ret, or returns false at the end. A top-level "(" also counts as a word. If `inside` is set,
 * every parenthesis and semicolon does. */
static bool next_word(struct words *w, struct kl_slice *ret) {
    struct kl_slice s = w->all;
    while (w->at < s.len) {
        char c = s.ptr[w->at], d = w->at + 1 < s.len ? s.ptr[w->at + 1] : '\0';
        size_t from = w->at;
        if (c == '\'' || c == '"') {
            w->at = skip_quoted(s, w->at);
        } else if ((c == '-' && d == '-') || (c == '/' && d == '*')) {
            w->at = skip_comment(s, w->at);
        } else if (is_word(c)) {
            while (w->at < s.len && is_word(s.ptr[w->at])) {
                w->at++;
            }
            if (w->depth == 0 || w->inside) {
                *ret = kl_slice(s.ptr + from, w->at - from);
                return true;
            }
        } else {
            w->at++;
            if (c == '(') {
                w->depth++;
            } else if (c == ')') {
                w->depth--;
            }
            if (w->inside ? c == '(' || c == ')' || c == ';' : c == '(' && w->depth == 1) {
                *ret = kl_slice(s.ptr + from, 1);
                return true;
            }
        }
    }
    return false;
}

static bool is_any(struct kl_slice word, const char *const *names) {
    while (*names != NULL && !kl_slice_ieq_str(word, *names)) {
        names++;
    }
    return *names != NULL;
}

/* Returns true if the SQL has several statements, or has an INSERT, UPDATE or DELETE directly after a parenthesis, as
 * in WITH x AS (DELETE ...) or WITH x AS (...) INSERT. */
static bool may_change_rows(struct kl_slice sql) {
    static const char *const writes[] = {"insert", "update", "delete", "merge", NULL};
    struct words w = {.all = sql, .inside = true};
    struct kl_slice word;
    bool after_bracket = false;
    while (next_word(&w, &word)) {
        if (word.ptr[0] == ';' || (after_bracket && is_any(word, writes))) {
            return true;
        }
        after_bracket = word.ptr[0] == '(' || word.ptr[0] == ')';
    }
    return false;
}

/* Returns n if the text starts with the parameter $n, and otherwise 0. */
static unsigned read_param(struct kl_slice s) {
    unsigned n = 0;
    for (size_t i = 1; s.ptr[0] == '$' && i < s.len && isdigit((unsigned char)s.ptr[i]) && n <= PARAMS_MAX; i++) {
        n = n * 10 + (unsigned)(s.ptr[i] - '0');
    }
    return KL_MIN(n, (unsigned)PARAMS_MAX);
}

static void probe_select(struct kl_slice sql, struct kl_types_probe *ret) {
    struct words w = {.all = sql};
    struct kl_slice word;
    bool limited = false;
    while (next_word(&w, &word)) {
        if (limited && ret->zero == 0) {
            ret->zero = read_param(word);
        }
        limited = limited || kl_slice_ieq_str(word, "limit") || kl_slice_ieq_str(word, "fetch");
    }
    kl_buf_slice(&ret->sql, sql);
    kl_buf_puts(&ret->sql, limited ? "" : "\nLIMIT 0"); /* on a new line, in case the query ends with a comment */
}

/* Builds a SELECT that has the same result columns as an INSERT, UPDATE or DELETE with RETURNING. The FROM clause is
 * the text from the table name to the next keyword or parenthesis, so it includes any alias. */
static void probe_write(struct kl_slice sql, struct kl_types_probe *ret) {
    static const char *const before[] = {"insert", "into", "update", "delete", "from", "only", NULL};
    static const char *const after[] = {
        "(", "set", "values", "select", "default", "using", "where", "returning", "on", "with", "overriding", NULL};
    struct words w = {.all = sql};
    struct kl_slice word, returning = KL_SLICE_NONE;
    size_t from = SIZE_MAX, to = SIZE_MAX;
    while (next_word(&w, &word)) {
        size_t at = (size_t)(word.ptr - sql.ptr);
        if (from == SIZE_MAX && !is_any(word, before)) {
            from = at;
        } else if (from != SIZE_MAX && to == SIZE_MAX && is_any(word, after)) {
            to = at;
        }
        if (kl_slice_ieq_str(word, "returning")) {
            returning = kl_slice_from(sql, at + word.len);
        }
    }
    if (returning.len > 0 && to != SIZE_MAX) {
        kl_buf_printf(&ret->sql, "SELECT %.*s\nFROM %.*s LIMIT 0", KL_FMT(returning), (int)(to - from), sql.ptr + from);
    }
}

void kl_types__probe(struct kl_slice sql, struct kl_types_probe *ret) {
    static const char *const reads[] = {"select", "with", "values", "table", "(", NULL};
    static const char *const writes[] = {"insert", "update", "delete", "merge", NULL};
    while (sql.len > 0 && (sql.ptr[sql.len - 1] == ';' || isspace((unsigned char)sql.ptr[sql.len - 1]))) {
        sql.len--;
    }
    struct words w = {.all = sql};
    struct kl_slice first = KL_SLICE_NONE;
    *ret = (struct kl_types_probe){0};
    next_word(&w, &first);
    if (may_change_rows(sql)) {
        ret->unknown = true;
    } else if (is_any(first, reads)) {
        probe_select(sql, ret);
    } else if (is_any(first, writes)) {
        probe_write(sql, ret);
    }
    struct kl_slice probe = kl_buf_view(&ret->sql);
    unsigned highest = 0;
    for (size_t i = 0; i < probe.len; i++) {
        highest = KL_MAX(highest, read_param(kl_slice_from(probe, i)));
    }
    ret->params = highest;
}
