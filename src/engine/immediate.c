/* The statements that complete on the event loop without reading or writing rows. */
#include "engine/exec.h"
#include "request/settings.h"
#include "sql/command/command.h"

static enum kl_rc use_namespace(struct kl__run *r, struct kl_slice name) {
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    bool known = kl_cat_namespace(cat, name) != NULL;
    kl_cat_release(cat);
    if (!known) {
        return kl_fail_state(
            r->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, "Namespace '%.*s' does not exist", KL_FMT(name));
    }
    r->request->session.ns = kl_arena_dup(r->request->arena, name);
    kl__run_report_namespace(r, name);
    return KL_OK;
}

/* Returns the SQL command that error messages use for a transaction control statement. */
static const char *transaction_command_name(enum kl_plan_kind kind) {
    switch (kind) {
    case KL_PLAN_COMMIT:
        return "COMMIT";
    case KL_PLAN_SAVEPOINT:
        return "SAVEPOINT";
    case KL_PLAN_RELEASE:
        return "RELEASE";
    default:
        return "ROLLBACK";
    }
}

bool kl__run_immediately(struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    switch (p->kind) {
    case KL_PLAN_COMMIT:
    case KL_PLAN_ROLLBACK:
    case KL_PLAN_SAVEPOINT:
    case KL_PLAN_ROLLBACK_TO:
    case KL_PLAN_RELEASE:
        r->rc = kl_fail_state(r->err, KL_E_EXEC, KL_STATE_NO_ACTIVE_SQL_TRANSACTION,
            "%s requires an active explicit SQL transaction", transaction_command_name(p->kind));
        kl_err_hint(r->err, "%s",
            r->request->keep_transaction ? "No transaction is open. Use BEGIN to start one." : KL__ONE_REQUEST_HINT);
        return true;
    case KL_PLAN_LOCK:
        r->rc = kl_fail_state(r->err, KL_E_EXEC, KL_STATE_NO_ACTIVE_SQL_TRANSACTION,
            "%s requires an active explicit SQL transaction", "LOCK TABLE");
        return true;
    case KL_PLAN_NO_OP:
        r->request->result.has_notice = true;
        kl__run_message(r, 0, "%.*s. Notice: %s", KL_FMT(p->name), p->notice);
        r->rc = KL_OK;
        return true;
    case KL_PLAN_USE:
        r->rc = use_namespace(r, p->name);
        return true;
    case KL_PLAN_SUBSCRIBE:
        r->rc = kl__describe_subscription(r, s, r->err);
        return true;
    case KL_PLAN_DESCRIBE:
        r->rc = kl_sql_describe(p->table, r->request->sink, r->err);
        return true;
    case KL_PLAN_DESCRIBE_HISTORY:
        r->rc = kl_sql_describe_history(p->table, r->request->sink, r->err);
        return true;
    case KL_PLAN_SET_CONSTRAINTS: /* SET CONSTRAINTS has no effect outside a transaction */
        r->rc = KL_OK;
        kl__run_message(r, 0, "SET CONSTRAINTS");
        return true;
    case KL_PLAN_SET:
        r->rc = kl__settings_change(r, p);
        if (r->rc == KL_OK) {
            kl__run_message(r, 0, "SET");
        }
        return true;
    default:
        return false;
    }
}
