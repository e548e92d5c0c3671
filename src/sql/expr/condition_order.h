/* Reorders the parts of a condition so that cheap tests run first. */
#ifndef KL_SQL_EXPR_CONDITION_ORDER_H
#define KL_SQL_EXPR_CONDITION_ORDER_H

#include "sql/expr/expr.h"

/* Returns true if e is a plain test, as defined below. */
bool kl_expr_is_plain_test(const struct kl_expr *e);
/* Moves the plain tests of each AND in front of its other arguments, which keep their relative order. A plain test
 * compares columns and values directly. It is fast and cannot fail, and a row that it rejects needs no pattern match or
 * function call. The arguments for which `may_write` is true move to the end. */
void kl_expr_order_conditions(struct kl_expr *condition, bool (*may_write)(const struct kl_expr *e));

#endif
