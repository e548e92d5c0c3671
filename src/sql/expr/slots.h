/* What an expression reads of its row. */
#ifndef KL_SQL_EXPR_SLOTS_H
#define KL_SQL_EXPR_SLOTS_H

#include "sql/expr/expr.h"

/* The number of slots up to the last one that it reads. */
size_t kl_expr_slots_read(const struct kl_expr *e);
/* Whether it reads the result of an aggregate or window function. */
bool kl_expr_reads_results(const struct kl_expr *e);

#endif
