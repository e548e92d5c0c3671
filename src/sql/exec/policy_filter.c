/* Tests rows against policy filters. See subquery.h. */
#include "sql/exec/subquery.h"
#include "sql/expr/caller.h"

enum kl_rc kl_policy_filter_mask_error(enum kl_rc rc, const struct kl_table *t, struct kl_err *err) {
    /* This error concerns only the caller. It is created again, because a function may have added details. */
    if (rc == KL_E_TYPE && err != NULL && err->mark == KL_MARK_NO_UUID) {
        return kl_caller_fail_no_uuid(err);
    }

    /* A function of an enclosing policy must not be able to catch the lack of a feature. */
    bool is_unsupported =
        rc == KL_E_UNSUPPORTED || (rc != KL_OK && err != NULL && err->state == KL_STATE_FEATURE_NOT_SUPPORTED);
    /* Do not propagate KL_E_NOT_FOUND or KL_E_UNSUPPORTED: a scan treats the first as "no such row", and a request
     * treats the second as "try another executor". */
    rc = rc == KL_E_NOT_FOUND || rc == KL_E_UNSUPPORTED ? KL_E_EXEC : rc;
    if (rc == KL_E_TYPE || rc == KL_E_INVALID_INPUT || rc == KL_E_EXEC || rc == KL_E_INVALID_SQL) {
        kl_err_clear(err);
        kl_fail(err, rc, "could not evaluate a policy for a row of table \"%s\"", t->qualified.ptr);
        if (is_unsupported && err != NULL) {
            err->state = KL_STATE_FEATURE_NOT_SUPPORTED;
        }
        kl_err_hint(err,
            "If the policy calls current_setting(), a service account or a dba must set that setting first. "
            "To see any other cause, run a SELECT as a dba with the policy's condition as its WHERE.");
    }
    return rc;
}

static enum kl_rc test_condition(
    const struct kl_policy_filter *g, const struct kl_expr *test, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    return kl_policy_filter_mask_error(kl_expr_test_row(test, ev, ret, err), g->table, err);
}

enum kl_rc kl_policy_filter_test(const struct kl_policy_filter *g, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    for (*ret = true; *ret && g != NULL; g = g->next) {
        KL_TRY(test_condition(g, g->test, ev, ret, err));
    }
    return KL_OK;
}

enum kl_rc kl_policy_filter_find_violated(
    const struct kl_policy_filter *g, struct kl_eval *ev, const char **ret, struct kl_err *err) {
    bool permitted = false;
    *ret = NULL;
    for (size_t i = g->n_parts; i-- > 0;) {
        bool passes;
        KL_TRY(test_condition(g, g->parts[i].test, ev, &passes, err));
        permitted |= passes && !g->parts[i].restrictive;
        *ret = !passes && g->parts[i].restrictive ? g->parts[i].policy : *ret;
    }
    *ret = permitted ? *ret : NULL;
    return KL_OK;
}

enum kl_rc kl_policy_filter_check(
    const struct kl_policy_filter *g, bool is_old, struct kl_eval *ev, struct kl_err *err) {
    for (; g != NULL; g = g->next) {
        const char *policy, *which = is_old ? " (USING expression)" : "";
        bool passes;
        KL_TRY(test_condition(g, g->test, ev, &passes, err));
        if (passes) {
            continue;
        }
        KL_TRY(kl_policy_filter_find_violated(g, ev, &policy, err));
        if (policy != NULL) {
            return kl_fail(err, KL_E_PERMISSION_DENIED,
                "new row violates row-level security policy \"%s\"%s for table \"%s\"", policy, which, g->table->name);
        }
        kl_fail(err, KL_E_PERMISSION_DENIED, "new row violates row-level security policy%s for table \"%s\"", which,
            g->table->name);
        if (g->command == KL_POLICY_SELECT) {
            kl_err_hint(err, "The statement also reads the row through RETURNING, WHERE or ON CONFLICT, so a policy "
                             "FOR SELECT must allow it as well.");
        } else if (g->n_parts == 0) {
            kl_err_hint(err, "The table has no policy FOR %s.", kl_policy_command_name(g->command));
        } else {
            kl_err_hint(err, "No policy FOR %s lets this user write this row. SHOW POLICIES ON %s lists them.",
                kl_policy_command_name(g->command), g->table->qualified.ptr);
        }
        return KL_E_PERMISSION_DENIED;
    }
    return KL_OK;
}
