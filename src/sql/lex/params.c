/* Checks the number of parameters against the SQL text, and adds hints for two common mistakes: writing ? instead of
 * $1, and passing a list as the single parameter of IN. */
#include "sql/lex/lex.h"

/* ---- More values than placeholders ---- */

/* Returns the number after the '$' at offset `at`, or 0 if there is none. Strings and comments are not excluded, which
 * is precise enough for detecting mistakes. */
static size_t number_at(struct kl_slice sql, size_t at) {
    size_t n = 0;
    for (size_t i = at + 1; i < sql.len && sql.ptr[i] >= '0' && sql.ptr[i] <= '9' && n <= UINT16_MAX; i++) {
        n = n * 10 + (size_t)(sql.ptr[i] - '0');
    }
    return n;
}

enum kl_rc kl_sql_check_params(struct kl_slice sql, size_t n, struct kl_err *err) {
    size_t highest = 0;
    const char *found;
    for (size_t len = sql.len; n > highest && len > 0 && (found = memrchr(sql.ptr, '$', len)) != NULL;) {
        len = (size_t)(found - sql.ptr); /* search backward, because the last placeholder is usually the highest */
        highest = KL_MAX(highest, number_at(sql, len));
    }
    if (n <= highest) {
        return KL_OK;
    }
    kl_fail(err, KL_E_INVALID_PARAMETER, "%zu parameter%s given, but the statement has placeholders for %zu", n,
        n == 1 ? " is" : "s are", highest);
    kl_err_hint(err, "Refer to the values of params as $1, $2 and so on, not as ?.");
    return KL_E_INVALID_PARAMETER;
}

size_t kl_sql_count_params(struct kl_slice sql) {
    struct kl_lexer scan;
    struct kl_tok t;
    size_t highest = 0;
    kl_sql__scan_init(&scan, sql.len > 0 && memchr(sql.ptr, '$', sql.len) != NULL ? sql : KL_SLICE_NONE);
    do {
        kl_sql__scan(&scan, &t);
        highest = t.kind == KL_TOK_PARAM ? KL_MAX(highest, number_at(t.text, 0)) : highest;
    } while (t.kind != KL_TOK_END && t.kind != KL_TOK_BAD);
    return highest;
}

/* ---- hints ---- */

static bool is_array(struct kl_slice number, struct kl_params params) {
    int64_t n;
    if (!kl_parse_i64(number, &n) || n < 1 || (uint64_t)n > params.n) {
        return false;
    }
    const struct kl_val *v = &params.vals[n - 1];
    return v->type == KL_T_JSON && !v->null && kl_slice_starts_with(kl_slice_trim(kl_val_slice(v)), KL_S("["));
}

/* Returns true if `op` ends in a ? that looks like a placeholder. The JSON operator ? would be followed by a string or
 * a parameter. */
static bool is_question_mark(const struct kl_tok *op, const struct kl_tok *next) {
    bool ends = op->kind == KL_TOK_OP && op->text.ptr[op->text.len - 1] == '?';
    return ends && next->kind != KL_TOK_STRING && next->kind != KL_TOK_PARAM;
}

void kl_sql__hint_params(struct kl_slice stmt, struct kl_params params, struct kl_err *err) {
    struct kl_lexer scan;
    struct kl_tok t[4] = {0}; /* the last four tokens, oldest first */
    bool syntax = err != NULL && err->is_syntax;
    bool no_operator = err != NULL && err->mark == KL_MARK_NO_OPERATOR;
    if (!syntax && !no_operator) {
        return;
    }
    kl_sql__scan_init(&scan, stmt);
    do {
        memmove(t, t + 1, 3 * sizeof(t[0]));
        kl_sql__scan(&scan, &t[3]);
        if (syntax && is_question_mark(&t[2], &t[3])) {
            kl_err_hint(err, "Write parameters as $1, $2 and so on, not as ?.");
            return;
        }
        bool in = t[1].kind == KL_TOK_WORD && kl_slice_ieq_str(t[1].text, "in") && t[2].punct == '(' &&
                  t[3].kind == KL_TOK_PARAM;
        if (no_operator && in && is_array(kl_slice_from(t[3].text, 1), params)) {
            bool not = t[0].kind == KL_TOK_WORD && kl_slice_ieq_str(t[0].text, "not");
            kl_err_hint(err, "%.*s is a list: write %s(%.*s) instead of %sIN (%.*s).", KL_FMT(t[3].text),
                not ? "<> ALL" : "= ANY", KL_FMT(t[3].text), not ? "NOT " : "", KL_FMT(t[3].text));
            return;
        }
    } while (t[3].kind != KL_TOK_END && t[3].kind != KL_TOK_BAD);
}
