/* Removes the values from a statement so that it can be logged. Redaction uses the same lexer as the rest of the
 * server, so a literal cannot slip through because its quotes were interpreted differently. The output ends at the
 * first text that the lexer cannot read.
 *
 * A stray apostrophe, as in 'it's', makes the lexer treat strings as code and code as strings. Such a statement is
 * truncated before its first quote. */
#include "base/err_custom.h"
#include "sql/lex/lex.h"
#include "sql/lex/redact_error.h"

/* maximum number of bytes examined; a longer statement is truncated before its first quote */
#define READ_BYTES ((size_t)64 << 10)

static bool is_value(const struct kl_tok *t) {
    return t->kind == KL_TOK_STRING || t->kind == KL_TOK_BYTES || t->kind == KL_TOK_OTHER || t->kind == KL_TOK_INT ||
           t->kind == KL_TOK_NUMBER;
}

static bool is_word(const struct kl_tok *t, const char *word) {
    struct kl_slice w = kl_slice_str(word);
    return t->kind == KL_TOK_WORD && t->text.len == w.len && strncasecmp(t->text.ptr, w.ptr, w.len) == 0;
}

static bool is_secret_keyword(const struct kl_tok *t) { return is_word(t, "password") || is_word(t, "credentials"); }

/* Returns true for CREATE CONNECTOR and ALTER CONNECTOR, in which any option except `private` may be a secret. */
static bool begins_connector(const struct kl_tok *before, const struct kl_tok *t) {
    return is_word(t, "connector") && (is_word(before, "create") || is_word(before, "alter"));
}

/* Returns true for CREATE or ALTER of a user or a role, in which a misspelled keyword may precede a password. */
static bool begins_account(const struct kl_tok *before, const struct kl_tok *t) {
    return (is_word(t, "user") || is_word(t, "role")) && (is_word(before, "create") || is_word(before, "alter"));
}

bool kl_sql_has_password_hash(struct kl_slice text) {
    for (size_t i = 0; i + strlen("$2b$NN$") <= text.len; i++) {
        const char *c = text.ptr + i;
        if (c[0] == '$' && c[1] == '2' && c[2] >= 'a' && c[2] <= 'z' && c[3] == '$' && c[6] == '$') {
            return true;
        }
    }
    return false;
}

static bool is_one_of(const struct kl_tok *t, const char *const *words, size_t n) {
    while (n > 0 && !is_word(t, words[n - 1])) {
        n--;
    }
    return n > 0;
}

/* Returns true if white space or a comment separates two consecutive tokens. */
static bool are_separated(const struct kl_tok *a, const struct kl_tok *b) {
    return a->text.ptr + a->text.len != b->text.ptr;
}

/* Returns true if t is part of a secret value. `before` is the previous token, which is either part of the secret or
 * the keyword that introduces it. */
static bool continues_secret(const struct kl_tok *before, const struct kl_tok *t) {
    if (is_secret_keyword(before)) {
        /* if punctuation other than ( or [ follows, a keyword such as PASSWORD is just a column name */
        return t->punct == '\0' || t->punct == '(' || t->punct == '[';
    }
    return before->kind == KL_TOK_OP || !are_separated(before, t);
}

/* Returns true if t is the comma or parenthesis after a connector's option. An unquoted secret may contain these
 * characters, so t must follow a string or precede white space or the end of the statement. */
static bool ends_option(const struct kl_lexer *s, const struct kl_tok *before, const struct kl_tok *t) {
    bool is_last = s->cur == s->end || (uint8_t)*s->cur <= ' ' || (*s->cur == ';' && s->cur + 1 == s->end);
    return (t->punct == ',' || t->punct == ')') && (before->kind == KL_TOK_STRING || is_last);
}

/* Returns true if values rather than names follow `word`. Only certain keywords change this state; any other token
 * keeps the current state, `in_values`. */
static bool begins_values(const struct kl_tok *word, bool in_values) {
    static const char *const yes[] = {"values", "in", "like", "ilike"};
    static const char *const no[] = {"and", "from", "group", "on", "or", "order", "returning", "select", "where"};
    return is_one_of(word, yes, KL_LEN(yes)) || (in_values && !is_one_of(word, no, KL_LEN(no)));
}

/* Returns true if a double-quoted identifier is probably a MySQL-style string. That is the case if it appears among
 * values or after an operator, and is not part of "table"."column". */
static bool is_misquoted(const struct kl_lexer *s, const struct kl_tok *before, const struct kl_tok *t, bool values) {
    bool compared = before->kind == KL_TOK_OP && !kl_slice_eq(before->text, KL_S("::"));
    return t->kind == KL_TOK_IDENT && t->text.ptr[0] == '"' && (values || compared) && before->punct != '.' &&
           (s->cur == s->end || *s->cur != '.');
}

static bool is_quoted(const struct kl_tok *t) {
    return t->kind == KL_TOK_STRING || t->kind == KL_TOK_BYTES || t->kind == KL_TOK_OTHER || t->kind == KL_TOK_IDENT;
}

/* Returns true if the word starts with a typographic quote (U+2018 to U+201E). Word processors substitute these for
 * ASCII quotes, and the lexer treats them as letters. */
static bool begins_with_curly_quote(struct kl_slice word) {
    return word.len > 2 && memcmp(word.ptr, "\xe2\x80", 2) == 0 && (uint8_t)word.ptr[2] >= 0x98 &&
           (uint8_t)word.ptr[2] <= 0x9e;
}

/* Returns true if every quote is closed and no quoted token is directly followed by a word or literal, as in 'it's'.
 * Returns false for a statement longer than READ_BYTES. */
static bool has_balanced_quotes(struct kl_slice stmt) {
    struct kl_lexer s;
    struct kl_tok t, before = {0};
    if (stmt.len > READ_BYTES) {
        return false;
    }
    kl_sql__scan_init(&s, stmt);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&s, &t)) {
        bool follows = t.kind == KL_TOK_WORD || t.kind == KL_TOK_INT || t.kind == KL_TOK_NUMBER || is_quoted(&t);
        if (follows && is_quoted(&before) && !are_separated(&before, &t)) {
            return false;
        }
        before = t;
    }
    return t.kind == KL_TOK_END;
}

void kl_sql_redact(struct kl_slice stmt, size_t max, struct kl_buf *out) {
    struct kl_lexer s;
    struct kl_tok t, before = {0};
    size_t start = out->len;
    bool balanced = has_balanced_quotes(stmt);
    stmt.len = KL_MIN(stmt.len, READ_BYTES);
    /* True while the tokens belong to a secret, such as x in PASSWORD x or PASSWORD = x; any kind of token is then
     * redacted. */
    bool secret = false;
    bool values = false, connector = false;
    bool is_hash_next = false; /* the previous tokens are PASSWORD HASH */
    kl_sql__scan_init(&s, stmt);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END; kl_sql__scan(&s, &t)) {
        bool first = before.text.ptr == NULL, value = is_value(&t) || kl_sql_has_password_hash(t.text);
        bool readable = t.kind != KL_TOK_BAD && !begins_with_curly_quote(t.text) && (balanced || !is_quoted(&t));
        if (!readable || out->len - start + t.text.len + 1 > max) {
            kl_buf_puts(out, "...");
            return;
        }
        if (!first && are_separated(&before, &t)) {
            kl_buf_putc(out, ' ');
        }
        secret = secret && continues_secret(&before, &t) && !(connector && ends_option(&s, &before, &t));
        secret = secret || is_hash_next;
        is_hash_next = is_word(&before, "password") && is_word(&t, "hash");
        values = begins_values(&t, values);
        if (value || (secret && t.kind != KL_TOK_OP) || is_misquoted(&s, &before, &t, values)) {
            kl_buf_putc(out, '?');
        } else {
            kl_buf_slice(out, t.text);
        }
        connector = connector || begins_connector(&before, &t);
        secret = secret || is_secret_keyword(&t) || (connector && t.kind == KL_TOK_OP && !is_word(&before, "private"));
        before = t;
    }
}

/* Text that cannot be tokenized is assumed to contain a secret, because a stray quote swaps strings and code. So is a
 * statement that defines an account or a connector, or has a bcrypt hash. */
bool kl_sql_has_secret(struct kl_slice stmt) {
    struct kl_lexer s;
    struct kl_tok t = {0};
    kl_sql__scan_init(&s, stmt);
    do {
        const struct kl_tok before = t;
        kl_sql__scan(&s, &t);
        if (begins_connector(&before, &t) || begins_account(&before, &t)) {
            return true;
        }
    } while (t.kind != KL_TOK_END && t.kind != KL_TOK_BAD && !is_secret_keyword(&t));
    return t.kind != KL_TOK_END || kl_sql_has_password_hash(stmt);
}

/* ---- error messages ---- */

/* Returns true if this word introduces an object name in error messages, as in column "id", Namespace 'chat' or require
 * 'dba'. */
static bool is_named_kind(struct kl_slice word) {
    static const char *const kinds[] = {"column", "constraint", "function", "group", "index", "namespace", "relation",
        "require", "role", "schedule", "schema", "storage", "table", "topic", "type", "view"};
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        if (kl_slice_ieq_str(word, kinds[i])) {
            return true;
        }
    }
    return false;
}

static struct kl_slice last_word(struct kl_slice text) {
    size_t end = text.len > 0 && text.ptr[text.len - 1] == ' ' ? text.len - 1 : text.len, start = end;
    while (start > 0 && text.ptr[start - 1] != ' ') {
        start--;
    }
    return kl_slice(text.ptr + start, end - start);
}

static bool contains(struct kl_slice text, struct kl_slice part) {
    return part.len > 0 && part.len <= text.len && memmem(text.ptr, text.len, part.ptr, part.len) != NULL;
}

void kl_sql_redact_message(
    struct kl_slice message, struct kl_slice stmt, struct kl_slice redacted_stmt, struct kl_buf *out) {
    size_t from = 0; /* offset of the first byte of the message that has not been written yet */
    for (size_t i = 0; i < message.len; i++) {
        /* matches the value in "Key (id)=(7) already exists" */
        bool is_key = i > 0 && message.ptr[i - 1] == '=' && message.ptr[i] == '(';
        char quote = is_key ? ')' : message.ptr[i];
        bool is_inside = i > 0 && message.ptr[i - 1] != ' ' && message.ptr[i - 1] != '(';
        if (!is_key && ((quote != '\'' && quote != '"') || is_inside)) {
            continue;
        }
        const char *text = message.ptr + i + 1, *last = memrchr(text, quote, message.len - i - 1);
        const char *end = memchr(text, quote, message.len - i - 1);
        struct kl_slice name = end != NULL ? kl_slice(text, (size_t)(end - text)) : KL_SLICE_NONE;
        /* the name with its quotes, to detect a misquoted string as in: column "some text" does not exist */
        struct kl_slice quoted = kl_slice(text - 1, name.len + 2);
        bool known = contains(redacted_stmt, name) ||
                     (is_named_kind(last_word(kl_slice(message.ptr, i))) && !begins_with_curly_quote(name) &&
                         !(quote == '"' && contains(stmt, quoted)));
        if (end != NULL && known && !is_key) {
            i = (size_t)(end - message.ptr);
            continue;
        }
        /* The value may itself contain quotes, so redact everything up to the last one. */
        kl_buf_append(out, message.ptr + from, i + 1 - from);
        kl_buf_puts(out, "...");
        from = last != NULL ? (size_t)(last - message.ptr) : message.len;
        i = from;
    }
    kl_buf_append(out, message.ptr + from, message.len - from);
}

/* Appends the name of a condition in lowercase words. */
static void put_condition(enum kl_sqlstate state, struct kl_buf *out) {
    static const char *const names[] = {
        "ERROR",
#define KL_SQLSTATE(name, code) #name,
#include "../../../api/sqlstates.def"
#undef KL_SQLSTATE
    };
    for (const char *c = names[state]; *c != '\0'; c++) {
        kl_buf_putc(out, *c == '_' ? ' ' : (char)(*c | 0x20));
    }
}

static _Atomic bool keeps_raised_messages;

void kl_sql_keep_raised_messages(bool keeps) { keeps_raised_messages = keeps; }

void kl_sql_redact_error(struct kl_err *err) {
    if (err->rc == KL_OK || kl_rc_http_status(err->rc) >= 500 || (keeps_raised_messages && kl_err_is_raised(err))) {
        return;
    }
    const struct kl_err cause = *err;
    const char *sqlstate = kl_err_sqlstate(&cause, cause.rc);
    bool has_unquoted_values = kl_err_is_raised(&cause) || strncmp(sqlstate, "22", 2) == 0;

    kl_auto_buf text = {0};
    if (has_unquoted_values) {
        put_condition(kl_sqlstate_parse(kl_slice_str(sqlstate)), &text);
        kl_buf_printf(&text, " (SQLSTATE %s; the message is omitted because it may contain values)", sqlstate);
    } else {
        kl_sql_redact_message(kl_err_primary_message(&cause), KL_SLICE_NONE, KL_SLICE_NONE, &text);
    }
    kl_fail_state(err, cause.rc, cause.state, "%.*s", KL_FMT(kl_buf_view(&text)));
    kl_err_hint(err, "%s", has_unquoted_values ? "" : cause.hint);
}
