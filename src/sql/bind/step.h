/* Adds steps and subqueries (plan/step.h) to a plan that is being bound. */
#ifndef KL_SQL_BIND_STEP_H
#define KL_SQL_BIND_STEP_H

#include "sql/exec/exec.h"
#include "sql/plan/step.h"

/* Once for every step, when all else in it is set and it lies where it stays, in the plan's arena. The plan counts its
 * table. KL_E_UNSUPPORTED: there are too many. */
enum kl_rc kl_sql__add_step(struct kl_plan *plan, struct kl_step *step, struct kl_err *err);

/* Value number `index` of those that the query is given. */
enum kl_rc kl_sql__given_value(struct kl_expr_builder *b, unsigned index, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err);

struct kl_subquery_input {
    enum kl_expr_query_kind kind;
    const struct kl_select *select; /* VALUE: has one column; ANY, ALL: n_left */
    struct kl_expr *const *given;   /* in the scope around it, like `left` */
    size_t n_given;
    struct kl_expr *const *left; /* ANY, ALL: `(left..) op (a row of the query)` */
    size_t n_left;
    struct kl_slice op;
    bool is_volatile; /* something in the query is */
    int position;
};
/* The node of a subquery. KL_E_UNSUPPORTED: there are too many. */
enum kl_rc kl_sql__add_subquery(struct kl_expr_builder *b, struct kl_plan *plan, const struct kl_subquery_input *in,
    struct kl_expr **ret, struct kl_err *err);

#endif
