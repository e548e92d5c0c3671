/* The comparison keys of expressions (types/conform.h).
 *
 * Comparisons and ORDER BY are built over key nodes, so joins, sorts and DuckDB need no rules for individual types.
 * Operations that return one of the values that they compare, such as GROUP BY and GREATEST, call kl_eval_key. */
#ifndef KL_SQL_EXPR_KEY_H
#define KL_SQL_EXPR_KEY_H

#include "base/steps_scope.h"
#include "sql/expr/node.h"

/* Replaces *e with its key, if that differs from its value. */
enum kl_rc kl_expr_key(struct kl_expr_builder *b, enum kl_key_use use, struct kl_expr **e, struct kl_err *err);
/* Fails if the values of type t cannot be sorted. */
enum kl_rc kl_expr_check_order(struct kl_type t, struct kl_err *err);
/* Replaces *e with the key by which it is sorted. Fails like kl_expr_check_order. */
enum kl_rc kl_expr_sort_key(struct kl_expr_builder *b, const struct kl_expr **e, struct kl_err *err);
/* Returns true if kl_expr_key built the node, whose only argument is then the value. */
bool kl_expr_is_key(const struct kl_expr *e);

/* Coerces n operands that are compared with each other, so that their keys are comparable. Sets *ret_uses_keys
 * to false if the values themselves must be compared. Returns KL_E_TYPE for different enums. */
enum kl_rc kl_expr_match_keys(struct kl_expr_builder *b, enum kl_key_use use, struct kl_expr **operands, size_t n,
    bool *ret_uses_keys, struct kl_err *err);
/* Calls kl_expr_match_keys, and replaces the operands with their keys. */
enum kl_rc kl_expr_operand_keys(
    struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr **operands, size_t n, struct kl_err *err);

/* Replaces *v, a value of type t, with its key, which may borrow from ev->arena. */
static inline enum kl_rc kl_eval_key(
    struct kl_eval *ev, struct kl_type t, enum kl_key_use use, struct kl_val *v, struct kl_err *err) {
    if (!kl_type_has_key(t, use)) {
        return KL_OK;
    }
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    return kl_steps_leave(outer, kl_val_to_key(t, ev->arena, v, err), err);
}

#endif
