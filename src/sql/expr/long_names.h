/* Truncates values of type name to 63 bytes, as PostgreSQL does. Any thread. */
#ifndef KL_SQL_EXPR_LONG_NAMES_H
#define KL_SQL_EXPR_LONG_NAMES_H

#include "sql/expr/expr.h"

/* Converts *e to a truncated name. An array of names is flattened, and its elements are truncated. */
enum kl_rc kl_expr_to_name(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err);
/* Truncates the literals, parameters and variables with which *name is compared, if it has the type name. It
 * is then truncated too, because the catalog has some longer names. */
enum kl_rc kl_expr_truncate_names(
    struct kl_expr_builder *b, struct kl_expr **name, struct kl_expr **others, size_t n, struct kl_err *err);

#endif
