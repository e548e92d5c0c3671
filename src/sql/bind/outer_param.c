/* Implements kl_sql__outer_param (access/step.h). It is separate from access/step.c, which depends on the binder of
 * expressions. */
#include "sql/bind/access/step.h"
#include "sql/expr/node.h"

static enum kl_rc eval_outer_param(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    *ret = ev->outer_params[e->index];
    return KL_OK;
}

enum kl_rc kl_sql__outer_param(struct kl_expr_builder *b, unsigned index, struct kl_type type, bool nullable,
    struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_OUTER_PARAM, type, NULL, 0, ret, err));
    (*ret)->eval = eval_outer_param;
    (*ret)->index = index;
    (*ret)->flags = KL_EXPR_STATEMENT | KL_EXPR_OUTER_PARAM | (nullable ? KL_EXPR_NULLABLE : 0);
    return KL_OK;
}
