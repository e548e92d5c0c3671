/* Binds text searches.
 *
 * RANK() and HIGHLIGHT(x) refer to the text search that found the row, which is the first `text @@ query` among the
 * top-level AND operands of WHERE. For both executors, they are rewritten to rank(text, query) and highlight(x,
 * query). */
#include "sql/bind/binder.h"
#include "sql/bind/scope.h"
#include "sql/func/func.h"

/* Returns the node if it is an ordinary call of question_to_tsquery, and otherwise NULL. */
static const PgQuery__FuncCall *question_of(const PgQuery__Node *n) {
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    if (f == NULL || !kl_slice_eq_str(kl_sql__func_name(f), "question_to_tsquery") || f->n_args < 1 || f->n_args > 2) {
        return NULL;
    }
    bool has_clause = f->over != NULL || f->agg_filter != NULL || f->n_agg_order > 0 || f->agg_distinct;
    return f->n_funcname == 1 && !has_clause && !f->func_variadic ? f : NULL;
}

/* Binds question_to_tsquery for the search of a string, which has no use for the unfolded words in its result. They
 * would match Thai words with other tones. Sets *ret_language if the call names one. */
static enum kl_rc bind_question(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f,
    struct kl_expr **ret, struct kl_expr **ret_language, struct kl_err *err) {
    struct kl_expr *args[2];
    const int at = kl_sql__at(b, f->location);
    for (size_t i = 0; i < f->n_args; i++) {
        KL_TRY(bind(b, f->args[i], &args[i], err));
    }
    *ret_language = f->n_args == 2 ? args[0] : NULL;
    KL_TRY(kl_expr_call(&b->eb, kl_sql__func_name(f), args, f->n_args, at, ret, err)); /* reports wrong types */
    return kl_expr_call(&b->eb, KL_S(":question"), args, f->n_args, at, ret, err);
}

enum kl_rc kl_sql__bind_search(
    struct kl_binder *b, kl_sql__bind_fn *bind, struct kl_search_call call, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *text = call.text, *args[3] = {text};
    const bool is_string = kl_expr__is_unknown(text) || (text->type.id == KL_T_TEXT && text->type.pg != KL_PG_TSQUERY);
    const PgQuery__FuncCall *question = is_string ? question_of(call.query) : NULL;
    if (question != NULL) {
        KL_TRY(bind_question(b, bind, question, &args[1], &args[2], err));
    } else {
        KL_TRY(bind(b, call.query, &args[1], err));
    }

    int col;
    const struct kl_table *t = text->kind == KL_EXPR_KIND_SLOT ? kl_sql__slot_column(b, text->index, &col) : NULL;
    if (t != NULL && text->type.id == KL_T_TEXT) {
        const char *language = kl_sql__search_language(t, col);
        args[2] = NULL;
        KL_TRY(language != NULL ? kl_expr_const(&b->eb, kl_val_text(kl_slice_str(language)), &args[2], err) : KL_OK);
    }
    return kl_expr_call(&b->eb, call.name, args, args[2] != NULL ? 3 : 2, call.position, ret, err);
}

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
