/* Determines whether the rows of a query have an order on which users can rely. The functions only read the plan. */
#ifndef KL_SQL_EXEC_STEP_ORDER_H
#define KL_SQL_EXEC_STEP_ORDER_H

#include "sql/plan/step.h"

/* Returns true if the step produces its rows in an order that a query without ORDER BY passes on: that of a sorted
 * subquery or view, a function, VALUES or a recursion. */
bool kl_step_is_ordered(const struct kl_step *s);
/* Returns true if the query has sort keys, or passes on the order of a step. */
bool kl_select_is_ordered(const struct kl_select *sel);

#endif
