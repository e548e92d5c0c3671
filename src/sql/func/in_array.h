/* Implements `value = ANY($1)`, where the array is the same for all rows. The array is sorted once per
 * statement. */
#ifndef KL_SQL_FUNC_IN_ARRAY_H
#define KL_SQL_FUNC_IN_ARRAY_H

#include "sql/expr/expr_in.h"

/* Returns true if array elements of the declared type `element` can be used as the type `value` without loss. */
bool kl_in_array_fits(struct kl_type value, struct kl_type element);
/* Builds the boolean expression `value = ANY(array)` in the builder's arena. `array` must not depend on the
 * row. */
enum kl_rc kl_expr_in_array(
    struct kl_expr_builder *b, struct kl_expr *value, struct kl_expr *array, struct kl_expr **ret, struct kl_err *err);
/* Returns true if the expression was built by kl_expr_in_array. */
bool kl_expr_is_in_array(const struct kl_expr *e);
/* Returns the sorted elements of the array of a kl_expr_in_array node. The set is valid as long as the current contents
 * of ev->arena are. Fails if the array cannot be evaluated. */
enum kl_rc kl_in_array_elements(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_expr_set **ret, struct kl_err *err);

#endif
