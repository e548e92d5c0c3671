/* Decides which callers are subject to a table's row-level security policies. The functions are stateless and may be
 * called from any thread. */
#include "auth/internal.h"

bool kl_user_acts_for_all(const struct kl_user *u) {
    return u->role == KL_ROLE_SERVICE && (u->acts_for.len == 0 || kl_slice_eq_str(u->acts_for, "%"));
}

/* A service account's session bypasses policies only if acts_for_all was explicitly set, so a session that leaves the
 * flag unset is subject to them. */
bool kl_auth_bypasses_policies(const struct kl_session *s) {
    return s->role > KL_ROLE_SERVICE || (s->role == KL_ROLE_SERVICE && s->acts_for_all);
}

bool kl_auth_trusts_settings(const struct kl_session *s) {
    return kl_role_is_admin(s->actor_role) || (s->actor_role == KL_ROLE_SERVICE && s->acts_for_all);
}

bool kl_auth_is_bound(const struct kl_session *s) { return s->role == KL_ROLE_SERVICE && !s->acts_for_all; }

enum kl_rc kl_auth_reject_bound(const struct kl_session *s, const char *action, struct kl_err *err) {
    if (!kl_auth_is_bound(s)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for %s: service account \"%.*s\" is restricted to specific users by its FOR clause", action,
        KL_FMT(s->user));
    kl_err_hint(err, "This operation affects all users. Use a dba account, or a service account without FOR.");
    return KL_E_PERMISSION_DENIED;
}

bool kl_auth_bypasses_policies_of(const struct kl_session *s, const struct kl_table *t) {
    return t->options.force_row_security ? kl_role_is_admin(s->role) : kl_auth_bypasses_policies(s);
}

enum kl_role kl_auth_role_for_table(const struct kl_session *s, const struct kl_table *t) {
    bool is_restricted = t->n_policies > 0 || t->options.row_security != KL_ROW_SECURITY_UNSET;
    return is_restricted && !kl_auth_bypasses_policies_of(s, t) ? KL_MIN(s->role, KL_ROLE_USER) : s->role;
}

bool kl_auth_has_policy_filter(const struct kl_session *s, const struct kl_table *t) {
    return kl_table_has_row_security(t) && !kl_auth_bypasses_policies_of(s, t);
}

bool kl_auth_may_query(const struct kl_session *s, const struct kl_table *t) {
    return kl_auth_has_policy_filter(s, t) || kl_auth_may_read(kl_auth_role_for_table(s, t), t, NULL) == KL_OK;
}

bool kl_auth_sees_namespace(const struct kl_session *s, const char *ns) {
    return kl_auth_may_use_namespace(s->role, kl_slice_str(ns), NULL) == KL_OK;
}

bool kl_auth_policy_applies(const struct kl_session *s, const struct kl_policy *p, unsigned command) {
    unsigned role = KL_POLICY_TO_USER;
    if (s->role == KL_ROLE_ANONYMOUS) {
        role = KL_POLICY_TO_ANONYMOUS;
    } else if (kl_auth_bypasses_policies(s)) {
        /* a caller who normally bypasses policies is subject to them only with FORCE ROW LEVEL SECURITY */
        role = KL_POLICY_TO_SERVICE;
    }
    return p->commands & command && p->roles & role;
}
