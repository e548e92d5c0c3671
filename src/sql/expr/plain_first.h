/* The order in which the parts of a condition are tested. */
#ifndef KL_SQL_EXPR_PLAIN_FIRST_H
#define KL_SQL_EXPR_PLAIN_FIRST_H

#include "sql/expr/expr.h"

/* Moves the plain tests of each AND before its other parts, which keep their order. A plain test compares columns and
 * values as they are: it is quick and cannot fail, so that a row which it turns away costs no pattern or function. */
void kl_expr_plain_first(struct kl_expr *condition);

#endif
