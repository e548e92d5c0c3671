/* Splits the text of a request into statements. See kl_sql_split in lex.h.
 *
 * A statement extends from its first token to its last. Comments and white space around it are dropped, and those
 * inside it are kept. A semicolon inside the parentheses of EXECUTE AS USER does not end the statement, so that the
 * parser for that statement can report a specific error. Neither does one in the BEGIN ATOMIC body of a function.
 * EXECUTE AS USER name STRICT extends to the end of the text, so the wrapped SQL cannot start another statement.
 *
 * Every request is split, so the lexer reads only a statement's first token and its quoted text and comments. The bytes
 * between them are skipped, except in EXECUTE and in the definition of a function. */
#include "sql/lex/lex.h"

#define MAX_BYTES 1048576
#define STRICT_POSITION 5 /* in the tokens of EXECUTE AS USER name STRICT */

struct splitter {
    struct kl_lexer scan;
    struct kl_slice sql;
    struct kl_arena *arena;
    struct kl_stmt_text *list;
    size_t n, cap;
};

/* Appends the statement between `from` and `to` to the list. Fails if the request has too many statements or the arena
 * is full. */
static enum kl_rc push(struct splitter *s, const char *from, const char *to, struct kl_err *err) {
    if (s->n == KL_SQL_MAX_STATEMENTS) {
        return kl_fail(err, KL_E_BATCH_PARSE, "too many statements in one request (at most %d)", KL_SQL_MAX_STATEMENTS);
    }
    if (s->n == s->cap) {
        size_t cap = s->cap ? s->cap * 4 : 4;
        struct kl_stmt_text *list = KL_ARENA_ARRAY(s->arena, struct kl_stmt_text, cap);
        if (!list) {
            return kl_fail(err, KL_E_TOO_LARGE, "request is too large");
        }
        if (s->n > 0) {
            memcpy(list, s->list, s->n * sizeof(*list));
        }
        s->list = list;
        s->cap = cap;
    }
    s->list[s->n++] =
        (struct kl_stmt_text){.text = kl_slice(from, (size_t)(to - from)), .offset = (size_t)(from - s->sql.ptr)};
    return KL_OK;
}

/* Continues after CREATE. If the statement is a function with a BEGIN ATOMIC body, advances the lexer to just before
 * the body's END, which is the first one that follows a semicolon. */
static void skip_atomic_body(struct kl_lexer *scan) {
    struct kl_lexer ahead = *scan;
    struct kl_tok t;
    do {
        kl_sql__scan(&ahead, &t);
    } while (kl_slice_ieq_str(t.text, "or") || kl_slice_ieq_str(t.text, "replace"));
    if (!kl_slice_ieq_str(t.text, "function") && !kl_slice_ieq_str(t.text, "procedure")) {
        return;
    }
    for (bool in_body = false; in_body || t.punct != ';';) {
        const struct kl_tok previous = t;
        const struct kl_lexer before = ahead;
        kl_sql__scan(&ahead, &t);
        if (t.kind == KL_TOK_END || t.kind == KL_TOK_BAD) {
            return;
        }
        if (previous.punct == ';' && kl_slice_ieq_str(t.text, "create")) {
            return; /* the body cannot contain DDL; stopping here keeps splitting linear */
        }
        if (previous.punct == ';' && kl_slice_ieq_str(t.text, "end")) {
            *scan = before;
            return;
        }
        in_body |= kl_slice_ieq_str(previous.text, "begin") && kl_slice_ieq_str(t.text, "atomic");
    }
}

/* Reads all tokens and appends each nonempty statement to the list. Fails at an unterminated quote or comment. */
static enum kl_rc split(struct splitter *s, struct kl_err *err) {
    struct kl_tok t;
    const char *first = NULL, *last = NULL;
    bool wrapper = false, strict = false;
    size_t depth = 0, n_tokens = 0;
    for (;;) {
        kl_sql__scan(&s->scan, &t);
        if (t.kind == KL_TOK_BAD && (t.flags & (KL_TOK_OPEN_COMMENT | KL_TOK_OPEN_QUOTE))) {
            int at = kl_sql__tok_pos(&s->scan, &t);
            if (t.flags & KL_TOK_OPEN_COMMENT) {
                return kl_fail_at(err, KL_E_BATCH_PARSE, at, "Unterminated block comment in SQL batch");
            }
            return kl_fail_at(err, KL_E_BATCH_PARSE, at, "Unterminated quoted string in SQL batch");
        }
        if (t.kind == KL_TOK_END || (t.punct == ';' && !strict && !(wrapper && depth > 0))) {
            if (first) {
                KL_TRY(push(s, first, last, err));
            }
            if (t.kind == KL_TOK_END) {
                return KL_OK;
            }
            first = NULL;
            depth = n_tokens = 0;
            continue;
        }
        if (!first) {
            first = t.text.ptr;
            wrapper = t.kind == KL_TOK_WORD && kl_slice_ieq_str(t.text, "execute");
            if (kl_slice_ieq_str(t.text, "create")) {
                skip_atomic_body(&s->scan);
            }
        }
        depth += t.punct == '(';
        depth -= t.punct == ')' && depth > 0;
        last = t.text.ptr + t.text.len;
        if (!wrapper) {
            last = kl_sql__scan_plain(&s->scan, last);
        } else if (++n_tokens == STRICT_POSITION && depth == 0) {
            strict = kl_slice_ieq_str(t.text, "strict");
        }
    }
}

enum kl_rc kl_sql__check_text(struct kl_slice sql, struct kl_err *err) {
    if (sql.len > MAX_BYTES) {
        return kl_fail(err, KL_E_INVALID_SQL, "SQL query too long: %zu bytes (maximum %d bytes)", sql.len, MAX_BYTES);
    }
    if (sql.len > 0 && memchr(sql.ptr, 0, sql.len)) {
        return kl_fail_state(
            err, KL_E_INVALID_SQL, KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "SQL text contains a NUL byte");
    }
    if (!kl_utf8_valid(sql)) {
        return kl_fail_state(
            err, KL_E_INVALID_SQL, KL_STATE_CHARACTER_NOT_IN_REPERTOIRE, "SQL text is not valid UTF-8");
    }
    return KL_OK;
}

enum kl_rc kl_sql_split(
    struct kl_slice sql, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n, struct kl_err *err) {
    KL_TRY(kl_sql__check_text(sql, err));
    struct splitter s = {.sql = sql, .arena = arena};
    kl_sql__scan_init(&s.scan, sql);
    KL_TRY(split(&s, err));
    if (s.n == 0) {
        return kl_fail(err, KL_E_EMPTY_SQL, "No SQL statements provided");
    }
    *ret = s.list;
    *ret_n = s.n;
    return KL_OK;
}
