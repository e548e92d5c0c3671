/* Binds set-returning functions in the select list, ORDER BY, GROUP BY and DISTINCT ON.
 *
 * A call is first bound as a placeholder node, so that the other clauses treat it like any function. Once the query is
 * complete, the calls become LATERAL relations after all others. Calls at the same nesting level share a relation,
 * because they advance together, as in PostgreSQL.
 *
 * Calls in GROUP BY or in the keys of a window expand the input rows. Other calls expand the result of grouping and
 * windows, so such a query is split into an inner query that combines rows and an outer query that has the calls. */
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_list.h"

static bool has_call(struct kl_planner *p, const struct kl_expr *e) {
    bool has = e != NULL && kl_expr__is_set_call(e);
    p->work++;
    for (uint32_t i = 0; e != NULL && !has && i < e->n_args; i++) {
        has = has_call(p, e->args[i]);
    }
    return has;
}

/* ---- converting calls to relations ---- */

/* The distinct calls in some clauses of a query. */
struct calls {
    struct kl_mapping mapping; /* replaces each call with its value */
    struct call {
        const struct kl_expr *placeholder;
        struct kl_expr *value;
        size_t level; /* 1 if the arguments contain no calls */
    } list[KL_LIST_CALLS_MAX];
    size_t n, n_levels;
};

static const struct call *find_call(const struct calls *c, const struct kl_expr *e) {
    for (size_t i = 0; kl_expr__is_set_call(e) && i < c->n; i++) {
        c->mapping.planner->work += e->size / 8;
        if (kl_sql__same_expr(c->list[i].placeholder, e)) {
            return &c->list[i];
        }
    }
    return NULL;
}

static enum kl_rc to_value(struct kl_mapping *m, const struct kl_expr *e, const struct kl_expr **ret) {
    const struct call *call = find_call(KL_CONTAINER_OF(m, struct calls, mapping), e);
    *ret = call != NULL ? call->value : NULL;
    return KL_OK;
}

/* Adds the calls in e to c, and raises *level to the highest of their levels. */
static enum kl_rc collect(struct calls *c, const struct kl_expr *e, size_t *level) {
    struct kl_planner *p = c->mapping.planner;
    size_t below = 0;
    KL_TRY(kl_planner__charge(p, 1));
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(collect(c, e->args[i], &below));
    }
    if (below > 0 &&
        (e->kind == KL_EXPR_KIND_CASE || (e->kind == KL_EXPR_KIND_CALL && e->func->flags & KL_FUNC_COALESCE))) {
        return kl_sql__no_set_calls("CASE or COALESCE", p->err);
    }
    *level = KL_MAX(*level, below + kl_expr__is_set_call(e));
    if (!kl_expr__is_set_call(e) || find_call(c, e) != NULL) {
        return KL_OK;
    }
    if (c->n == KL_LIST_CALLS_MAX) {
        return kl_fail(
            p->err, KL_E_TOO_LARGE, "a query can call at most %d set-returning functions", KL_LIST_CALLS_MAX);
    }
    c->list[c->n++] = (struct call){.placeholder = e, .level = below + 1};
    return KL_OK;
}

/* Adds the relation for the calls of one level, and sets their values. */
static enum kl_rc add_level(struct kl_select_scope *s, struct calls *c, size_t level) {
    struct kl_planner *p = s->planner;
    struct kl_list *lists = KL_ARENA_ARRAY(&p->scratch, struct kl_list, c->n);
    struct kl_relation *r;
    size_t n = 0;
    bool is_volatile = false;
    KL_TRY_ALLOC(lists != NULL, p->err);
    for (size_t i = 0; i < c->n; i++) {
        const struct kl_expr *e = c->list[i].placeholder;
        if (c->list[i].level == level) {
            KL_TRY(kl_mapping__expr(&c->mapping, &e));
            KL_TRY(
                kl_sql__build_list(s, (const struct kl_list_function *)e->func, e->args, e->n_args - 1, &lists[n++]));
            is_volatile |= kl_expr_volatile(e);
        }
    }
    KL_TRY(kl_planner__new_list(p, lists, n, is_volatile, &r));
    r->needs |= s->query->provides;
    for (size_t i = 0, first = 0; i < c->n; i++) {
        const struct kl_expr *e = c->list[i].placeholder;
        if (c->list[i].level == level) {
            size_t column = first + (size_t)e->args[e->n_args - 1]->value.i;
            KL_TRY(kl_planner__variable(p, r, column, e->type, true, &c->list[i].value));
            first += lists++->call.width;
        }
    }
    return kl_query__add(p, s->query, r, false);
}

/* Converts the collected calls to relations, replaces them throughout the query, and empties c. */
static enum kl_rc expand(struct kl_select_scope *s, struct calls *c) {
    for (size_t level = 1; level <= c->n_levels; level++) {
        KL_TRY(add_level(s, c, level));
    }
    KL_TRY(kl_mapping__select(&c->mapping, &s->query->select));
    c->n = c->n_levels = 0;
    return KL_OK;
}

/* Collects the calls that expand the input of grouping and windows. */
static enum kl_rc collect_inputs(struct calls *c, const struct kl_stages *stages) {
    struct kl_planner *p = c->mapping.planner;
    if (has_call(p, stages->having)) {
        return kl_sql__no_set_calls("HAVING", p->err);
    }
    for (size_t i = 0; i < stages->groups.n_keys; i++) {
        KL_TRY(collect(c, stages->groups.keys[i], &c->n_levels));
    }
    size_t n_grouped = c->n;
    for (size_t i = 0; i < stages->n_windows; i++) {
        const struct kl_window *w = &stages->windows[i];
        bool in_order = false;
        for (size_t k = 0; k < w->call.n_order; k++) {
            in_order |= has_call(p, w->call.order[k].expr);
        }
        if (in_order || has_call(p, w->call.arg) || has_call(p, w->call.second) || has_call(p, w->call.filter) ||
            has_call(p, w->distance) || has_call(p, w->start.offset) || has_call(p, w->end.offset)) {
            return kl_sql__no_set_calls("window functions", p->err);
        }
        for (size_t k = 0; k < w->n_keys; k++) {
            KL_TRY(collect(c, w->keys[k].expr, &c->n_levels));
        }
    }
    return stages->grouped && c->n > n_grouped ? kl_sql__no_set_calls("the windows of a grouped query", p->err) : KL_OK;
}

/* Replaces the contents of c with the calls in ORDER BY, DISTINCT and the select list. Sets *ret_in_keys if the first
 * two have any. */
static enum kl_rc collect_results(struct calls *c, const struct kl_select *sel, bool *ret_in_keys) {
    c->n = c->n_levels = 0;
    for (size_t i = 0; i < sel->n_order; i++) {
        KL_TRY(collect(c, sel->order[i].expr, &c->n_levels));
    }
    for (size_t i = 0; sel->stages != NULL && i < sel->stages->distinct.n_keys; i++) {
        KL_TRY(collect(c, sel->stages->distinct.keys[i], &c->n_levels));
    }
    *ret_in_keys = c->n > 0;
    for (size_t i = 0; i < sel->n_output; i++) {
        KL_TRY(collect(c, sel->output[i], &c->n_levels));
    }
    return KL_OK;
}

/* ---- splitting a query that combines rows ---- */

#define INNER_OUTPUTS_MAX 1664

struct splitting {
    struct kl_mapping mapping;
    struct kl_relation *relation;
    struct kl_select *inner;
    struct kl_sink_col *cols;
};

/* Makes an expression an output of the inner query, unless it must be evaluated for each expanded row. */
static enum kl_rc to_inner_output(struct kl_mapping *m, const struct kl_expr *e, const struct kl_expr **ret) {
    const struct splitting *split = KL_CONTAINER_OF(m, struct splitting, mapping);
    struct kl_select *inner = split->inner;
    struct kl_expr *variable;
    size_t i = 0;
    if (has_call(m->planner, e) || (kl_expr_volatile(e) && e->n_args > 0)) {
        return KL_OK;
    }
    while (i < inner->n_output && !kl_sql__same_expr(inner->output[i], e)) {
        i++;
    }
    KL_TRY(kl_planner__charge(m->planner, i));
    if (i == INNER_OUTPUTS_MAX) {
        return kl_fail(m->planner->err, KL_E_TOO_LARGE, "a select list can have at most %d entries", INNER_OUTPUTS_MAX);
    }
    inner->output[i] = e;
    split->cols[i] = (struct kl_sink_col){.name = KL_S(""), .type = e->type};
    inner->n_output = KL_MAX(inner->n_output, i + 1);
    KL_TRY(kl_planner__variable(m->planner, split->relation, i, e->type, true, &variable));
    *ret = variable;
    return KL_OK;
}

/* Moves DISTINCT to the outer query, and removes the ORDER BY of the inner one. Its stages must be a private copy. */
static enum kl_rc move_distinct(struct kl_planner *p, struct kl_select *inner, struct kl_select *outer) {
    struct kl_stages *from = (struct kl_stages *)inner->stages, *to = KL_ARENA_NEW(&p->scratch, struct kl_stages);
    KL_TRY_ALLOC(to != NULL, p->err);
    inner->n_order = inner->n_order_requested = 0;
    if (from == NULL) {
        return KL_OK;
    }
    to->distinct = from->distinct;
    outer->stages = to->distinct.n_keys > 0 ? to : NULL;
    from->distinct = (struct kl_grouping){0};
    from->groups.n_order = 0;
    for (size_t i = 0; i < from->n_windows; i++) {
        ((struct kl_window *)from->windows)[i].is_order_prefix = from->windows[i].n_keys == 0;
    }
    return KL_OK;
}

/* Moves FROM, WHERE, grouping and windows into an inner query, and DISTINCT ON as well if `distinct_first` is set. */
static enum kl_rc split_query(struct kl_planner *p, struct kl_query_block *q, bool distinct_first) {
    struct splitting split = {.mapping = {.planner = p, .node = to_inner_output}};
    struct kl_query_block *inner;
    KL_TRY(kl_planner__new_query(p, q, &inner));
    KL_TRY(kl_planner__new_relation(p, NULL, inner, &split.relation));
    struct kl_select *sel = split.inner = &inner->select;
    *q = (struct kl_query_block){.select = *sel};
    q->select.n_aggs = 0;
    q->select.stages = NULL;
    q->select.limit = q->select.offset = NULL;
    if (!distinct_first) {
        KL_TRY(move_distinct(p, sel, &q->select));
    }
    sel->n_output = 0;
    sel->output = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, INNER_OUTPUTS_MAX);
    sel->cols = split.cols = KL_ARENA_ARRAY(&p->scratch, struct kl_sink_col, INNER_OUTPUTS_MAX);
    KL_TRY_ALLOC(sel->output != NULL && sel->cols != NULL, p->err);
    KL_TRY(kl_mapping__select(&split.mapping, &q->select));
    q->select.limit = sel->limit;
    q->select.offset = sel->offset;
    sel->limit = sel->offset = NULL;
    return kl_query__add(p, q, split.relation, false);
}

enum kl_rc kl_sql__expand_set_calls(struct kl_select_scope *s) {
    struct kl_planner *p = s->planner;
    const struct kl_select *sel = &s->query->select;
    struct calls *c = KL_ARENA_NEW(&p->scratch, struct calls);
    bool in_keys;
    KL_TRY_ALLOC(c != NULL, p->err);
    c->mapping = (struct kl_mapping){.planner = p, .node = to_value};
    if (sel->stages != NULL) {
        KL_TRY(collect_inputs(c, sel->stages));
        KL_TRY(expand(s, c));
    }
    KL_TRY(collect_results(c, sel, &in_keys));
    const struct kl_stages *stages = sel->stages;
    bool combines = sel->n_aggs > 0 || (stages != NULL && (stages->grouped || stages->n_windows > 0));
    /* PostgreSQL postpones the calls until after ORDER BY and DISTINCT ON if it can, but only if there is a sort. */
    bool distinct_first = stages != NULL && stages->distinct.n_keys > 0 && sel->n_order > 0 && !in_keys;
    if (c->n > 0 && (combines || distinct_first)) {
        KL_TRY(split_query(p, s->query, distinct_first));
        KL_TRY(collect_results(c, sel, &in_keys));
    }
    return expand(s, c);
}
