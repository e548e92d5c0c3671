#include "sql/exec/dropped.h"

#include "sql/expr/node.h"
#include "types/dropped_value.h"

const struct kl_val *kl_dropped__find(const struct kl_expr *e, const struct kl_val *row) {
    if (e->kind == KL_EXPR_KIND_SLOT) {
        return kl_val_is_dropped(&row[e->index]) ? &row[e->index] : NULL;
    }
    const struct kl_val *found = NULL;
    for (size_t i = 0; found == NULL && i < e->n_args; i++) {
        found = kl_dropped__find(e->args[i], row);
    }
    return found;
}

enum kl_rc kl_dropped__check(const struct kl_val *vals, size_t n, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        if (kl_val_is_dropped(&vals[i])) {
            kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                "the value of column \"%s\" was not retained for a deleted row", vals[i].s);
            kl_err_hint(err,
                "A large deletion, one beyond a storage quota, or a later change of the column's type drops "
                "values. Omit the column, or exclude such rows by other columns.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Sets *ret to whether the condition is true, unless it sets *ret_needed to a dropped value on which that depends. */
static enum kl_rc decide(
    const struct kl_expr *e, struct kl_eval *ev, bool *ret, const struct kl_val **ret_needed, struct kl_err *err) {
    *ret_needed = kl_dropped__find(e, ev->row);
    if (*ret_needed == NULL) {
        return kl_expr_test_row(e, ev, ret, err);
    }
    if (e->kind != KL_EXPR_KIND_LOGIC || e->op == KL_EXPR_NOT) {
        return KL_OK;
    }

    const bool decisive = e->op == KL_EXPR_OR;
    *ret_needed = NULL;
    for (size_t i = 0; i < e->n_args; i++) {
        const struct kl_val *needed;
        KL_TRY(decide(e->args[i], ev, ret, &needed, err));
        if (needed == NULL && *ret == decisive) {
            *ret_needed = NULL;
            return KL_OK;
        }
        *ret_needed = *ret_needed != NULL ? *ret_needed : needed;
    }
    *ret = !decisive;
    return KL_OK;
}

enum kl_rc kl_dropped__test_row(const struct kl_expr *filter, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    const struct kl_val *needed = NULL;
    *ret = true;
    if (filter != NULL) {
        KL_TRY(decide(filter, ev, ret, &needed, err));
    }
    return kl_dropped__check(needed, needed != NULL, err);
}
