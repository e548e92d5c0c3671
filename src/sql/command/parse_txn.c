/* Plans the transaction control statements, and SET and RESET, for the engine. session_syntax.c parses them.
 *
 * Every isolation level is accepted, because transactions are serializable, which satisfies all levels. The only
 * settings that SET can change are statement_timeout and lock_timeout. Other settings that clients commonly send when
 * they connect (KL_SETTING_HTTP) are accepted only with their default. A scheduled job can also use the
 * planner settings, which have no effect. */
#include "sql/command/parse.h"
#include "sql/command/session_syntax.h"
#include "sql/settings/settings.h"

/* Rejects a parameter that SET cannot change without a connection. */
static enum kl_rc reject_parameter(struct kl_parser *p, struct kl_slice name, int at) {
    const bool is_identity = kl_setting_chooses_user(name) || kl_slice_starts_with(name, KL_S("request.jwt"));
    enum kl_rc rc = kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "SET %.*s %s", KL_FMT(kl_slice_head(name, 60)),
        kl_setting_chooses_user(name) ? "requires a PostgreSQL protocol connection"
                                      : "is not available in this version");
    if (kl_slice_eq_str(name, "search_path")) {
        kl_err_hint(p->err, "Run USE namespace to choose where unqualified names are resolved.");
    } else if (is_identity) {
        kl_err_hint(p->err, "Use EXECUTE AS USER 'alice' (SELECT ..) to run a statement on behalf of a user.");
    } else {
        kl_err_hint(p->err, "Only statement_timeout and lock_timeout can be set.");
    }
    return rc;
}

/* Stores the canonical spelling of the statement's value in the plan. */
static enum kl_rc take_value(
    struct kl_parser *p, const struct kl_setting_def *d, const struct kl_session_statement *s) {
    kl_auto_buf value = {0};
    enum kl_rc rc = kl_setting_check_http(d, s->value, &value, p->err);
    if (rc != KL_OK) {
        p->err->position = s->value_position;
        return rc;
    }
    p->plan->text = kl_arena_dup(p->arena, kl_buf_view(&value));
    return p->plan->text.ptr != NULL && !value.failed ? KL_OK : kl_fail_memory(p->err);
}

/* Plans SET or RESET, for which plan->text is empty. SET TRANSACTION accepts the isolation level and DEFERRABLE, which
 * have no effect. */
static enum kl_rc plan_set(struct kl_parser *p, const struct kl_session_statement *s) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_SET, p->err));
    kl_sql__start_plan(p, KL_PLAN_SET);
    if (s->read_only != NULL) {
        return kl_sql__unavailable(p->err, "SET TRANSACTION READ ONLY or READ WRITE (specify it in BEGIN)");
    }
    if (s->verb != KL_SESSION_SET) {
        p->plan->name = KL_S("default_transaction_isolation");
        p->plan->text = KL_S("serializable");
        return KL_OK;
    }
    p->plan->name = s->name;                /* empty for RESET ALL */
    bool is_stored = !p->ctx->http_options; /* a connection runs its own SET */
    if (is_stored && kl_setting_is_tuning(s->name)) {
        return kl_setting_validate(s->name, s->value, p->arena, &p->plan->text, p->err);
    }

    const struct kl_setting_def *d = kl_setting_find(s->name);
    if (s->name.len > 0 && (d == NULL || !(d->flags & KL_SETTING_HTTP))) {
        return reject_parameter(p, s->name, s->name_position);
    }
    if (d == NULL || s->value.ptr == NULL) {
        p->plan->text = KL_S("");
        return KL_OK;
    }
    if (d->type == KL_SETTING_DURATION && s->is_local && !is_stored) {
        return kl_sql__unavailable(p->err, "SET LOCAL over HTTP");
    }
    return take_value(p, d, s);
}

enum kl_rc kl_sql__parse_session(struct kl_parser *p) {
    static const enum kl_plan_kind transaction_kinds[] = {
        [KL_SESSION_BEGIN] = KL_PLAN_BEGIN,
        [KL_SESSION_COMMIT] = KL_PLAN_COMMIT,
        [KL_SESSION_ROLLBACK] = KL_PLAN_ROLLBACK,
        [KL_SESSION_SAVEPOINT] = KL_PLAN_SAVEPOINT,
        [KL_SESSION_RELEASE] = KL_PLAN_RELEASE,
        [KL_SESSION_ROLLBACK_TO] = KL_PLAN_ROLLBACK_TO,
    };
    struct kl_session_statement s;
    KL_TRY(kl_sql__take_session_statement(p, &s));
    if (s.verb >= KL_LEN(transaction_kinds)) {
        return plan_set(p, &s);
    }
    if (s.chains) {
        return kl_sql__unavailable(p->err, s.verb == KL_SESSION_COMMIT ? "COMMIT AND CHAIN" : "ROLLBACK AND CHAIN");
    }
    kl_sql__start_plan(p, transaction_kinds[s.verb]);
    p->plan->name = s.name;
    p->plan->read_only = s.read_only != NULL && strcmp(s.read_only, "on") == 0;
    return KL_OK;
}
