/* Implements set_clauses.h. */
#include "sql/expr/set_clauses.h"

#include "sql/lex/lex.h"

static _Thread_local const struct kl_set_clauses *innermost;

void kl_set_clauses_enter(struct kl_set_clauses *c) {
    c->outer = innermost;
    innermost = c;
}

void kl_set_clauses_leave(void) { innermost = innermost->outer; }

/* Fails if the name of an active clause equals `name`, or with `is_prefix`, begins with it. */
static enum kl_rc check_name(struct kl_slice name, bool is_prefix, struct kl_err *err) {
    for (const struct kl_set_clauses *c = innermost; c != NULL; c = c->outer) {
        for (size_t i = 0; i < c->n; i++) {
            const struct kl_slice set = kl_slice(c->items[i], strcspn(c->items[i], "="));
            if (kl_slice_ieq(name, is_prefix ? kl_slice_head(set, name.len) : set)) {
                return kl_fail_state(err, KL_E_UNSUPPORTED, KL_STATE_FEATURE_NOT_SUPPORTED,
                    "cannot read parameter \"%.*s\" under a function's SET clause", KL_FMT(set));
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl_set_clauses_check(struct kl_slice name, struct kl_err *err) { return check_name(name, false, err); }

enum kl_rc kl_set_clauses_check_text(const char *sql, struct kl_err *err) {
    if (innermost == NULL || sql == NULL || strcasestr(sql, "current_setting") == NULL) {
        return KL_OK;
    }
    struct kl_lexer lexer;
    struct kl_tok t;
    bool is_argument = false;
    kl_sql__scan_init(&lexer, kl_slice_str(sql));
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&lexer, &t)) {
        if (t.punct == '(') {
            continue;
        }
        if (is_argument) {
            KL_TRY(check_name(t.kind == KL_TOK_STRING ? kl_sql__tok_body(&t) : KL_S(""), true, err));
        }
        is_argument = kl_slice_ieq_str(t.text, "current_setting") || kl_slice_eq_str(t.text, "\"current_setting\"");
    }
    return KL_OK;
}
