/* Expressions as text, for those who know more about them than this folder does. */
#ifndef KL_SQL_EXPR_PRINT_H
#define KL_SQL_EXPR_PRINT_H

#include "sql/expr/expr.h"

struct kl_expr_names {
    const struct kl_slice *slots; /* of the first n */
    size_t n;
    /* Prints a given value or a subquery of the statement; may be NULL. */
    void (*print)(void *ctx, const struct kl_expr *e, struct kl_buf *out);
    void *ctx;
};
void kl_expr_print_with(const struct kl_expr *e, const struct kl_expr_names *names, struct kl_buf *out);

#endif
