/* Finds the columns that a query fixes, which have one known value in every row that can affect its result.
 *
 * A step's conditions fix a column with IS NULL, or with an exact equality to a constant or to another fixed column.
 * That column may belong to an earlier step, to a derived table or to an enclosing query. An outer join or a grouping
 * set may have replaced its value with NULL, but then the equality matches no row.
 *
 * An equality fixes only the column of the step that has the condition. The ON clause of a LEFT JOIN therefore never
 * fixes a column of its left side. The functions only read the plan. */
#include "sql/maintain/internal.h"

#define NODES_MAX 100000 /* limits the work, because each join order of a query visits the same subqueries */

/* One use of a query. The planner may copy a subquery's node to several places, with different arguments. */
struct kl_query_use {
    const struct kl_step *steps;
    size_t n_steps;
    const struct kl_expr *const *params; /* values of the outer parameters; NULL if they are unknown */
    const struct kl_query_use *outer;    /* the use in which those are evaluated */
};

/* ---- values ---- */

/* Returns true if the expression has the same value for all rows and all callers. */
static bool is_constant(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CAST ? is_constant(e->args[0])
                                        : e->kind == KL_EXPR_KIND_CONST || e->kind == KL_EXPR_KIND_PARAM;
}

static const struct kl_predicate_range *find_range(const struct kl_step *step, int16_t col) {
    for (size_t i = 0; i < step->path->n_filter_ranges; i++) {
        if (step->path->filter_ranges[i].col == col) {
            return &step->path->filter_ranges[i];
        }
    }
    return NULL;
}

static const struct kl_expr *constant_of(const struct kl_query_use *use, const struct kl_expr *e);

/* Returns the constant to which a step's conditions set a column of its table, or NULL. */
static const struct kl_expr *constant_of_column(
    const struct kl_query_use *use, const struct kl_step *step, int16_t col) {
    const struct kl_predicate_range *r = find_range(step, col);
    bool is_exact = r != NULL && r->n_in == 1 && kl_shape__compare_exactly(step->table->cols[col].type, r->in[0]->type);
    return is_exact ? constant_of(use, r->in[0]) : NULL;
}

/* Returns a constant that is identical to `e` whenever `e` is not NULL, or NULL if none is known. */
static const struct kl_expr *constant_of(const struct kl_query_use *use, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_OUTER_PARAM) {
        return use->params != NULL ? constant_of(use->outer, use->params[e->index]) : NULL;
    }
    if (e->kind != KL_EXPR_KIND_SLOT) {
        return is_constant(e) ? e : NULL;
    }

    for (const struct kl_step *s = use->steps; s < use->steps + use->n_steps; s++) {
        if (e->index < s->first || e->index >= s->first + s->n_slots) {
            continue;
        }
        int16_t col = s->slots[e->index - s->first];
        if (s->table != NULL) {
            return constant_of_column(use, s, col);
        }
        if (s->n_more > 0 || s->list != NULL) {
            return NULL;
        }
        /* All join orders return the same rows, so the first one suffices. */
        const struct kl_query_use inner = {s->query->steps, s->query->n_steps, s->outer_params, use};
        const struct kl_expr *output = s->query->output[col];
        return kl_shape__compare_exactly(e->type, output->type) ? constant_of(&inner, output) : NULL;
    }
    return NULL;
}

bool kl_fixed__column(const struct kl_table_use *t, int16_t col, const struct kl_expr **ret_value) {
    const struct kl_predicate_range *r = find_range(t->step, col);
    *ret_value = constant_of_column(t->query, t->step, col);
    return *ret_value != NULL || (r != NULL && r->n_in == 0 && r->null == KL_RANGE_NULL && r->in_set == NULL);
}

/* ---- visiting each use of a table ---- */

struct walk {
    kl_table_use_fn *visit;
    void *ctx;
    size_t n_nodes;
    bool is_visited[KL_PLAN_STEPS_MAX];
};

static enum kl_rc walk_query(struct walk *w, const struct kl_select *query, const struct kl_expr *const *params,
    const struct kl_query_use *outer);

static enum kl_rc walk_expr(struct walk *w, const struct kl_query_use *use, const struct kl_expr *e) {
    if (e == NULL) {
        return KL_OK;
    }
    if (++w->n_nodes > NODES_MAX) {
        return KL_E_COSTLY;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(walk_expr(w, use, e->args[i]));
    }
    return e->kind == KL_EXPR_KIND_QUERY ? walk_query(w, e->query->select, (const struct kl_expr *const *)e->args, use)
                                         : KL_OK;
}

static enum kl_rc walk_list(struct walk *w, const struct kl_query_use *use, const struct kl_expr *const *e, size_t n) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(walk_expr(w, use, e[i]));
    }
    return KL_OK;
}

static enum kl_rc walk_keys(struct walk *w, const struct kl_query_use *use, const struct kl_order_key *keys, size_t n) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(walk_expr(w, use, keys[i].expr));
    }
    return KL_OK;
}

static enum kl_rc walk_call(struct walk *w, const struct kl_query_use *use, const struct kl_agg *a) {
    KL_TRY(walk_list(w, use, (const struct kl_expr *[]){a->arg, a->second, a->filter}, 3));
    return walk_keys(w, use, a->order, a->n_order);
}

static enum kl_rc walk_stages(struct walk *w, const struct kl_query_use *use, const struct kl_stages *s) {
    for (const struct kl_window *x = s->windows; x < s->windows + s->n_windows; x++) {
        KL_TRY(walk_call(w, use, &x->call));
        KL_TRY(walk_list(w, use, (const struct kl_expr *[]){x->distance, x->start.offset, x->end.offset}, 3));
        KL_TRY(walk_keys(w, use, x->keys, x->n_keys));
    }
    KL_TRY(walk_list(w, use, s->groups.keys, s->groups.n_keys));
    KL_TRY(walk_list(w, use, s->distinct.keys, s->distinct.n_keys));
    return walk_expr(w, use, s->having);
}

static enum kl_rc walk_step(struct walk *w, const struct kl_query_use *use, const struct kl_step *s) {
    w->is_visited[s->number] = true;
    for (const struct kl_policy_filter *f = s->policy_filter; f != NULL; f = f->next) {
        w->n_nodes += f->test->size; /* the visitor reads the policies */
    }
    if (s->table != NULL) {
        KL_TRY(w->visit(w->ctx, &(struct kl_table_use){s, use}));
    }
    for (size_t i = 0; s->table == NULL && i <= s->n_more; i++) {
        KL_TRY(walk_query(w, i == 0 ? s->query : s->more[i - 1], s->outer_params, use));
    }
    KL_TRY(walk_list(w, use, s->outer_params, s->n_outer_params));
    return walk_list(w, use, (const struct kl_expr *[]){s->on, s->filter}, 2);
}

/* Visits all join orders of a query. It must reach the same expressions as kl_mapping__select. */
static enum kl_rc walk_query(struct walk *w, const struct kl_select *query, const struct kl_expr *const *params,
    const struct kl_query_use *outer) {
    for (const struct kl_select *sel = query; sel != NULL; sel = sel->alternative) {
        const struct kl_query_use use = {sel->steps, sel->n_steps, params, outer};
        w->n_nodes += sel->n_steps + 1;
        if (w->n_nodes > NODES_MAX) {
            return KL_E_COSTLY;
        }
        for (size_t i = 0; i < sel->n_steps; i++) {
            KL_TRY(walk_step(w, &use, &sel->steps[i]));
        }
        for (size_t i = 0; i < sel->n_aggs; i++) {
            KL_TRY(walk_call(w, &use, &sel->aggs[i]));
        }
        if (sel->stages != NULL) {
            KL_TRY(walk_stages(w, &use, sel->stages));
        }
        KL_TRY(walk_list(w, &use, sel->output, sel->n_output));
        KL_TRY(walk_keys(w, &use, sel->order, sel->n_order_requested));
        KL_TRY(walk_list(w, &use, (const struct kl_expr *[]){sel->filter, sel->limit, sel->offset}, 3));
    }
    return KL_OK;
}

enum kl_rc kl_fixed__each_table(const struct kl_plan *plan, kl_table_use_fn *visit, void *ctx) {
    static const struct kl_query_use unknown;
    if (plan->table != NULL) {
        const struct kl_step single = kl_shape__single_step(plan);
        return visit(ctx, &(struct kl_table_use){&single, &unknown});
    }

    struct walk w = {.visit = visit, .ctx = ctx};
    KL_TRY(walk_query(&w, plan->select, NULL, NULL));

    /* The remaining steps should be unreachable. Safety does not rely on that: only their own constants count. */
    for (size_t i = 0; i < plan->n_steps; i++) {
        if (!w.is_visited[i] && plan->steps[i]->table != NULL) {
            KL_TRY(visit(ctx, &(struct kl_table_use){plan->steps[i], &unknown}));
        }
    }
    return KL_OK;
}
