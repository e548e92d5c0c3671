/* RANK() and HIGHLIGHT(x) refer to the text search that found the row, which is the first `text @@ query` among the
 * top-level AND operands of WHERE. For both executors, they are rewritten to rank(text, query) and highlight(x,
 * query). */
#include "sql/bind/binder.h"

static const PgQuery__AExpr *search_of(const PgQuery__Node *where) {
    const PgQuery__AExpr *found = where ? kl_pg__search(where) : NULL;
    if (where && where->node_case == PG_QUERY__NODE__NODE_BOOL_EXPR &&
        where->bool_expr->boolop == PG_QUERY__BOOL_EXPR_TYPE__AND_EXPR) {
        for (size_t i = 0; !found && i < where->bool_expr->n_args; i++) {
            found = search_of(where->bool_expr->args[i]);
        }
    }
    return found;
}

enum kl_rc kl_sql__search_call(const PgQuery__FuncCall *f, const PgQuery__Node *where, struct kl_arena *arena,
    int position, const PgQuery__FuncCall **ret, struct kl_err *err) {
    struct kl_slice name = kl_sql__func_name(f);
    bool rank = kl_slice_eq_str(name, "rank") && f->n_args == 0;
    bool highlight = kl_slice_eq_str(name, "highlight") && f->n_args == 1;
    *ret = f;
    if (f->over || f->agg_within_group || (!rank && !highlight)) {
        return KL_OK;
    }
    const PgQuery__AExpr *search = search_of(where);
    if (!search) {
        enum kl_rc rc = kl_fail_at(err, KL_E_INVALID_SQL, position,
            "%s requires a text search condition in WHERE, such as body @@ 'words'",
            rank ? "RANK() without OVER" : "HIGHLIGHT() of one argument");
        return rc;
    }
    PgQuery__FuncCall *call = KL_ARENA_NEW(arena, PgQuery__FuncCall);
    PgQuery__Node **args = KL_ARENA_ARRAY(arena, PgQuery__Node *, 2);
    KL_TRY_ALLOC(call && args, err);
    *call = *f;
    args[0] = rank ? search->lexpr : f->args[0];
    args[1] = search->rexpr;
    call->args = args;
    call->n_args = 2;
    *ret = call;
    return KL_OK;
}

const char *kl_sql__search_language(const struct kl_table *t, int col) {
    for (size_t i = 0; t && i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        for (size_t c = 0; x->method == KL_INDEX_TEXT && x->declared == NULL && c < x->n_cols; c++) {
            if (x->cols[c] == col) {
                return strcmp(x->options, "english") == 0 ? NULL : x->options;
            }
        }
    }
    return NULL;
}
