/* Splits SQL text into statements with the server's lexer, so that both agree on where strings and comments end. A
 * semicolon inside parentheses does not end a statement. Parsing is left to the server. This file performs no I/O.
 *
 * Each call scans from the start of a statement. If an interactive caller gets KL_SPLIT_OPEN, it calls again with more
 * text. */
#include "cli/internal.h"
#include "sql/lex/lex.h"

#include <ctype.h>

/* A cursor over SQL text. `open` identifies the quote, comment or other construct that is unterminated at the end of
 * the text, or is 0. */
struct scan {
    const char *p, *end;
    char open;
};

static bool is_word(char c) { return isalnum((unsigned char)c) || c == '_' || c == '$' || (c & 0x80); }

static void skip_line(struct scan *s) {
    while (s->p < s->end && *s->p != '\n') {
        s->p++;
    }
}

/* Returns the next token without consuming it. */
static struct kl_tok peek(const struct scan *s) {
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice(s->p, (size_t)(s->end - s->p)));
    kl_sql__scan(&lexer, &token);
    return token;
}

/* Skips whitespace and comments. Sets s->open if a comment is unterminated. */
static void skip_blank(struct scan *s) {
    struct kl_tok token = peek(s);
    s->p = token.text.ptr;
    if (token.flags & KL_TOK_OPEN_COMMENT) {
        s->p = s->end;
        s->open = '*';
    }
}

/* Skips one token, or a run of whitespace and comments. Sets s->open if it is unterminated. */
static void skip_token(struct scan *s) {
    struct kl_tok token = peek(s);
    if (token.text.ptr > s->p) {
        s->p = token.text.ptr;
        return;
    }

    s->p += token.text.len;
    if (token.flags & KL_TOK_OPEN_COMMENT) {
        s->open = '*';
    } else if (token.flags & KL_TOK_OPEN_QUOTE) {
        const char *quote = token.text.ptr;
        while (isalpha((unsigned char)*quote) || *quote == '&') { /* a prefix such as E or U& */
            quote++;
        }
        s->open = *quote;
    }
}

struct kl_slice kl_cli__next_token(struct kl_slice all, size_t *pos) {
    struct scan s = {all.ptr + *pos, all.ptr + all.len, 0};
    skip_blank(&s);
    const char *start = s.p;
    if (s.p < s.end) {
        skip_token(&s);
    }
    *pos = (size_t)(s.p - all.ptr);
    return kl_slice(start, (size_t)(s.p - start));
}

/* Skips from the first token of a statement to just after its ';'. Sets s->open if the text ends first. */
static void skip_statement(struct scan *s) {
    int depth = 0;
    struct kl_slice previous = KL_SLICE_NONE;
    bool is_function = false, in_body = false; /* a BEGIN ATOMIC body ends at the first END after a semicolon */
    while (s->p < s->end && s->open == 0) {
        char c = *s->p;
        if (c == ';' && depth == 0 && !in_body) {
            s->p++;
            return;
        }
        if (c == '(') {
            depth++;
        } else if (c == ')' && depth > 0) {
            depth--;
        }
        const char *start = s->p;
        skip_token(s);
        struct kl_slice token = kl_slice(start, (size_t)(s->p - start));
        if (is_word(c) || c == ';') {
            is_function |= (kl_slice_ieq_str(token, "function") || kl_slice_ieq_str(token, "procedure")) &&
                           (kl_slice_ieq_str(previous, "create") || kl_slice_ieq_str(previous, "replace"));
            in_body |= is_function && kl_slice_ieq_str(previous, "begin") && kl_slice_ieq_str(token, "atomic");
            in_body &= !(kl_slice_eq_str(previous, ";") && kl_slice_ieq_str(token, "end"));
            previous = token;
        }
    }
    if (s->open == 0) {
        s->open = depth > 0 ? '(' : ';';
    }
}

static struct kl_slice next_word(struct scan *s) {
    skip_blank(s);
    const char *start = s->p;
    while (s->p < s->end && is_word(*s->p)) {
        s->p++;
    }
    return kl_slice(start, (size_t)(s->p - start));
}

bool kl_cli__starts_backup_job(struct kl_slice text) {
    struct scan s = {text.ptr, text.ptr + text.len, 0};
    struct kl_slice first = next_word(&s);
    return kl_slice_ieq_str(first, "backup") || kl_slice_ieq_str(first, "restore") || kl_slice_ieq_str(first, "verify");
}

bool kl_cli__begins_transaction(struct kl_slice text) {
    struct scan s = {text.ptr, text.ptr + text.len, 0};
    struct kl_slice first = next_word(&s);
    return kl_slice_ieq_str(first, "begin") ||
           (kl_slice_ieq_str(first, "start") && kl_slice_ieq_str(next_word(&s), "transaction"));
}

bool kl_cli__ends_transaction(struct kl_slice text) {
    struct scan s = {text.ptr, text.ptr + text.len, 0};
    struct kl_slice first = next_word(&s);
    if (kl_slice_ieq_str(first, "rollback")) {
        return !kl_slice_ieq_str(next_word(&s), "to");
    }
    return kl_slice_ieq_str(first, "commit") || kl_slice_ieq_str(first, "end") || kl_slice_ieq_str(first, "abort");
}

/* Skips from just after BEGIN to the end of the transaction. Leaves the cursor unchanged if the text ends or a
 * backslash command appears first. */
static void skip_transaction(struct scan *s) {
    struct scan t = *s;
    for (;;) {
        skip_blank(&t);
        const char *start = t.p;
        if (t.open != 0 || t.p == t.end || *t.p == '\\') {
            return;
        }
        skip_statement(&t);
        if (t.open == 0 && kl_cli__ends_transaction(kl_slice(start, (size_t)(t.p - start)))) {
            *s = t;
            return;
        }
    }
}

size_t kl_cli__statement_at(struct kl_slice all, size_t from, size_t number) {
    struct scan s = {all.ptr + from, all.ptr + all.len, 0};
    for (;;) {
        do {
            skip_blank(&s);
        } while (s.open == 0 && s.p < s.end && *s.p == ';' && s.p++);
        if (s.open != 0 || s.p == s.end) {
            return SIZE_MAX;
        }
        if (--number == 0) {
            return (size_t)(s.p - all.ptr);
        }
        skip_statement(&s);
    }
}

void kl_cli__split_next(struct kl_slice all, size_t *pos, struct kl_split_part *ret) {
    struct scan s = {all.ptr + *pos, all.ptr + all.len, 0};
    do {
        skip_blank(&s);
    } while (s.open == 0 && s.p < s.end && *s.p == ';' && s.p++);
    const char *start = s.p;
    *ret = (struct kl_split_part){.kind = KL_SPLIT_NONE, .offset = (size_t)(start - all.ptr)};
    if (s.open != 0) { /* unterminated comment */
        *ret = (struct kl_split_part){KL_SPLIT_OPEN, kl_slice_from(all, *pos), *pos, s.open};
        *pos = all.len;
        return;
    }
    if (s.p == s.end) {
        *pos = all.len;
        return;
    }
    if (*s.p == '\\') {
        skip_line(&s);
        ret->kind = KL_SPLIT_COMMAND;
    } else {
        skip_statement(&s);
        if (s.open == 0 && kl_cli__begins_transaction(kl_slice(start, (size_t)(s.p - start)))) {
            skip_transaction(&s);
        }
        ret->kind = s.open ? KL_SPLIT_OPEN : KL_SPLIT_STATEMENT;
        ret->open = s.open;
    }
    ret->text = kl_slice(start, (size_t)(s.p - start));
    *pos = (size_t)(s.p - all.ptr);
}

/* ---- OPTIONS (name = value, …) at the end of a live query ---- */

/* Parses one "name = value" option and adds it to `options`. The value must be a nonnegative integer. */
static enum kl_rc parse_option(struct scan *s, json_t *options, struct kl_err *err) {
    struct kl_slice name = next_word(s);
    static const char *const known[] = {"last_rows", "batch_size", "from"};
    const char *key = NULL;
    for (size_t i = 0; i < KL_LEN(known); i++) {
        key = kl_slice_ieq_str(name, known[i]) ? known[i] : key;
    }
    if (key == NULL) {
        kl_fail(err, KL_E_INVALID_SQL, "unknown option \"%.*s\"", KL_FMT(name));
        kl_err_hint(err, "Valid options are last_rows, batch_size and from.");
        return KL_E_INVALID_SQL;
    }
    skip_blank(s);
    if (s->p < s->end && *s->p == '=') {
        s->p++;
    }
    skip_blank(s);
    bool quoted = s->p < s->end && *s->p == '\'';
    s->p += quoted;
    struct kl_slice value = next_word(s);
    if (quoted && s->p < s->end && *s->p == '\'') {
        s->p++;
    }
    int64_t number = 0;
    if (!kl_parse_i64(value, &number) || number < 0) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "option %s requires a nonnegative integer, not \"%.*s\"", key, KL_FMT(value));
    }
    /* the `from` option is a _seq; send it as a string, because a JSON number this large may be rounded */
    bool seq = strcmp(key, "from") == 0;
    json_object_set_new(options, key, seq ? json_sprintf("%lld", (long long)number) : json_integer(number));
    return KL_OK;
}

/* Parses the parenthesized option list at the cursor, which must be the end of the text. */
static enum kl_rc parse_options(struct scan *s, json_t *options, struct kl_err *err) {
    s->p++; /* skip the '(' */
    for (;;) {
        skip_blank(s);
        if (s->p < s->end && *s->p == ')' && json_object_size(options) == 0) {
            break;
        }
        KL_TRY(parse_option(s, options, err));
        skip_blank(s);
        if (s->p < s->end && *s->p == ',') {
            s->p++;
            continue;
        }
        break;
    }
    if (s->p == s->end || *s->p++ != ')') {
        return kl_fail(err, KL_E_INVALID_SQL, "missing \")\" at the end of the OPTIONS clause");
    }
    skip_blank(s);
    return s->p == s->end ? KL_OK : kl_fail(err, KL_E_INVALID_SQL, "unexpected text after the OPTIONS clause");
}

enum kl_rc kl_cli__split_options(
    struct kl_slice text, struct kl_slice *ret_sql, json_t **ret_options, struct kl_err *err) {
    text = kl_slice_trim(text);
    while (text.len > 0 && text.ptr[text.len - 1] == ';') {
        text = kl_slice_trim(kl_slice(text.ptr, text.len - 1));
    }
    struct scan s = {text.ptr, text.ptr + text.len, 0};
    json_t *options = json_object();
    size_t cut = text.len;
    enum kl_rc rc = KL_OK;
    int depth = 0;
    while (rc == KL_OK && s.p < s.end && s.open == 0) {
        const char *start = s.p;
        if (*start == '(') {
            depth++;
        } else if (*start == ')') {
            depth--;
        }
        bool word = is_word(*start);
        skip_token(&s);
        if (!word || depth != 0 || !kl_slice_ieq_str(kl_slice(start, (size_t)(s.p - start)), "options")) {
            continue;
        }
        skip_blank(&s);
        if (s.p < s.end && *s.p == '(') {
            cut = (size_t)(start - text.ptr);
            rc = parse_options(&s, options, err);
        }
    }
    if (rc != KL_OK) {
        json_decref(options);
        return rc;
    }
    *ret_sql = kl_slice_trim(kl_slice(text.ptr, cut));
    *ret_options = options;
    return KL_OK;
}
