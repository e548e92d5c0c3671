/* Keeps a query of deleted rows from using the NULL that replaces a dropped value (types/dropped_value.h). The query
 * fails if its result depends on such a value. A caller who is subject to policies cannot run it at all, so the error
 * reveals no hidden row. Runs on the query's thread. */
#ifndef KL_SQL_EXEC_DROPPED_H
#define KL_SQL_EXEC_DROPPED_H

#include "sql/expr/expr.h"

/* Returns a dropped value in `row` that the expression reads, or NULL if there is none. */
const struct kl_val *kl_dropped__find(const struct kl_expr *e, const struct kl_val *row);
/* Fails with KL_E_EXEC if one of the values is dropped. */
enum kl_rc kl_dropped__check(const struct kl_val *vals, size_t n, struct kl_err *err);
/* Works like kl_expr_test_row, but fails if the operands of AND and OR that read no dropped value do not decide. */
enum kl_rc kl_dropped__test_row(const struct kl_expr *filter, struct kl_eval *ev, bool *ret, struct kl_err *err);

#endif
