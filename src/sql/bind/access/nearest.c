/* Chooses a vector index for a statement that has a LIMIT and is ordered by the distance between a column and a
 * row-independent value. The index is an alternative to the planned path, and the engine chooses between them. */
#include "sql/bind/access/nearest.h"
#include "sql/expr/node.h"
#include "sql/plan/nearest.h"

/* Returns the distance metric of a sort key that puts the nearest rows first, or 0 for any other key. */
static enum kl_metric metric_of(const struct kl_order_key *k) {
    static const struct {
        const char *function;
        enum kl_metric metric;
        bool descending;
    } known[] = {{"cosine_distance", KL_METRIC_COSINE, false}, {"l2_distance", KL_METRIC_L2, false},
        {"<=>", KL_METRIC_COSINE, false}, {"<->", KL_METRIC_L2, false}, {"<#>", KL_METRIC_DOT, false},
        {"inner_product", KL_METRIC_DOT, true}, {"dot_product", KL_METRIC_DOT, true}};
    for (size_t i = 0; k->expr->kind == KL_EXPR_KIND_CALL && k->expr->func != NULL && i < KL_LEN(known); i++) {
        if (strcmp(k->expr->func->name, known[i].function) == 0 && k->descending == known[i].descending) {
            return known[i].metric;
        }
    }
    return (enum kl_metric)0;
}

static const struct kl_index *find_index(const struct kl_table *t, int col, enum kl_metric m) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (x->method == KL_INDEX_HNSW && x->state == KL_INDEX_READY && x->cols[0] == col &&
            kl_index_hnsw(x).metric == m) {
            return x;
        }
    }
    return NULL;
}

bool kl_sql__has_nearest_order(struct kl_planner *p, const struct kl_query_block *q, const struct kl_relation *r) {
    const struct kl_select *sel = &q->select;
    if (r->table == NULL || sel->n_order == 0 || sel->stages != NULL || sel->n_locks > 0 || p->top->ctx->live) {
        return false;
    }
    enum kl_metric m = metric_of(sel->order);
    for (int i = 0; m != 0 && i < 2; i++) {
        const struct kl_expr *column = sel->order->expr->args[i], *query = sel->order->expr->args[!i];
        if (column->kind == KL_EXPR_KIND_SLOT && kl_variable_is_of(column->index, r->provides) &&
            !(kl_sql__reads(p, query) & q->provides)) {
            return find_index(r->table, (int)kl_variable_column(column->index), m) != NULL;
        }
    }
    return false;
}

/* Sets path->nearest if an index provides the order. `join` is the query if its last step selects the rows, or NULL. */
static enum kl_rc add_search(const struct kl_access_input *in, const struct kl_access_search *search,
    const struct kl_select *join, struct kl_access_path *path, struct kl_err *err) {
    const struct kl_order_key *k = in->order;
    enum kl_metric m = in->n_order > 0 && in->limit && !path->ordered ? metric_of(k) : (enum kl_metric)0;
    for (int i = 0; m != 0 && i < 2; i++) {
        const struct kl_expr *slot = k->expr->args[i], *query = k->expr->args[!i];
        int col = slot->kind == KL_EXPR_KIND_SLOT && slot->index < in->n_slots ? in->slots[slot->index] : KL_COL_NONE;
        if (col < 0 || (query->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE)) || !kl_type_is_vector(query->type.id) ||
            (k->nulls_first && in->table->cols[col].nullable)) {
            continue;
        }
        const struct kl_index *x = find_index(in->table, col, m);
        if (x != NULL) {
            struct kl_nearest_plan *s = KL_ARENA_NEW(in->arena, struct kl_nearest_plan);
            KL_TRY_ALLOC(s != NULL, err);
            s->nearest = (struct kl_access_nearest){.index_id = x->id,
                .query = query,
                .filter = in->filter,
                .limit = in->limit,
                .offset = in->offset,
                .slots = in->slots,
                .n_slots = in->n_filter_slots,
                .search = search};
            s->exact = *path;
            s->last_step = join != NULL ? &join->steps[join->n_steps - 1] : NULL;
            s->breaks_ties = in->n_order > 1 || (join != NULL && join->n_order > 1);
            path->nearest = &s->nearest;
            return KL_OK;
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__choose_nearest(const struct kl_access_input *in, const struct kl_access_search *search,
    struct kl_access_path *path, struct kl_err *err) {
    return kl_access_reads_all(path) || path->is_weak ? add_search(in, search, NULL, path, err) : KL_OK;
}

enum kl_rc kl_sql__plan_nearest(const struct kl_sql_ctx *ctx, const struct kl_access_input *in,
    const struct kl_select *sel, struct kl_access_path *path, struct kl_err *err) {
    /* Both the search and the executor evaluate these expressions, and must get the same results. */
    bool is_allowed = in->filter == NULL || !kl_expr_volatile(in->filter);
    const struct kl_expr *counts[] = {in->limit, in->offset};
    for (size_t i = 0; i < KL_LEN(counts); i++) {
        is_allowed &= counts[i] == NULL || !(counts[i]->flags & (KL_EXPR_VOLATILE | KL_EXPR_QUERY));
    }
    if (!is_allowed || sel->stages != NULL || sel->n_locks > 0 || (sel->n_steps == 2 && sel->steps[1].full)) {
        return KL_OK;
    }

    bool has_subquery = in->filter != NULL && in->filter->flags & KL_EXPR_QUERY;
    bool is_join = sel->n_steps > 1 || (sel->n_steps == 1 && has_subquery);
    if (ctx->live) { /* an exact result can be maintained from its changes, whereas a search must run again */
        return is_join ? KL_OK : kl_sql__choose_nearest(in, NULL, path, err);
    }
    if (path->pk != NULL || path->score >= KL_SCORE_UNIQUE || path->after_seq != NULL || path->upto_seq != NULL) {
        return KL_OK;
    }
    return add_search(in, NULL, is_join ? sel : NULL, path, err);
}
