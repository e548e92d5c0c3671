/* Decides which callers are subject to a table's row-level security policies. The functions are stateless and may be
 * called from any thread. */
#include "auth/agent.h"
#include "auth/api_key.h"
#include "auth/internal.h"
#include "auth/privilege.h"
#include "catalog/sequence.h"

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
    if (s->in_definer) {
        return true; /* only administrators define functions */
    }
    /* Supabase's service_role has BYPASSRLS, on which FORCE has no effect. */
    bool is_forced = t->options.force_row_security && !kl_user_is_api_key(s->user);
    return is_forced ? kl_role_is_admin(s->role) : kl_auth_bypasses_policies(s);
}

enum kl_role kl_auth_role_for_table(const struct kl_session *s, const struct kl_table *t) {
    if (kl_auth_needs_no_grant(s, t) && (kl_table_is_shared(t) || t->type == KL_TABLE_VIEW)) {
        return KL_MAX(s->role, KL_ROLE_SERVICE);
    }
    if (kl_user_is_api_key(s->user) && !kl_table_is_shared(t) && t->type != KL_TABLE_SYSTEM) {
        /* An API key has no partition. A view is as accessible as its tables. */
        return t->type == KL_TABLE_VIEW ? KL_MAX(s->role, KL_ROLE_USER) : KL_ROLE_ANONYMOUS;
    }
    bool is_restricted = t->type == KL_TABLE_USER
                             ? kl_auth_has_policy_filter(s, t)
                             : t->n_policies > 0 || t->options.row_security != KL_ROW_SECURITY_UNSET;
    /* A sequence has no policies, so the table that owns it decides (request/sequences.c). */
    is_restricted |= kl_auth_is_bound(s) && kl_table_is_shared(t) && !kl_table_is_sequence(t);
    return is_restricted && !kl_auth_bypasses_policies_of(s, t) ? KL_MIN(s->role, KL_ROLE_USER) : s->role;
}

bool kl_auth_policies_restrict(const struct kl_session *s, const struct kl_table *t, unsigned commands) {
    if (!kl_table_has_row_security(t) || kl_auth_bypasses_policies_of(s, t)) {
        return false;
    }
    if (t->type != KL_TABLE_USER) {
        return true;
    }
    if (s->role == KL_ROLE_ANONYMOUS || kl_user_is_api_key(s->user)) {
        return false; /* the caller has no partition, and must fail the role check that a policy filter replaces */
    }
    for (const struct kl_policy *p = t->policies; p < t->policies + t->n_policies; p++) {
        unsigned covered = p->using[0] != '\0' ? KL_POLICY_ALL : KL_POLICY_INSERT | KL_POLICY_UPDATE;
        if (kl_auth_policy_applies(s, p, commands & covered)) {
            return true;
        }
    }
    return false;
}

bool kl_auth_has_policy_filter(const struct kl_session *s, const struct kl_table *t) {
    return kl_auth_policies_restrict(s, t, KL_POLICY_SELECT);
}

enum kl_rc kl_auth_may_read_all(const struct kl_session *s, const struct kl_table *t, struct kl_err *err) {
    KL_TRY(kl_auth_need_privilege(s, t, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, err));
    if (t->type == KL_TABLE_USER && kl_auth_has_policy_filter(s, t)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for table %s: a policy hides some of its rows",
            t->qualified.ptr);
    }
    return kl_auth_may_read(kl_auth_role_for_table(s, t), t, err);
}

enum kl_rc kl_auth_may_read_history(const struct kl_session *s, const struct kl_table *t, struct kl_err *err) {
    if (t->type != KL_TABLE_SHARED || t->options.shares_history || s->in_definer || kl_auth_bypasses_policies(s)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for the history of SHARED table %s", t->qualified.ptr);
    kl_err_hint(err,
        "To show earlier and deleted rows to the table's readers, run ALTER TABLE %s SET (SHARE_HISTORY = true).",
        t->qualified.ptr);
    return KL_E_PERMISSION_DENIED;
}

bool kl_auth_may_truncate(const struct kl_session *s, const struct kl_table *t) {
    return !kl_auth_policies_restrict(s, t, KL_POLICY_SELECT | KL_POLICY_DELETE) &&
           kl_auth_has_privilege(s, t, KL_PRIVILEGE_DELETE, KL_WHOLE_TABLE) &&
           kl_auth_has_privilege(s, t, KL_PRIVILEGE_TRUNCATE, KL_WHOLE_TABLE) &&
           kl_auth_may_write(kl_auth_role_for_table(s, t), t, NULL) == KL_OK;
}

bool kl_auth_may_query(const struct kl_session *s, const struct kl_table *t) {
    if (!kl_agent_reaches(s, kl_slice_str(t->ns)) || kl_agent_need_system_table(s, t, NULL) != KL_OK) {
        return false;
    }
    return kl_auth_has_policy_filter(s, t) || kl_auth_may_read(kl_auth_role_for_table(s, t), t, NULL) == KL_OK;
}

bool kl_auth_sees_namespace(const struct kl_session *s, const char *ns) {
    return kl_auth_may_use_namespace(s->role, kl_slice_str(ns), NULL) == KL_OK && kl_agent_reaches(s, kl_slice_str(ns));
}

bool kl_auth_policy_applies(const struct kl_session *s, const struct kl_policy *p, unsigned command) {
    return p->commands & command && p->roles & kl_auth_policy_role(s);
}
