/* Rejects the statements that would have to work on the users' data in every group, and would otherwise cover only one.
 * The result does not depend on where the shards currently are. Any thread. */
#include "groups/groups.h"
#include "query/ddl/ddl.h"

/* Returns a description of the statement if it needs every group, and otherwise NULL. */
static const char *find_unsupported(const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    switch (p->kind) {
    case KL_PLAN_CREATE_TABLE_AS:
        if (!p->with_data || p->create->type == KL_TABLE_SHARED || p->create->options.shared_scope) {
            return NULL;
        }
        if (s->session.agent != NULL) {
            return "CREATE TABLE AS with an agent token";
        }
        return p->create->type == KL_TABLE_STREAM ? "CREATE TABLE AS for a STREAM table" : NULL;
    default:
        return NULL;
    }
}

enum kl_rc kl__groups_check_statement(const struct kl__stmt *s, struct kl_err *err) {
    const char *feature = find_unsupported(s);
    if (feature != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "a cluster with several groups does not support %s yet", feature);
    }
    return KL_OK;
}
