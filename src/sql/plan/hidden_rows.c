/* The functions only read the plan, so any thread can call them. */
#include "sql/plan/hidden_rows.h"

#include "sql/expr/node.h"
#include "sql/plan/policy_filter.h"
#include "sql/plan/step.h"

static bool is_always_true(const struct kl_expr *e) {
    if (e->kind != KL_EXPR_KIND_LOGIC || e->op == KL_EXPR_NOT) {
        return e->kind == KL_EXPR_KIND_CONST && !e->value.null && e->value.b;
    }
    uint32_t n_true = 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        n_true += is_always_true(e->args[i]);
    }
    return e->op == KL_EXPR_OR ? n_true > 0 : n_true == e->n_args;
}

bool kl_policy_filter_hides_rows(const struct kl_policy_filter *filter) {
    while (filter != NULL && is_always_true(filter->test)) {
        filter = filter->next;
    }
    return filter != NULL;
}

bool kl_plan_hides_rows(const struct kl_plan *p) {
    bool hides = kl_policy_filter_hides_rows(p->policy_filter);
    for (size_t i = 0; !hides && i < p->n_steps; i++) {
        hides = kl_policy_filter_hides_rows(p->steps[i]->policy_filter);
    }
    return hides;
}

bool kl_policy_filter_depends_on_row(const struct kl_policy_filter *filter) {
    while (filter != NULL && (filter->n_cols == 0 || is_always_true(filter->test))) {
        filter = filter->next;
    }
    return filter != NULL;
}

bool kl_access_is_policy_set(const struct kl_access_path *p) {
    return p->in_set != NULL && p->in_set->kind == KL_EXPR_KIND_SUBQUERY && p->n_eq + p->n_eq_after + p->n_bounds == 0;
}
