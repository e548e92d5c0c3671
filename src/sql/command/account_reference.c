/* The search works on tokens, because the statement cannot be bound before the table exists, and the body of a PL/pgSQL
 * function is bound only when it runs. */
#include "sql/command/account_reference.h"
#include "catalog/account_table.h"
#include "sql/command/check_routine.h"
#include "sql/command/routine_syntax.h"

#define BODY_DEPTH 2 /* a body, and the strings that it executes */

struct mentions {
    bool is_used, is_defined;
};

static bool at_any(const struct kl_parser *p, const char *const *words) {
    while (*words != NULL && !kl_sql__at_word(p, *words)) {
        words++;
    }
    return *words != NULL;
}

static bool take_name(struct kl_parser *p, const char *name) {
    bool is_quoted = p->tok.kind == KL_TOK_IDENT && kl_slice_ieq_str(kl_sql__tok_body(&p->tok), name);
    if (!is_quoted && !kl_sql__at_word(p, name)) {
        return false;
    }
    kl_sql__advance(p);
    return true;
}

/* Records the mentions of the table in a text, and in its strings down to `depth` levels. */
static void find_mentions(struct kl_slice text, unsigned depth, struct mentions *found) {
    static const char *const verbs[] = {"create", "drop", NULL};
    static const char *const modifiers[] = {"or", "replace", "table", "view", "materialized", "unlogged", "shared",
        "user", "stream", "if", "not", "exists", NULL};
    struct kl_parser p;
    bool defines = false; /* the next name is the object of CREATE or DROP */
    for (kl_sql__parser_init(&p, NULL, text, NULL); p.tok.kind != KL_TOK_END && p.tok.kind != KL_TOK_BAD;) {
        if (take_name(&p, KL_ACCOUNT_NAMESPACE)) {
            bool names_table = kl_sql__take_punct(&p, '.') && take_name(&p, KL_ACCOUNT_TABLE);
            found->is_used |= names_table;
            found->is_defined |= names_table && defines;
            defines = false;
            continue;
        }
        if (p.tok.kind == KL_TOK_STRING && depth > 0) {
            find_mentions(kl_sql__tok_body(&p.tok), depth - 1, found);
        }
        defines = at_any(&p, verbs) || (defines && at_any(&p, modifiers));
        kl_sql__advance(&p);
    }
}

bool kl_sql_references_accounts(struct kl_slice stmt) {
    static const char *const commands[] = {"create", "alter", "drop", "comment", "grant", "revoke", "do", NULL};
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, stmt, NULL);
    /* The functions of a dump may precede the application's own table. */
    if (!at_any(&p, commands) || kl_slice_starts_with(stmt, KL_S(KL_SQL_CREATE_UNCHECKED))) {
        return false;
    }

    struct mentions found = {0};
    find_mentions(stmt, kl_sql__at_word(&p, "do") || kl_sql_defines_function(stmt) ? BODY_DEPTH : 0, &found);
    return found.is_used && !found.is_defined;
}
