/* `value = ANY($1)`, where the parameter is an array as text. It is read once a statement. */
#ifndef KL_SQL_FUNC_IN_ARRAY_H
#define KL_SQL_FUNC_IN_ARRAY_H

#include "sql/expr/expr_in.h"

/* Whether elements that are said to be of this type can be read as the value's type without a loss. */
bool kl_in_array_fits(struct kl_type value, struct kl_type element);
enum kl_rc kl_expr_in_array(
    struct kl_expr_builder *b, struct kl_expr *value, struct kl_expr *array, struct kl_expr **ret, struct kl_err *err);
bool kl_expr_is_in_array(const struct kl_expr *e);
/* The elements of such a node's array. They last as long as what ev->arena has now. */
enum kl_rc kl_in_array_elements(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_expr_set **ret, struct kl_err *err);

#endif
