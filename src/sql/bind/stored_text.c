/* Parses the text of stored expressions. See stored_text.h. */
#include "sql/bind/stored_text.h"
#include "sql/bind/routine/compiler.h"
#include "sql/expr/uses.h"

const PgQuery__Node *kl_sql__only_output(const PgQuery__ParseResult *tree) {
    const PgQuery__Node *n = tree->n_stmts == 1 ? tree->stmts[0]->stmt : NULL;
    if (!n || n->node_case != PG_QUERY__NODE__NODE_SELECT_STMT) {
        return NULL;
    }
    const PgQuery__SelectStmt *s = n->select_stmt;
    bool bare = kl_pg__is_bare_select(n) && s->n_target_list == 1;
    const PgQuery__ResTarget *out = bare ? s->target_list[0]->res_target : NULL;
    return out && !(out->name && out->name[0]) && out->n_indirection == 0 ? out->val : NULL;
}

enum kl_rc kl_sql__as_select(struct kl_slice expr, struct kl_arena *arena, char **ret, struct kl_err *err) {
    char *plain;
    KL_TRY(kl_sql__check_text(expr, err));
    KL_TRY(kl_sql__plain_text(expr, arena, &plain, err));
    /* the newline terminates a trailing comment in the expression */
    *ret = kl_arena_printf(arena, KL_STORED_PREFIX "%s\n)", plain);
    return *ret ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_sql__parse_stored(struct kl_slice expr, struct kl_arena *arena, PgQuery__ParseResult **ret_tree,
    const PgQuery__Node **ret, struct kl_err *err) {
    char *text;
    KL_TRY(kl_sql__as_select(expr, arena, &text, err));
    KL_TRY(kl_pg__parse(text, false, ret_tree, err));
    *ret = kl_sql__only_output(*ret_tree);
    return KL_OK;
}
