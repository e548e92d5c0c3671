/* The commands that a service account may run if FOR binds it to some users (ADR 079).
 *
 * Tables, types and indexes are common to all users. A statement that changes one reads or rewrites every partition, so
 * its outcome reveals other tenants' values. The list therefore contains only statements that stay within the caller's
 * own users, and a kind of plan that is not listed is rejected. Any thread, no state. */
#include "sql/command/parse.h"

/* Returns true if statements of this kind affect only the users that the calling service account acts for, which their
 * parser or the engine enforces. */
static bool stays_within_tenant(enum kl_plan_kind kind) {
    switch (kind) {
    case KL_PLAN_SELECT: /* most SHOW statements are planned as a SELECT */
    case KL_PLAN_USE:
    case KL_PLAN_DESCRIBE:
    case KL_PLAN_DESCRIBE_HISTORY:
    case KL_PLAN_SHOW_STATS:
    case KL_PLAN_BEGIN:
    case KL_PLAN_COMMIT:
    case KL_PLAN_ROLLBACK:
    case KL_PLAN_SAVEPOINT:
    case KL_PLAN_ROLLBACK_TO:
    case KL_PLAN_RELEASE:
    case KL_PLAN_SET_CONSTRAINTS:
    case KL_PLAN_LOCK:
    case KL_PLAN_NO_OP:
    case KL_PLAN_COPY:
    case KL_PLAN_UNDO:
    case KL_PLAN_SHOW_CHANGE:
    case KL_PLAN_EXPORT:
    case KL_PLAN_KILL_QUERY:
    case KL_PLAN_KILL_SESSION:
    case KL_PLAN_CREATE_USER:
    case KL_PLAN_ALTER_USER:
    case KL_PLAN_DROP_USER:
    case KL_PLAN_CREATE_TOKEN:
    case KL_PLAN_ALTER_TOKEN:
    case KL_PLAN_DROP_TOKEN:
    case KL_PLAN_CONSUME:
    case KL_PLAN_ACK:
    case KL_PLAN_NACK:
    case KL_PLAN_PUBLISH:
    case KL_PLAN_STANDING:
        return true;
    default:
        return false;
    }
}

enum kl_rc kl_sql__check_bound_account(const struct kl_parser *p) {
    if (stays_within_tenant(p->plan->kind)) {
        return KL_OK;
    }
    return kl_auth_reject_bound(p->ctx->session, kl_plan_kind_name(p->plan->kind), p->err);
}
