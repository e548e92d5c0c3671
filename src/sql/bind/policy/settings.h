/* Keeps a service account from silently bypassing a policy that was written for it. A backend separates its tenants
 * with a custom setting such as app.tenant, and PostgreSQL applies that policy to the backend. Any thread. */
#ifndef KL_SQL_BIND_POLICY_SETTINGS_H
#define KL_SQL_BIND_POLICY_SETTINGS_H

#include "auth/auth.h"

/* Returns KL_E_PERMISSION_DENIED if a service account would bypass a policy of t that may read a custom setting outside
 * `request.`, and the table has neither FORCE nor an explicit NO FORCE. */
enum kl_rc kl_sql_need_force_choice(
    const struct kl_cat *cat, const struct kl_session *s, const struct kl_table *t, struct kl_err *err);
/* Returns KL_E_PERMISSION_DENIED if a service account would bypass such a policy in its own partition of a USER table,
 * which cannot have FORCE. A write over all users is exempt by s->cause; do not call it for a read over all users. */
enum kl_rc kl_sql_need_user_choice(
    const struct kl_cat *cat, const struct kl_session *s, const struct kl_table *t, struct kl_err *err);

#endif
