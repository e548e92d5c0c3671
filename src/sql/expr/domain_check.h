/* Checks a value against the constraints of a domain, in a cast or in an assignment to a variable. Any thread. */
#ifndef KL_SQL_EXPR_DOMAIN_CHECK_H
#define KL_SQL_EXPR_DOMAIN_CHECK_H

#include "catalog/domain.h"
#include "sql/expr/node.h"

struct kl_domain_check {
    struct kl_func func; /* identifies the domain in a node */
    const struct kl_user_type *type;
    uint8_t flags; /* KL_EXPR_STATEMENT if a condition reads the clock or the session */
    /* The bound constraints, in the order of kl_domain_constraint. They read a row that consists of the value. */
    struct kl_expr *conditions[1 + KL_DOMAIN_CHECKS_MAX];
};

/* Returns KL_E_CONSTRAINT if a value of the base type violates a constraint. */
enum kl_rc kl_domain_check_value(
    const struct kl_domain_check *check, const struct kl_eval *ev, const struct kl_val *value, struct kl_err *err);
/* Converts *e to the base type, and wraps it in a node that checks its value. The node borrows `check`. */
enum kl_rc kl_expr_to_domain(struct kl_expr_builder *b, const struct kl_domain_check *check, enum kl_cast mode,
    int position, struct kl_expr **e, struct kl_err *err);
/* Returns the domain that all n expressions have, or NULL. `n` is at least 1. */
const struct kl_user_type *kl_expr_common_domain(struct kl_expr *const *exprs, size_t n);
/* Labels *e with a domain or NULL, without checking its values. Nodes can be shared, so a change creates a copy. */
enum kl_rc kl_expr_set_domain(
    struct kl_expr_builder *b, const struct kl_user_type *domain, struct kl_expr **e, struct kl_err *err);

#endif
