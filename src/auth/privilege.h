/* Checks the privileges of catalog/privilege.h. They restrict every caller except administrators. An account that acts
 * on behalf of a user keeps its own privileges, unless it has used SET ROLE. Any thread. */
#ifndef KL_AUTH_PRIVILEGE_H
#define KL_AUTH_PRIVILEGE_H

#include "auth/auth.h"
#include "catalog/privilege.h"

/* Values that can take the place of a column index. */
#define KL_WHOLE_TABLE (-1)
#define KL_ANY_COLUMN (-2)

/* Returns the enum kl_policy_role under which policies and grants name the caller. */
unsigned kl_auth_policy_role(const struct kl_session *s);
/* Returns true if an account acts on behalf of the session's user, and keeps its own privileges. */
static inline bool kl_auth_has_actor_privileges(const struct kl_session *s) {
    return !s->has_set_role && kl_session_delegate(s).len > 0;
}
/* Returns the role (enum kl_grantee) whose privileges on tables apply, or KL_GRANTEES for an administrator. Every
 * service account that acts on behalf of a user counts as service_role. */
unsigned kl_auth_grantee(const struct kl_session *s);
/* Returns true if the table has a policy FOR SELECT or FOR ALL, even a disabled one. */
bool kl_auth_has_select_policy(const struct kl_table *t);
/* Returns true if the running function has a service account's access to the table, whichever account has called it. */
bool kl_auth_needs_no_grant(const struct kl_session *s, const struct kl_table *t);
/* Returns true if the caller has the privilege on the whole table, or on the column with index `col`. */
bool kl_auth_has_privilege(const struct kl_session *s, const struct kl_table *t, enum kl_privilege privilege, int col);
/* Returns KL_E_PERMISSION_DENIED, with a message that names the privilege, unless kl_auth_has_privilege is true.
 * Also fails for a USER table if the session must choose a user first. */
enum kl_rc kl_auth_need_privilege(
    const struct kl_session *s, const struct kl_table *t, enum kl_privilege privilege, int col, struct kl_err *err);
/* Returns true for a service account if service_role has lost any privilege on the table or its sequences. It then
 * cannot run DDL on the table, which can read, overwrite or expose the rows. */
static inline bool kl_auth_has_lost_table(const struct kl_session *s, const struct kl_table *t) {
    return kl_auth_grantee(s) == KL_GRANTEE_SERVICE && t->privileges.revoked[KL_GRANTEE_SERVICE] != 0;
}
/* Returns true if the caller may call a function on which `roles` have the EXECUTE privilege. The mask may
 * include KL_DENIED_TO_SERVICE. */
bool kl_auth_may_execute(const struct kl_session *s, unsigned roles);

/* Returns true if the caller may name the functions of a namespace, or if that namespace does not exist. */
bool kl_auth_has_function_usage(const struct kl_session *s, const struct kl_cat *cat, struct kl_slice ns);
/* Does the same for other objects. As for tables, an account that acts for a user keeps its own privilege. */
bool kl_auth_has_usage(const struct kl_session *s, const struct kl_cat *cat, struct kl_slice ns);
/* Reports that USAGE on the namespace is missing, and returns KL_E_PERMISSION_DENIED. */
enum kl_rc kl_auth_fail_usage(const struct kl_session *s, struct kl_slice ns, struct kl_err *err);
/* Calls kl_auth_fail_usage unless kl_auth_has_usage is true. */
enum kl_rc kl_auth_need_usage(
    const struct kl_session *s, const struct kl_cat *cat, struct kl_slice ns, struct kl_err *err);
/* Returns true if the caller has SELECT on the table and USAGE on its namespace. For reads that bypass name
 * resolution. */
bool kl_auth_has_select(const struct kl_session *s, const struct kl_cat *cat, const struct kl_table *t);
/* Returns KL_E_PERMISSION_DENIED unless kl_auth_has_select is true. */
enum kl_rc kl_auth_need_select(
    const struct kl_session *s, const struct kl_cat *cat, const struct kl_table *t, struct kl_err *err);

#endif
