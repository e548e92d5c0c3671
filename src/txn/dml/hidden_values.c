#include "txn/dml/hidden_values.h"

#include "auth/privilege.h"
#include "base/err_custom.h"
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

/* Returns true for a type error or a data exception (class 22). The author of a RAISE has chosen its text. */
static bool may_quote_operand(const struct kl_err *err, enum kl_rc rc) {
    return !kl_err_is_raised(err) && (rc == KL_E_TYPE || strncmp(kl_err_sqlstate(err, rc), "22", 2) == 0);
}

enum kl_rc kl__dml_hide_operands(struct kl__dml *d, enum kl_rc rc) {
    if (rc == KL_OK || !may_quote_operand(d->err, rc) || !kl__dml_hides_values(d, d->table)) {
        return rc;
    }
    const enum kl_sqlstate state = d->err->state;
    kl_err_clear(d->err);
    return kl_fail_state(d->err, rc, state,
        "cannot compute a check constraint, generated column or index of table \"%s\" for the row", d->table->name);
}
