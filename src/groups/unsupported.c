/* Rejects the statements that would have to work on the users' data in every group, and would otherwise cover only one.
 * The result does not depend on where the shards currently are. Any thread. */
#include "groups/groups.h"
#include "query/ddl/ddl.h"
#include "query/request/write_reach.h"
#include "sql/plan/standing.h"

/* Returns true if ALTER TABLE must check, measure or rewrite the existing rows. */
static bool alter_needs_rows(const struct kl_plan *p) {
    const struct kl_alter *a = p->alter;
    switch (a->op) {
    case KL_ALTER_ADD:
        return kl__ddl_alters_each_row(p) || (!a->add.nullable && a->add.def.kind == KL_DEFAULT_NONE);
    case KL_ALTER_QUOTAS:
        return a->sets_bytes;
    case KL_ALTER_TYPE:
    case KL_ALTER_SET_NOT_NULL:
    case KL_ALTER_ADD_CHECK:
    case KL_ALTER_ADD_FOREIGN_KEY:
    case KL_ALTER_VALIDATE:
        return true;
    default:
        return kl__ddl_alters_each_row(p);
    }
}

/* Returns a description of the statement if it needs every group, and otherwise NULL. */
static const char *find_unsupported(const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    bool is_private = p->table != NULL && !kl_table_is_shared(p->table);
    if (kl__write_reach(s) == KL__REACH_ALL) {
        return "a write over all users";
    }
    switch (p->kind) {
    case KL_PLAN_CREATE_TABLE:
    case KL_PLAN_CREATE_TABLE_AS:
        if (kl_temporary_number(p->create->ns) != 0) {
            return "temporary tables";
        }
        return p->with_data && p->create->type != KL_TABLE_SHARED ? "CREATE TABLE AS for a USER table" : NULL;
    case KL_PLAN_ALTER_TABLE:
        return is_private && alter_needs_rows(p) ? "an ALTER TABLE that reads the rows of all users" : NULL;
    case KL_PLAN_CREATE_INDEX:
        return is_private ? "creating an index of a USER table" : NULL;
    case KL_PLAN_STANDING:
        return p->standing->user.len == 0 ? "standing queries for all users" : NULL;
    case KL_PLAN_DROP_USER:
        return p->user->immediately ? "erasing a user" : NULL;
    case KL_PLAN_CLUSTER:
        return p->cluster->action == KL_CLUSTER_UPGRADE ? "CLUSTER UPGRADE" : NULL;
    case KL_PLAN_DROP_STORAGE:
        return "dropping a storage";
    case KL_PLAN_BACKUP:
    case KL_PLAN_RESTORE:
    case KL_PLAN_RESTORE_TABLE:
    case KL_PLAN_CREATE_BACKUP_SCHEDULE:
        return "backups and restores";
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
