/* Whom the policies of a table bind. Any thread, no state. */
#include "auth/internal.h"

bool kl_auth_passes_policies(const struct kl_session *s) { return s->role >= KL_ROLE_SERVICE; }

bool kl_auth_is_guarded(const struct kl_session *s, const struct kl_table *t) {
    return kl_table_has_row_security(t) && !kl_auth_passes_policies(s);
}

bool kl_auth_policy_applies(const struct kl_session *s, const struct kl_policy *p, unsigned command) {
    unsigned role = s->role == KL_ROLE_ANONYMOUS ? KL_POLICY_TO_ANONYMOUS : KL_POLICY_TO_USER;
    return p->commands & command && p->roles & role;
}
