#include "txn/dml/hidden_values.h"

#include "auth/privilege.h"
#include "storage/writer/state.h"
#include "txn/dml/dml.h"

bool kl_user_statements_apply(const struct kl_engine *e, const struct kl_session *session) {
    if (e->options.user_statements.mode == KL_USER_STATEMENTS_ANY) {
        return false;
    }
    return session->agent != NULL ? !session->agent->is_from_backend : session->actor_role <= KL_ROLE_USER;
}

bool kl__dml_hides_values(const struct kl__dml *d, const struct kl_table *t) {
    const struct kl_session *s = d->cmd->ctx->session;

    /* A foreign key or a SECURITY DEFINER function reaches rows with other rights than the caller's. */
    if (d->hides_values || s->in_definer) {
        return true;
    }
    /* The allowed statements hide columns regardless of the caller's privileges. */
    if (kl_user_statements_apply(d->writer->engine, s)) {
        return true;
    }
    const bool has_policy = d->policy_state != NULL || kl_auth_has_policy_filter(s, t);
    return has_policy || kl_auth_may_read_all(s, t, NULL) != KL_OK;
}
