/* Functions that determine which parts of a row an expression reads. */
#ifndef KL_SQL_EXPR_SLOTS_H
#define KL_SQL_EXPR_SLOTS_H

#include "sql/expr/expr.h"

/* Returns one more than the highest slot (index into the row) that the expression reads, or 0 if it reads none. */
size_t kl_expr_slots_read(const struct kl_expr *e);
/* Returns true if the expression reads the result of an aggregate or window function. */
bool kl_expr_reads_results(const struct kl_expr *e);

#endif
