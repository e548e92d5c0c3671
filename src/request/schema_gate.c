/* Decides which statements wait for CLUSTER UPGRADE; see schema_gate.h. */
#include "request/schema_gate.h"
#include "commit/format_record.h"

/* Returns true for transactional DDL, except for the statements that only change what users may do. */
static bool changes_schema(const struct kl_plan *p) {
    switch (p->kind) {
    case KL_PLAN_GRANT:
    case KL_PLAN_REVOKE:
    case KL_PLAN_ALLOW_STATEMENT:
    case KL_PLAN_DROP_ALLOWED_STATEMENT:
    case KL_PLAN_DO: /* its statements are checked */
        return false;
    case KL_PLAN_ALTER_TOPIC:
        return p->topic->change < KL_TOPIC_SET_GROUP;
    default:
        return kl_plan_is_write(p) && kl_statement_has(p->kind, KL_STATEMENT_TXN_DDL);
    }
}

enum kl_rc kl__check_schema_gate(struct kl_engine *e, const struct kl_plan *p, struct kl_err *err) {
    if (kl_format() >= kl_format_newest() || !changes_schema(p)) {
        return KL_OK;
    }
    /* A new cluster has no format until its first leader commits one, and accepts no write before that. */
    unsigned format;
    enum kl_rc rc = kl_format_get(e->options.store, &format, err);
    if (rc != KL_OK || format >= kl_format_newest()) {
        return kl_ignore_missing(rc);
    }
    return kl_format_require(kl_format_newest(), "a schema change", err);
}
