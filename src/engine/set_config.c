/* See set_config.h. The decision uses tokens instead of a plan, because the catalog may be stale. No user-defined
 * object can change the meaning of the accepted tokens. */
#include "engine/set_config.h"
#include "sql/lex/lex.h"
#include "sql/settings/settings.h"

#define SQL_BYTES_MAX 8192

/* Reads the next token, and returns true if it is `text`. */
static bool take(struct kl_lexer *lexer, const char *text) {
    struct kl_tok t;
    kl_sql__scan(lexer, &t);
    return kl_slice_ieq_str(t.text, text);
}

/* Reads the name of a setting. Returns false if it may be "role", whose new value is checked against the accounts. */
static bool take_setting(struct kl_lexer *lexer, const struct kl_exec *x) {
    struct kl_tok t;
    kl_sql__scan(lexer, &t);
    if (t.kind != KL_TOK_PARAM) {
        return t.kind == KL_TOK_STRING && t.flags == 0 && !kl_slice_ieq_str(kl_sql__tok_body(&t), "role");
    }

    struct kl_val number;
    if (kl_sql__number(kl_slice_from(t.text, 1), false, &number) != KL_OK || number.type != KL_T_BIGINT ||
        number.i < 1 || (uint64_t)number.i > x->parts[0].n_params) {
        return x->describe != NULL;
    }
    const struct kl_val *name = &x->parts[0].params[number.i - 1];
    return name->type == KL_T_TEXT && !name->null && !kl_slice_ieq_str(kl_val_slice(name), "role");
}

/* Returns true for a literal, a parameter, or a token that only separates or concatenates them. */
static bool is_plain(const struct kl_tok *t) {
    return t->kind == KL_TOK_STRING || t->kind == KL_TOK_INT || t->kind == KL_TOK_PARAM || t->punct == ',' ||
           t->punct == ')' || t->punct == ';' || kl_slice_eq_str(t->text, "||") || kl_slice_ieq_str(t->text, "true") ||
           kl_slice_ieq_str(t->text, "false") || kl_slice_ieq_str(t->text, "null");
}

bool kl__only_changes_settings(const struct kl_exec *x) {
    /* At the other isolation levels, the first query takes the snapshot. Acting as other users reads the accounts. */
    struct kl_settings *settings = x->session.connection != NULL ? x->session.connection->settings : NULL;
    if (settings == NULL || !x->block.read_committed || x->transaction_id.len > 0 || x->role.len > 0 ||
        kl_settings_all_users(settings) || x->n_parts != 1 || x->parts[0].sql.len > SQL_BYTES_MAX) {
        return false;
    }

    struct kl_lexer lexer;
    struct kl_tok t;
    kl_sql__scan_init(&lexer, x->parts[0].sql);
    bool is_accepted = take(&lexer, "select"), has_call = false;
    for (kl_sql__scan(&lexer, &t); is_accepted && t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        if (kl_slice_ieq_str(t.text, "set_config") ||
            (kl_slice_ieq_str(t.text, "pg_catalog") && take(&lexer, ".") && take(&lexer, "set_config"))) {
            is_accepted = has_call = take(&lexer, "(") && take_setting(&lexer, x) && take(&lexer, ",");
        } else if (kl_slice_eq_str(t.text, "::")) {
            is_accepted = take(&lexer, "text");
        } else if (kl_slice_ieq_str(t.text, "as")) {
            kl_sql__scan(&lexer, &t);
        } else {
            is_accepted = is_plain(&t);
        }
    }
    return is_accepted && has_call;
}
