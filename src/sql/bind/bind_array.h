/* Binds the array syntax of PostgreSQL's parse tree. The expressions are allocated in the binder's arena, and
 * `bind` binds the operands. */
#ifndef KL_SQL_BIND_BIND_ARRAY_H
#define KL_SQL_BIND_BIND_ARRAY_H

#include "sql/bind/binder.h"
#include "sql/func/array.h"

/* Binds ARRAY[...]. `to` is the array type of a directly enclosing cast, or KL_T_NULL. */
enum kl_rc kl_sql__bind_array(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__AArrayExpr *a,
    struct kl_type to, struct kl_expr **ret, struct kl_err *err);
/* Binds a cast whose type name has array bounds. */
enum kl_rc kl_sql__bind_array_cast(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__TypeCast *c, struct kl_expr **ret, struct kl_err *err);
/* Applies n subscripts or slices to *e. Returns KL_E_UNSUPPORTED if an item selects a field or *e is not an array. */
enum kl_rc kl_sql__bind_subscripts(struct kl_binder *b, kl_sql__bind_fn *bind, PgQuery__Node *const *items, size_t n,
    struct kl_expr **e, struct kl_err *err);
/* Binds `x op ANY (array)` or ALL. If the array is the same for all rows, `= ANY` can use an index. */
enum kl_rc kl_sql__bind_quantified(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__AExpr *e,
    struct kl_slice op, struct kl_expr **ret, struct kl_err *err);

#endif
