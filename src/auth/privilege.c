/* Decides which callers hold a privilege. See privilege.h. */
#include "auth/privilege.h"
#include "auth/agent.h"
#include "auth/sequence_privilege.h"

unsigned kl_auth_policy_role(const struct kl_session *s) {
    if (s->role == KL_ROLE_ANONYMOUS) {
        return KL_POLICY_TO_ANONYMOUS;
    }
    return kl_auth_bypasses_policies(s) ? KL_POLICY_TO_SERVICE : KL_POLICY_TO_USER;
}

unsigned kl_auth_grantee(const struct kl_session *s) {
    if (kl_auth_has_actor_privileges(s)) {
        return s->actor_role == KL_ROLE_SERVICE ? KL_GRANTEE_SERVICE : KL_GRANTEES;
    }
    return kl_role_is_admin(s->role) ? KL_GRANTEES : (unsigned)__builtin_ctz(kl_auth_policy_role(s));
}

bool kl_auth_has_select_policy(const struct kl_table *t) {
    for (size_t i = 0; i < t->n_policies; i++) {
        if (t->policies[i].commands & KL_POLICY_SELECT) {
            return true;
        }
    }
    return false;
}

bool kl_auth_needs_no_grant(const struct kl_session *s, const struct kl_table *t) {
    return s->in_definer || (s->in_policy && t->type == KL_TABLE_SHARED && !kl_auth_has_select_policy(t) &&
                                !kl_table_has_row_security(t));
}

bool kl_auth_has_privilege(const struct kl_session *s, const struct kl_table *t, enum kl_privilege privilege, int col) {
    unsigned grantee = kl_auth_grantee(s);
    if (grantee == KL_GRANTEES || !(t->privileges.revoked[grantee] & privilege) || kl_auth_needs_no_grant(s, t)) {
        return true;
    }
    for (size_t i = 0; col == KL_ANY_COLUMN && i < t->n_cols; i++) {
        if (kl_column_privileges(t, i, grantee) & privilege) {
            return true;
        }
    }
    return col >= 0 && kl_column_privileges(t, (size_t)col, grantee) & privilege;
}

enum kl_rc kl_auth_need_privilege(
    const struct kl_session *s, const struct kl_table *t, enum kl_privilege privilege, int col, struct kl_err *err) {
    if (s->lacks_user && kl_session_delegate(s).len == 0 && kl_table_has_owners(t)) {
        kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied for table %s: kalam.create_users is on, and the session has not chosen a user", t->name);
        kl_err_hint(err, "Set kalam.as_user to the user, or kalam.users to 'all'. Run migrations on a connection "
                         "without kalam.create_users.");
        return KL_E_PERMISSION_DENIED;
    }
    if (kl_auth_has_privilege(s, t, privilege, col)) {
        return KL_OK;
    }

    if (col >= 0) {
        kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied for table %s: the %s privilege on column \"%s\" is required", t->name,
            kl_privilege_name(privilege), t->cols[col].name);
    } else {
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for %s %s: the %s privilege is required",
            t->type == KL_TABLE_VIEW ? "view" : "table", t->name, kl_privilege_name(privilege));
    }
    if (kl_auth_grantee(s) == KL_GRANTEE_SERVICE) {
        kl_err_hint(err, "An administrator can restore the privilege with GRANT ... TO service_role.");
    } else if (s->has_set_role) {
        kl_err_hint(err, "SET ROLE applies the user's privileges. To keep those of the backend, set kalam.as_user.");
    }
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_auth_need_sequence(const struct kl_session *s, const struct kl_table *t, const struct kl_column *c,
    unsigned privileges, struct kl_err *err) {
    for (unsigned bit = KL_SEQUENCE_SELECT; bit <= KL_SEQUENCE_UPDATE; bit <<= 1) {
        if (privileges & bit && kl_auth_has_privilege(s, t, (enum kl_privilege)bit, KL_WHOLE_TABLE)) {
            return KL_OK;
        }
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for sequence %.*s", KL_FMT(kl_column_sequence_name(t, c)));
    kl_err_hint(err, "An administrator can allow its use with GRANT ... ON SEQUENCE.");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_auth_need_next_default(
    const struct kl_session *s, const struct kl_table *t, const struct kl_column *c, struct kl_err *err) {
    const enum kl_sequence_kind kind = c->def.sequence.kind;
    if (kind != KL_SEQUENCE_SERIAL && kind != KL_SEQUENCE_STANDALONE) {
        return KL_OK; /* an identity column needs no privilege */
    }
    return kl_auth_need_sequence(s, t, c, KL_SEQUENCE_ADVANCE, err);
}

bool kl_auth_may_execute(const struct kl_session *s, unsigned roles) {
    bool is_denied = roles & KL_DENIED_TO_SERVICE && kl_auth_grantee(s) == KL_GRANTEE_SERVICE;
    return kl_role_is_admin(s->role) || s->in_definer || (roles & kl_auth_policy_role(s) && !is_denied);
}

/* ---- namespaces ---- */

static bool has_usage_as(const struct kl_session *s, unsigned grantee, const struct kl_cat *cat, struct kl_slice ns) {
    if (!s->skips_usage && !kl_agent_reaches(s, ns)) {
        return false;
    }
    /* An agent's DDL is bound with the role of its user, but must not create a view of what the agent cannot name. */
    grantee = s->agent != NULL ? KL_GRANTEE_USER : grantee;
    if (grantee == KL_GRANTEES || s->in_definer || s->skips_usage) {
        return true;
    }
    const struct kl_namespace *found = kl_cat_namespace(cat, ns);
    return found == NULL || kl_usage_roles(found->usage) & 1u << grantee;
}

bool kl_auth_has_function_usage(const struct kl_session *s, const struct kl_cat *cat, struct kl_slice ns) {
    bool runs_as_user = kl_auth_has_actor_privileges(s) && !kl_auth_bypasses_policies(s);
    return kl_auth_has_usage(s, cat, ns) && (!runs_as_user || has_usage_as(s, KL_GRANTEE_USER, cat, ns));
}

bool kl_auth_has_usage(const struct kl_session *s, const struct kl_cat *cat, struct kl_slice ns) {
    return has_usage_as(s, kl_auth_grantee(s), cat, ns);
}

enum kl_rc kl_auth_fail_usage(const struct kl_session *s, struct kl_slice ns, struct kl_err *err) {
    KL_TRY(kl_agent_need_namespace(s, ns, err));
    kl_fail(
        err, KL_E_PERMISSION_DENIED, "permission denied for schema %.*s: the USAGE privilege is required", KL_FMT(ns));
    kl_err_hint(err, "An administrator can open the schema with GRANT USAGE ON SCHEMA.");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_auth_need_usage(
    const struct kl_session *s, const struct kl_cat *cat, struct kl_slice ns, struct kl_err *err) {
    return kl_auth_has_usage(s, cat, ns) ? KL_OK : kl_auth_fail_usage(s, ns, err);
}

bool kl_auth_has_select(const struct kl_session *s, const struct kl_cat *cat, const struct kl_table *t) {
    return kl_auth_has_privilege(s, t, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE) &&
           kl_auth_has_usage(s, cat, kl_slice_str(t->ns));
}

enum kl_rc kl_auth_need_select(
    const struct kl_session *s, const struct kl_cat *cat, const struct kl_table *t, struct kl_err *err) {
    KL_TRY(kl_auth_need_usage(s, cat, kl_slice_str(t->ns), err));
    return kl_auth_need_privilege(s, t, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, err);
}
