/* Text search: the language of the column that is searched, and HYBRID. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/expr/node.h"

enum kl_rc kl_dp__search(
    struct kl_dp *p, const char *name, PgQuery__Node *text, PgQuery__Node *query, int32_t location) {
    const char *language = kl_dp__infer(p, text).id == KL_T_TSVECTOR ? NULL : kl_dp__search_language(p, text);
    PgQuery__Node *args[3] = {text, query, language ? kl_pg__text_node(p->arena, language) : NULL};
    if (language && !args[2]) {
        return kl_dp__nomem(p);
    }
    return kl_dp__native(p, name, args, language ? 3 : 2, location);
}

/* The search of HYBRID(text @@ query, distance); NULL: the node is none. HYBRID orders and leaves nothing out, and is
 * asked whole questions: a text need not have all of their words. */
static enum kl_rc take_search(struct kl_dp *p, PgQuery__Node *n, PgQuery__Node **ret) {
    const PgQuery__AExpr *e = kl_pg__search(n);
    *ret = e ? n : NULL;
    if (!e || kl_dp__infer(p, e->lexpr).id == KL_T_TSVECTOR || kl_dp__infer(p, e->lexpr).precision != KL_FORM_TEXT ||
        kl_dp__infer(p, e->rexpr).precision != KL_FORM_TEXT) {
        return KL_OK;
    }
    const char *language = kl_dp__search_language(p, e->lexpr);
    PgQuery__Node *name = kl_pg__text_node(p->arena, language ? language : "english");
    PgQuery__Node *words = kl_pg__call_node(p->arena, "question_to_tsquery", name, e->rexpr, e->location);
    *ret = kl_pg__operator_node(p->arena, "@@", e->lexpr, words);
    return *ret ? KL_OK : kl_dp__nomem(p);
}

/* HYBRID(text @@ query, distance): reciprocal ranks. Each side gives 1 / (60 + place) to the rows that it knows; less
 * is better, as with a distance, so that ORDER BY needs no DESC. */
enum kl_rc kl_dp__call_hybrid(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    KL_TRY(kl_dp__check_plain(p, f));
    PgQuery__Node *found = NULL, *distance = NULL;
    struct kl_type t = KL_TYPE(NULL); /* of a distance that has a fault of its own, to be told below */
    if (f->n_args == 2) {
        distance = f->args[1];
        KL_TRY(take_search(p, f->args[0], &found));
        t = kl_dp__infer(p, distance);
    }
    if (!found || !(kl_type_is_number(t.id) || t.id == KL_T_NULL)) {
        return kl_fail_at(p->err, KL_E_TYPE, kl_dp__pos(f->location),
            "HYBRID() requires a text search and a distance, as in HYBRID(text @@ 'words', embedding <=> vector)");
    }
    KL_TRY(kl_dp__print(p, "(-(CASE WHEN %e THEN 1e0 / (60 + rank() OVER (ORDER BY ", found));
    KL_TRY(kl_dp__search(p, "rank", found->a_expr->lexpr, found->a_expr->rexpr, f->location));
    return kl_dp__print(p,
        " DESC NULLS LAST)) ELSE 0 END + CASE WHEN %e IS NOT NULL THEN 1e0 / (60 + rank() OVER (ORDER BY %e NULLS "
        "LAST)) ELSE 0 END))",
        distance, distance);
}

/* ---- ORDER BY HYBRID(..) LIMIT n: the indexes of both sides ----
 *
 * The row that comes first is among those with the words, or among the nearest. So the scan may leave out all others,
 * as long as nothing else in the statement looks at more than one row. */

static const PgQuery__FuncCall *hybrid_order(const PgQuery__SelectStmt *s) {
    const PgQuery__SortBy *by = s->n_sort_clause > 0 ? s->sort_clause[0]->sort_by : NULL;
    const PgQuery__FuncCall *f =
        by && by->node && by->node->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? by->node->func_call : NULL;
    bool rising = by && by->sortby_dir != PG_QUERY__SORT_BY_DIR__SORTBY_DESC &&
                  by->sortby_dir != PG_QUERY__SORT_BY_DIR__SORTBY_USING;
    return f && rising && f->n_args == 2 && kl_slice_eq_str(kl_sql__func_name(f), "hybrid") ? f : NULL;
}

/* The only relation, when it is a table. */
static const struct kl_dp_rel *only_table(const struct kl_dp *p, const PgQuery__SelectStmt *s) {
    const struct kl_dp_rel *rel = p->scope->rels;
    bool plain = !s->n_group_clause && !s->having_clause && !s->n_distinct_clause && !s->n_window_clause;
    return plain && rel && !rel->next && rel->scan > 0 && !rel->optional && !rel->renamed ? rel : NULL;
}

static bool is_of_row(struct kl_binder *b, const PgQuery__Node *n) {
    struct kl_expr *e;
    return n && (kl_pg__is_star(n, NULL) || (!kl_sql__has_aggregate(n) && kl_sql__bind_expr(b, n, &e, NULL) == KL_OK));
}

static bool are_of_row(struct kl_binder *b, const PgQuery__SelectStmt *s) {
    bool all = true;
    for (size_t i = 0; all && i < s->n_target_list; i++) {
        all = is_of_row(b, s->target_list[i]->res_target->val);
    }
    for (size_t i = 1; all && i < s->n_sort_clause; i++) {
        all = is_of_row(b, s->sort_clause[i]->sort_by->node);
    }
    return all;
}

/* False: it is no number that is known before the rows. */
static bool bind_count(struct kl_binder *b, const PgQuery__Node *n, const struct kl_expr **ret) {
    struct kl_expr *e = NULL;
    b->no_columns = "LIMIT";
    bool good = !n || kl_pg__is_null(n) || kl_sql__bind_expr(b, n, &e, NULL) == KL_OK;
    b->no_columns = NULL;
    *ret = e;
    return good;
}

enum kl_rc kl_dp__push_hybrid(struct kl_dp *p, const PgQuery__SelectStmt *s) {
    const PgQuery__FuncCall *f = hybrid_order(s);
    const struct kl_dp_rel *rel = f ? only_table(p, s) : NULL;
    const struct kl_access_search *search;
    struct kl_expr *filter = NULL, *words, *distance;
    PgQuery__Node *question = NULL;
    struct kl_binder b;
    KL_TRY(rel ? take_search(p, f->args[0], &question) : KL_OK);
    if (!question) {
        return KL_OK;
    }
    if (!kl_dp__open_binder(p, rel, &b)) {
        return kl_dp__nomem(p);
    }
    b.where = s->where_clause;
    struct kl_access_input in = {.table = b.table, .slots = b.slots, .arena = p->arena};
    if (s->where_clause && kl_sql__bind_condition(&b, s->where_clause, "WHERE", &filter, NULL) != KL_OK) {
        return KL_OK;
    }
    in.n_filter_slots = b.n_slots;
    if ((filter && (filter->flags & KL_EXPR_VOLATILE)) || kl_sql__bind_expr(&b, question, &words, NULL) != KL_OK ||
        kl_sql__bind_expr(&b, f->args[1], &distance, NULL) != KL_OK || !bind_count(&b, s->limit_count, &in.limit) ||
        !bind_count(&b, s->limit_offset, &in.offset) || !are_of_row(&b, s)) {
        return KL_OK;
    }
    in.n_slots = b.n_slots;
    in.filter = words;
    KL_TRY(kl_sql__find_search(&in, &search, p->err));
    in.filter = filter;
    in.order = &(struct kl_order_key){.expr = distance};
    in.n_order = 1;
    return search ? kl_sql__choose_nearest(&in, search, &p->scans[rel->scan - 1].access, p->err) : KL_OK;
}
