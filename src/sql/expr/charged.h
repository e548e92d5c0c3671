/* Operations on values that charge the CPU budget of an evaluation. Each fails if the budget stops the statement. */
#ifndef KL_SQL_EXPR_CHARGED_H
#define KL_SQL_EXPR_CHARGED_H

#include "base/steps_scope.h"
#include "sql/expr/node.h"
#include "types/cost.h"

/* Charges the comparison of two values, either of which may be NULL. */
static inline enum kl_rc kl_eval_charge_cmp(
    struct kl_eval *ev, const struct kl_val *a, const struct kl_val *b, struct kl_err *err) {
    return kl_eval_charge(ev, kl_val_cmp_steps(a, b), err);
}

/* Replaces *v with the result of kl_val_cast_in, which may borrow from ev->arena. */
enum kl_rc kl_eval_cast(struct kl_eval *ev, struct kl_time_settings time, struct kl_type to, enum kl_cast mode,
    struct kl_val *v, struct kl_err *err);

/* Calls kl_eval_cast for an explicit cast, and then kl_val_fit with `mode`. */
enum kl_rc kl_eval_convert(struct kl_eval *ev, struct kl_time_settings time, struct kl_type to, enum kl_cast mode,
    struct kl_val *v, struct kl_err *err);

#endif
