/* Prints expressions for callers that can supply column names and print subqueries. */
#ifndef KL_SQL_EXPR_PRINT_H
#define KL_SQL_EXPR_PRINT_H

#include "sql/expr/expr.h"

struct kl_expr_names {
    const struct kl_slice *slots; /* column names for the first n positions of the row */
    size_t n;
    /* An optional callback that prints a subquery or a reference to a column of an enclosing query. */
    void (*print)(void *ctx, const struct kl_expr *e, struct kl_buf *out);
    void *ctx;
    const struct kl_val *params; /* values to print in place of the first n_params parameters */
    size_t n_params;
};
/* Appends the expression to `out` as SQL, using the specified names. */
void kl_expr_print_with(const struct kl_expr *e, const struct kl_expr_names *names, struct kl_buf *out);

#endif
