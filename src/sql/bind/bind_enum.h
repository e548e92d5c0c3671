/* Binds the operations that depend on an enum type; see bind_enum.c. "Enum" includes arrays of enums. New nodes are
 * allocated in the binder's arena. */
#ifndef KL_SQL_BIND_BIND_ENUM_H
#define KL_SQL_BIND_BIND_ENUM_H

#include "sql/bind/binder.h"

/* Returns the enum type that a type name refers to, or NULL. An unqualified lowercase name of a built-in type never
 * refers to an enum. Without b->ctx, as in a CHECK constraint, only the types of the table's columns are found. */
const struct kl_enum *kl_sql__enum_of_type(const struct kl_binder *b, const PgQuery__TypeName *t);
/* Gives *e an enum type, or none if `type` is NULL, without validation. A node that must change is copied. */
enum kl_rc kl_sql__set_enum(struct kl_binder *b, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err);
/* Casts *e, which is text or an array of text, to an enum. If `type` is NULL, *e only loses its enum type. */
enum kl_rc kl_sql__enum_cast(struct kl_binder *b, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err);
/* Returns KL_E_TYPE if the list has different enums. `construct` is a name such as "CASE", or NULL for an operator. */
enum kl_rc kl_sql__enum_check(
    struct kl_binder *b, struct kl_expr *const *list, size_t n, const char *construct, struct kl_err *err);
/* Prepares the alternative results of a construct such as CASE. Rejects different enums. If the list has typed text,
 * its enums become text. Otherwise its untyped values are cast to the enum. */
enum kl_rc kl_sql__enum_unify(
    struct kl_binder *b, struct kl_expr **list, size_t n, const char *construct, struct kl_err *err);
/* Replaces n expressions with the positions of their labels, if any of them is an enum. */
enum kl_rc kl_sql__enum_positions(struct kl_binder *b, struct kl_expr **list, size_t n, struct kl_err *err);
/* Prepares the operands of a comparison if one is an enum. For = and <>, an untyped operand is validated, and an index
 * remains usable. For <, <=, > and >=, both become positions. Rejects different enums. */
enum kl_rc kl_sql__enum_operands(
    struct kl_binder *b, enum kl_expr_opcode op, struct kl_expr **l, struct kl_expr **r, struct kl_err *err);
/* Returns the enum type of an aggregate's result, or NULL. Changes min and max to take and return positions. */
enum kl_rc kl_sql__enum_aggregate(
    struct kl_binder *b, struct kl_agg *agg, const struct kl_enum **ret, struct kl_err *err);
/* Converts *e, which holds labels or their positions, to an enum. Does nothing if `type` is NULL. */
enum kl_rc kl_sql__enum_result(struct kl_binder *b, const struct kl_enum *type, struct kl_expr **e, struct kl_err *err);

#endif
