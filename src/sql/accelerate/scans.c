/* Plans the scans that feed DuckDB. The access paths of the native plan cannot be reused, because they read values from
 * the outer rows of a nested loop. DuckDB applies all conditions again, so a scan may return too many rows. */
#include "sql/accelerate/printer.h"

#define RESTRICTIONS_MAX 64

/* ---- conditions on one relation ---- */

/* Returns true if e compares a variable with values that are the same for all rows. */
static bool bounds_variable(const struct kl_expr *e, const struct kl_expr *variable) {
    bool does = (e->kind == KL_EXPR_KIND_CMP || e->kind == KL_EXPR_KIND_IN || e->kind == KL_EXPR_KIND_BETWEEN) &&
                e->args[0]->kind == KL_EXPR_KIND_SLOT && e->args[0]->index == variable->index;
    for (uint32_t i = 1; does && i < e->n_args; i++) {
        does = !(e->args[i]->flags & (KL_EXPR_ROW | KL_EXPR_QUERY | KL_EXPR_VOLATILE));
    }
    return does;
}

/* Given that `own` equals `other`, applies the bounds that this query or an enclosing one has for `other` to `own`. */
static enum kl_rc copy_bounds(struct kl_planner *planner, const struct kl_print_scope *s, struct kl_expr *own,
    const struct kl_expr *other, struct kl_conditions *to) {
    for (; s != NULL; s = s->input != NULL ? s->input : s->outer) {
        KL_TRY(kl_planner__charge(planner, s->where.n));
        for (size_t i = 0; i < s->where.n && to->n < RESTRICTIONS_MAX; i++) {
            struct kl_expr *copy;
            if (bounds_variable(s->where.list[i].expr, other)) {
                KL_TRY(kl_planner__copy_node(planner, s->where.list[i].expr, &copy));
                copy->args[0] = own;
                KL_TRY(kl_conditions__add(planner, to, copy));
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl_print__restrictions(struct kl_planner *planner, const struct kl_print_scope *s,
    const struct kl_relation *r, struct kl_conditions join, struct kl_conditions *ret) {
    *ret = (struct kl_conditions){0};
    for (size_t i = 0; i < join.n && ret->n < RESTRICTIONS_MAX; i++) {
        const struct kl_expr *e = join.list[i].expr;
        if (!(join.list[i].reads & r->provides) || e->flags & (KL_EXPR_QUERY | KL_EXPR_VOLATILE)) {
            continue;
        }
        if (!(join.list[i].reads & ~r->provides)) {
            KL_TRY(kl_conditions__append(planner, ret, (struct kl_conditions){&join.list[i], 1}));
        } else if (e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ && e->args[0]->kind == KL_EXPR_KIND_SLOT &&
                   e->args[1]->kind == KL_EXPR_KIND_SLOT &&
                   kl_sql__compares_exactly(e->args[0]->type, e->args[1]->type)) {
            int own = kl_variable_is_of(e->args[1]->index, r->provides);
            KL_TRY(copy_bounds(planner, s, e->args[own], e->args[!own], ret));
        }
    }
    return KL_OK;
}

/* ---- scans ---- */

static enum kl_rc to_slot(struct kl_mapping *m, const struct kl_expr *variable, const struct kl_expr **ret) {
    return kl_expr_slot(m->planner->eb, kl_variable_column(variable->index), variable->type, kl_expr_nullable(variable),
        (struct kl_expr **)ret, m->planner->err);
}

enum kl_rc kl_print__plan_scan(
    struct kl_planner *planner, const struct kl_relation *r, struct kl_conditions c, struct kl_plan_scan *ret) {
    struct kl_plan *plan = planner->top->plan;
    struct kl_mapping mapping = {.planner = planner, .variable = to_slot};
    size_t n = r->table->n_cols + 2;
    int16_t *slots = KL_ARENA_ARRAY(&plan->arena, int16_t, n);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(&plan->arena, struct kl_sink_col, n);
    struct kl_expr *list[RESTRICTIONS_MAX], *filter;
    KL_TRY_ALLOC(slots != NULL && cols != NULL, planner->err);
    for (size_t i = 0; i < n; i++) {
        slots[i] = (int16_t)kl_sql__nth_column(r->table, i);
        cols[i] = kl_sql__sink_col(r->table, slots[i]);
    }
    *ret = (struct kl_plan_scan){.table = r->table,
        .slots = slots,
        .cols = cols,
        .n_slots = n,
        .policy_filter = planner->policy_filters[r->number]};

    for (size_t i = 0; i < c.n; i++) {
        list[i] = c.list[i].expr;
        KL_TRY(kl_mapping__expr(&mapping, (const struct kl_expr **)&list[i]));
    }
    KL_TRY(kl_sql__combine_conditions(planner->eb, KL_EXPR_AND, list, c.n, &filter, planner->err));
    const struct kl_access_input in = {.as_of = planner->top->ctx->as_of,
        .misses_constants = planner->top->ctx->misses_constants,
        .table = r->table,
        .slots = slots,
        .n_slots = n,
        .filter = filter,
        .n_filter_slots = n,
        .policy_filter = ret->policy_filter,
        .plan = plan,
        .arena = &plan->arena};
    return kl_sql__choose_access(&in, &ret->access, planner->err);
}
