/* Equality of jsonb values in constructs that compare bytes, such as IN. Both executors replace each operand by its
 * key (kl_jsonb_key). */
#ifndef KL_SQL_FUNC_JSONB_KEY_H
#define KL_SQL_FUNC_JSONB_KEY_H

#include "sql/expr/node.h"
#include "types/pg_type.h"

#define KL_FUNC_JSONB_KEY "_jsonb_key"

/* Returns true if one of the types is jsonb, and the other is JSON or unknown. */
static inline bool kl_compares_as_jsonb(struct kl_type a, struct kl_type b) {
    return (a.id == KL_T_JSON || a.id == KL_T_NULL) && (b.id == KL_T_JSON || b.id == KL_T_NULL) &&
           (kl_pg_type_id(a) == KL_PG_JSONB || kl_pg_type_id(b) == KL_PG_JSONB);
}

/* Replaces *left and the n expressions of `right` by their keys if they are compared as jsonb. */
enum kl_rc kl_expr_jsonb_keys(
    struct kl_expr_builder *b, struct kl_expr **left, struct kl_expr **right, size_t n, struct kl_err *err);
/* Replaces *e by its key if it is jsonb, or a row in JSON form. */
enum kl_rc kl_expr_grouping_key(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err);

#endif
