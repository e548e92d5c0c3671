/* Reorders conditions so that direct comparisons of columns and values run before expensive tests. See
 * condition_order.h. */
#include "sql/expr/condition_order.h"
#include "sql/expr/node.h"

bool kl_expr_is_plain_test(const struct kl_expr *e) {
    bool is = e->kind == KL_EXPR_KIND_CONST || e->kind == KL_EXPR_KIND_PARAM || e->kind == KL_EXPR_KIND_SLOT ||
              e->kind == KL_EXPR_KIND_CMP || e->kind == KL_EXPR_KIND_IS || e->kind == KL_EXPR_KIND_IN ||
              e->kind == KL_EXPR_KIND_BETWEEN || e->kind == KL_EXPR_KIND_LOGIC;
    for (uint32_t i = 0; is && i < e->n_args; i++) {
        is = kl_expr_is_plain_test(e->args[i]);
    }
    return is;
}

void kl_expr_order_conditions(struct kl_expr *condition, bool (*may_write)(const struct kl_expr *e)) {
    if (condition->kind != KL_EXPR_KIND_LOGIC || condition->op != KL_EXPR_AND) {
        return;
    }
    struct kl_expr **parts = condition->args;
    for (uint32_t i = 0, n_plain = 0; i < condition->n_args; i++) {
        struct kl_expr *part = parts[i];
        if (kl_expr_is_plain_test(part)) {
            memmove(parts + n_plain + 1, parts + n_plain, (i - n_plain) * sizeof(*parts));
            parts[n_plain++] = part;
        } else {
            kl_expr_order_conditions(part, may_write);
        }
    }

    for (uint32_t i = condition->n_args, end = i; i-- > 0;) {
        struct kl_expr *part = parts[i];
        if (may_write(part)) {
            end--;
            memmove(parts + i, parts + i + 1, (end - i) * sizeof(*parts));
            parts[end] = part;
        }
    }
}
