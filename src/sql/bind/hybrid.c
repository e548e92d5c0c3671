/* Binds HYBRID() as an internal function of the search, the distance and the rank() of the row by each of them. */
#include "sql/bind/hybrid.h"
#include "sql/bind/scope.h"
#include "sql/exec/stages.h"
#include "sql/plan/hidden_rows.h"

enum { MATCHES, TEXT_RANK, DISTANCE, DISTANCE_RANK, N_ARGS };

static enum kl_rc wrong_arguments(int at, struct kl_err *err) {
    return kl_fail_at(err, KL_E_TYPE, at,
        "HYBRID() requires a text search and a distance, as in HYBRID(text @@ 'words', embedding <=> vector)");
}

/* Binds rank() OVER (ORDER BY key direction NULLS LAST). */
static enum kl_rc bind_rank(struct kl_binder *b, kl_sql__bind_fn *bind, PgQuery__Node *key,
    PgQuery__SortByDir direction, struct kl_expr **ret, struct kl_err *err) {
    PgQuery__Node *call = kl_pg__call_node(b->eb.arena, "rank", key, key, -1);
    PgQuery__SortBy sort = {
        .node = key, .sortby_dir = direction, .sortby_nulls = PG_QUERY__SORT_BY_NULLS__SORTBY_NULLS_LAST};
    PgQuery__Node item = {.node_case = PG_QUERY__NODE__NODE_SORT_BY, .sort_by = &sort}, *order = &item;
    PgQuery__WindowDef over = PG_QUERY__WINDOW_DEF__INIT;
    KL_TRY_ALLOC(call != NULL, err);
    over.order_clause = &order;
    over.n_order_clause = 1;
    over.frame_options = KL_PG_FRAME_START_UNBOUNDED_PRECEDING | KL_PG_FRAME_END_CURRENT;
    call->func_call->n_args = 0;
    call->func_call->over = &over;
    return bind(b, call, ret, err);
}

enum kl_rc kl_sql__bind_hybrid(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    const PgQuery__AExpr *search = f->n_args == 2 ? kl_pg__search(f->args[0]) : NULL;
    struct kl_arena *arena = b->eb.arena;
    struct kl_expr *args[N_ARGS], *text, *words;
    int at = kl_sql__at(b, f->location), col = KL_COL_NONE;
    if (search == NULL) {
        return wrong_arguments(at, err);
    }
    KL_TRY(bind(b, search->lexpr, &text, err));
    KL_TRY(bind(b, search->rexpr, &words, err));
    KL_TRY(bind(b, f->args[1], &args[DISTANCE], err));
    if (!kl_type_is_number(args[DISTANCE]->type.id) && !kl_expr__is_unknown(args[DISTANCE])) {
        return wrong_arguments(at, err);
    }

    /* A plain string is a question, so a row does not need all of its words. */
    PgQuery__Node *query = search->rexpr;
    if (!kl_expr__is_tsvector(text->type) && text->type.pg != KL_PG_TSQUERY && words->type.pg != KL_PG_TSQUERY) {
        const struct kl_table *t = text->kind == KL_EXPR_KIND_SLOT ? kl_sql__slot_column(b, text->index, &col) : NULL;
        const char *language = kl_sql__search_language(t, col);
        PgQuery__Node *name = kl_pg__text_node(arena, language != NULL ? language : "english");
        query = kl_pg__call_node(arena, "question_to_tsquery", name, query, search->location);
    }
    PgQuery__Node *matches = kl_pg__operator_node(arena, "@@", search->lexpr, query);
    PgQuery__Node *score = kl_pg__call_node(arena, "rank", search->lexpr, query, f->location);
    KL_TRY_ALLOC(matches != NULL, err);
    KL_TRY(bind(b, matches, &args[MATCHES], err));
    KL_TRY(bind_rank(b, bind, score, PG_QUERY__SORT_BY_DIR__SORTBY_DESC, &args[TEXT_RANK], err));
    KL_TRY(bind_rank(b, bind, f->args[1], PG_QUERY__SORT_BY_DIR__SORTBY_ASC, &args[DISTANCE_RANK], err));
    return kl_expr_call(&b->eb, KL_S(":hybrid"), args, N_ARGS, at, ret, err);
}

enum kl_rc kl_sql__choose_hybrid(
    const struct kl_access_input *in, const struct kl_select *sel, struct kl_access_path *path, struct kl_err *err) {
    const struct kl_stages *s = sel->stages;
    const struct kl_expr *e = sel->n_order > 0 && !sel->order->descending ? sel->order->expr : NULL;
    if (s == NULL || s->grouped || s->distinct.n_keys > 0 || s->n_windows != 2 || e == NULL ||
        e->kind != KL_EXPR_KIND_CALL || strcmp(e->func->name, ":hybrid") != 0) {
        return KL_OK;
    }
    const struct kl_expr *parts[] = {e, in->filter, sel->limit, sel->offset};
    for (size_t i = 0; i < KL_LEN(parts); i++) {
        if (parts[i] != NULL && parts[i]->flags & (KL_EXPR_VOLATILE | KL_EXPR_QUERY | KL_EXPR_OUTER_PARAM)) {
            return KL_OK;
        }
    }
    if (kl_policy_filter_depends_on_row(in->policy_filter)) {
        return KL_OK; /* the text index also holds the words of hidden rows */
    }
    struct kl_access_input by = *in;
    const struct kl_access_search *search;
    by.filter = e->args[MATCHES];
    by.n_order = 0;
    by.limit = sel->limit;
    by.offset = sel->offset;
    KL_TRY(kl_sql__find_search(&by, &search, err));
    by.filter = in->filter;
    by.order = &(struct kl_order_key){.expr = e->args[DISTANCE]};
    by.n_order = 1;
    return search != NULL ? kl_sql__choose_nearest(&by, search, path, err) : KL_OK;
}
