/* The wrappers that kl_expr__finish may put around the evaluation function of a node. They test for NULL arguments, or
 * charge the CPU budget, and then call kl_expr.rest. */
#ifndef KL_SQL_EXPR_WRAPPER_H
#define KL_SQL_EXPR_WRAPPER_H

#include "sql/expr/node.h"

/* Returns the node's evaluation function without any wrapper. Use it to identify a node by its function. */
kl_expr_eval_fn *kl_expr__function(const struct kl_expr *e);
/* Makes a deep node charge each of its evaluations, and returns e. The timeout then ends an expression even if it does
 * more work than its size suggests. Call it again after increasing the depth of a copy. */
struct kl_expr *kl_expr__charge_if_deep(struct kl_expr *e);

#endif
