/* Adds steps and subqueries (plan/step.h) to a plan that is being bound. */
#ifndef KL_SQL_BIND_ACCESS_STEP_H
#define KL_SQL_BIND_ACCESS_STEP_H

#include "sql/exec/exec.h"
#include "sql/plan/step.h"

/* Adds a step (one source of rows in a join) to the plan and determines whether it can be materialized. Call this once
 * per step, after all other fields are set and the step is at its final address in the plan's arena. The plan takes a
 * reference to the step's table. Fails with KL_E_UNSUPPORTED if the plan has too many steps. */
enum kl_rc kl_sql__add_step(
    const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_step *step, struct kl_err *err);

/* Creates a node that reads outer parameter number `index` of the enclosing query. */
enum kl_rc kl_sql__outer_param(struct kl_expr_builder *b, unsigned index, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err);

struct kl_subquery_input {
    enum kl_expr_query_kind kind;
    const struct kl_select *select; /* the subquery; it has one column for VALUE, and n_left columns for ANY and ALL */
    /* outer parameters of the subquery; like `left`, they are bound in the enclosing scope */
    struct kl_expr *const *outer_params;
    size_t n_outer_params;
    struct kl_expr *const *left; /* for ANY and ALL, the operands that are compared with each row of the subquery */
    size_t n_left;
    struct kl_slice op;
    bool is_volatile; /* true if the subquery contains a volatile expression */
    int position;
};
/* Creates the expression node for a subquery and assigns it a number in the plan. Fails with KL_E_UNSUPPORTED if the
 * plan has too many subqueries. */
enum kl_rc kl_sql__add_subquery(struct kl_expr_builder *b, struct kl_plan *plan, const struct kl_subquery_input *in,
    struct kl_expr **ret, struct kl_err *err);

#endif
