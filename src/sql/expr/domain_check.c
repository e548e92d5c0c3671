/* The node that checks the constraints of a domain. See domain_check.h. */
#include "sql/expr/domain_check.h"

enum kl_rc kl_domain_check_value(
    const struct kl_domain_check *check, const struct kl_eval *ev, const struct kl_val *value, struct kl_err *err) {
    struct kl_eval inner = *ev;
    inner.row = value;
    for (size_t i = 0; i < kl_domain_n_constraints(check->type->domain); i++) {
        struct kl_val holds;
        KL_TRY(kl_expr_eval(check->conditions[i], &inner, &holds, err));
        if (!holds.null && !holds.b) {
            const struct kl_check violated = kl_domain_constraint(check->type, i);
            return kl_domain_fail(&violated, err);
        }
    }
    return KL_OK;
}

static enum kl_rc eval_check(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    return kl_domain_check_value((const struct kl_domain_check *)e->func, ev, ret, err);
}

enum kl_rc kl_expr_to_domain(struct kl_expr_builder *b, const struct kl_domain_check *check, enum kl_cast mode,
    int position, struct kl_expr **e, struct kl_err *err) {
    const struct kl_domain *domain = check->type->domain;
    if (mode == KL_CAST_EXPLICIT) {
        KL_TRY(kl_expr_cast(b, *e, domain->base, position, e, err));
    } else {
        KL_TRY(kl_expr_convert(b, e, domain->base, mode, position, err));
    }

    struct kl_expr *node;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, (*e)->type, e, 1, &node, err));
    node->func = &check->func;
    node->eval = eval_check;
    node->flags |= check->flags;
    for (size_t i = 0; i < kl_domain_n_constraints(domain); i++) {
        node->size += check->conditions[i]->size;
    }
    *e = kl_expr__finish(b, node);
    return KL_OK;
}

const struct kl_user_type *kl_expr_common_domain(struct kl_expr *const *exprs, size_t n) {
    for (size_t i = 1; i < n; i++) {
        if (!kl_user_type_same(exprs[0]->domain, exprs[i]->domain)) {
            return NULL;
        }
    }
    return exprs[0]->domain;
}

enum kl_rc kl_expr_set_domain(
    struct kl_expr_builder *b, const struct kl_user_type *domain, struct kl_expr **e, struct kl_err *err) {
    if ((*e)->domain == domain) {
        return KL_OK;
    }
    struct kl_expr *copy = KL_ARENA_NEW(b->arena, struct kl_expr);
    KL_TRY_ALLOC(copy != NULL, err);
    *copy = **e;
    copy->domain = domain;
    *e = copy;
    return KL_OK;
}
