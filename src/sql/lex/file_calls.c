/* Finds FILE("name") and FILE('name') calls, which mark where a statement uses a file that was uploaded with its
 * request. */
#include "sql/lex/lex.h"

static bool is_word(const struct kl_tok *t, const char *word) {
    return t->kind == KL_TOK_WORD && kl_slice_ieq_str(t->text, word);
}

/* Returns true if a table name follows this token. A table may be named "file", so FILE( is not a call there. */
static bool precedes_table(const struct kl_tok *t) {
    return is_word(t, "into") || is_word(t, "table") || is_word(t, "update") || kl_sql__tok_is(t, '.');
}

/* Returns true if t[1] to t[4] form FILE("name"). t[0] is the token that precedes them. */
static bool is_call(const struct kl_tok t[5]) {
    return !precedes_table(&t[0]) && is_word(&t[1], "file") && kl_sql__tok_is(&t[2], '(') &&
           (t[3].kind == KL_TOK_STRING || t[3].kind == KL_TOK_IDENT) && kl_sql__tok_is(&t[4], ')');
}

static enum kl_rc read_name(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret) {
    if (t->kind == KL_TOK_STRING) {
        return kl_sql__string(t, arena, ret);
    }
    *ret = kl_sql__spelled_name(t, arena);
    return ret->ptr != NULL ? KL_OK : KL_E_TOO_LARGE;
}

enum kl_rc kl_sql_file_calls(
    struct kl_slice sql, struct kl_arena *arena, struct kl_file_call **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_file_call *calls = KL_ARENA_ARRAY(arena, struct kl_file_call, KL_SQL_MAX_FILE_CALLS);
    struct kl_tok t[5] = {0};
    struct kl_lexer s;
    size_t n = 0;
    KL_TRY_ALLOC(calls != NULL, err);
    kl_sql__scan_init(&s, sql);
    do {
        memmove(t, t + 1, 4 * sizeof(*t));
        kl_sql__scan(&s, &t[4]);
        if (!is_call(t)) {
            continue;
        }
        if (n == KL_SQL_MAX_FILE_CALLS) {
            return kl_fail(
                err, KL_E_TOO_MANY_FILES, "statement contains more than %d FILE(...) calls", KL_SQL_MAX_FILE_CALLS);
        }
        size_t at = (size_t)(t[1].text.ptr - sql.ptr), end = (size_t)(t[4].text.ptr + 1 - sql.ptr);
        calls[n] = (struct kl_file_call){.at = at, .len = end - at};
        enum kl_rc rc = read_name(&t[3], arena, &calls[n++].name);
        if (rc != KL_OK) {
            return kl_fail_at(err, KL_E_INVALID_SQL, (int)at + 1, "invalid file name in FILE(...)");
        }
    } while (t[4].kind != KL_TOK_END && t[4].kind != KL_TOK_BAD);
    *ret = calls;
    *ret_n = n;
    return KL_OK;
}
