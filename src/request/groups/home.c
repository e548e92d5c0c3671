/* A home is represented by a shard, where KL_SHARD_META stands for group 0. */
#include "request/groups/home.h"
#include "request/groups/shared_write.h"
#include "request/settings.h"
#include "request/write_reach.h"
#include "sql/plan/undo.h"
#include "topic_log/topic_log.h"
#include "txn/topic_ops.h"
#include "txn/transfer.h"

#define ANYWHERE (-1)

/* ---- the home of a plan ---- */

/* Returns the shard that a read of the table needs. Every group has the rows of SHARED tables. */
static int home_of_table(const struct kl_engine *e, const struct kl_table *t, struct kl_slice user) {
    if (t->id >= KL_ROWS_TABLE_BASE || t->per_user != NULL) {
        return ANYWHERE;
    }
    if (t->type == KL_TABLE_SYSTEM) {
        return kl__system_home(e, t->id, user);
    }
    bool is_private = t->type == KL_TABLE_USER || (t->type == KL_TABLE_STREAM && !kl_table_is_shared(t));
    return is_private ? kl_table_scope(t, user, e->user_shards).shard : ANYWHERE;
}

static int home_of_query(const struct kl_engine *e, const struct kl_plan *p, struct kl_slice user) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        int home = home_of_table(e, t, user);
        if (home != ANYWHERE) {
            return home;
        }
    }
    if (p->query != NULL) {
        return home_of_query(e, p->query, user);
    }
    return p->uses & KL_USES_LOCKS ? KL_SHARD_META : ANYWHERE;
}

/* Returns the shard whose group must run the statement, or ANYWHERE if the plan does not determine one. The switch
 * has no default, so that the compiler demands a decision for each new kind of statement. */
static int home_of(const struct kl_engine *e, const struct kl__stmt *s) {
    if (!s->is_bound) {
        return ANYWHERE;
    }
    const struct kl_plan *p = s->bound.plan;
    const struct kl_slice user = s->session.user;
    switch (p->kind) {
    case KL_PLAN_SELECT:
    case KL_PLAN_SHOW_STATS:
        return home_of_query(e, p, user);
    case KL_PLAN_INSERT:
    case KL_PLAN_UPDATE:
    case KL_PLAN_DELETE:
    case KL_PLAN_MERGE:
    case KL_PLAN_COPY:
    case KL_PLAN_LOCK:
        if (s->all_users && kl__write_reach(s) != KL__REACH_NAMED) {
            return ANYWHERE;
        }
        return kl_table_scope(p->table, kl__first_user(s), e->user_shards).shard;
    case KL_PLAN_EXPORT:
        return kl_shard_of_user(user, e->user_shards);
    case KL_PLAN_UNDO:
        return p->undo->change == 0 ? kl_shard_of_user(user, e->user_shards) : ANYWHERE;
    case KL_PLAN_CLUSTER:
        return p->cluster->action >= KL_CLUSTER_UPGRADE ? KL_SHARD_META : ANYWHERE;

    /* These change global data, or start a job that group 0 coordinates. */
    case KL_PLAN_CREATE_NAMESPACE:
    case KL_PLAN_ALTER_NAMESPACE:
    case KL_PLAN_DROP_NAMESPACE:
    case KL_PLAN_CREATE_TABLE:
    case KL_PLAN_DROP_TABLE:
    case KL_PLAN_ALTER_TABLE:
    case KL_PLAN_CREATE_SEQUENCE:
    case KL_PLAN_DROP_SEQUENCE:
    case KL_PLAN_CREATE_USER:
    case KL_PLAN_ALTER_USER:
    case KL_PLAN_DROP_USER:
    case KL_PLAN_RESTORE_USER:
    case KL_PLAN_CREATE_INDEX:
    case KL_PLAN_DROP_INDEX:
    case KL_PLAN_CREATE_VIEW:
    case KL_PLAN_DROP_VIEW:
    case KL_PLAN_CREATE_TABLE_AS:
    case KL_PLAN_COMMENT:
    case KL_PLAN_CREATE_STORAGE:
    case KL_PLAN_ALTER_STORAGE:
    case KL_PLAN_DROP_STORAGE:
    case KL_PLAN_FLUSH:
    case KL_PLAN_COMPACT:
    case KL_PLAN_PURGE:
    case KL_PLAN_PAUSE_RETENTION:
    case KL_PLAN_RESUME_RETENTION:
    case KL_PLAN_KILL_SESSION:
    case KL_PLAN_BACKUP:
    case KL_PLAN_RESTORE:
    case KL_PLAN_RESTORE_TABLE:
    case KL_PLAN_SHOW_BACKUPS:
    case KL_PLAN_VERIFY_BACKUP:
    case KL_PLAN_CREATE_BACKUP_SCHEDULE:
    case KL_PLAN_ALTER_BACKUP_SCHEDULE:
    case KL_PLAN_DROP_BACKUP_SCHEDULE:
    case KL_PLAN_ALTER_ENCRYPTION:
    case KL_PLAN_ORIGINAL_IS_RUNNING:
    case KL_PLAN_ORIGINAL_IS_GONE:
    case KL_PLAN_DROP_RESTORED_COPY:
    case KL_PLAN_CREATE_TOPIC:
    case KL_PLAN_ALTER_TOPIC:
    case KL_PLAN_DROP_TOPIC:
    case KL_PLAN_CLEAR_TOPIC:
    case KL_PLAN_CREATE_TYPE:
    case KL_PLAN_ALTER_TYPE:
    case KL_PLAN_DROP_TYPE:
    case KL_PLAN_CREATE_TOKEN:
    case KL_PLAN_ALTER_TOKEN:
    case KL_PLAN_DROP_TOKEN:
    case KL_PLAN_CREATE_FUNCTION:
    case KL_PLAN_ALTER_FUNCTION:
    case KL_PLAN_DROP_FUNCTION:
    case KL_PLAN_CREATE_TRIGGER:
    case KL_PLAN_ALTER_TRIGGER:
    case KL_PLAN_DROP_TRIGGER:
    case KL_PLAN_CREATE_CONNECTOR:
    case KL_PLAN_ALTER_CONNECTOR:
    case KL_PLAN_DROP_CONNECTOR:
    case KL_PLAN_GRANT:
    case KL_PLAN_REVOKE:
    case KL_PLAN_ALLOW_STATEMENT:
    case KL_PLAN_DROP_ALLOWED_STATEMENT:
        return KL_SHARD_META;

    /* These need no group, or find theirs while they run. */
    case KL_PLAN_SUBSCRIBE:
    case KL_PLAN_USE:
    case KL_PLAN_DESCRIBE:
    case KL_PLAN_KILL_LIVE:
    case KL_PLAN_KILL_TRANSACTION:
    case KL_PLAN_BEGIN:
    case KL_PLAN_COMMIT:
    case KL_PLAN_ROLLBACK:
    case KL_PLAN_SAVEPOINT:
    case KL_PLAN_ROLLBACK_TO:
    case KL_PLAN_RELEASE:
    case KL_PLAN_CHECK_STORAGE:
    case KL_PLAN_KILL_JOB:
    case KL_PLAN_KILL_QUERY:
    case KL_PLAN_DESCRIBE_HISTORY:
    case KL_PLAN_CONSUME:
    case KL_PLAN_ACK:
    case KL_PLAN_NACK:
    case KL_PLAN_PUBLISH:
    case KL_PLAN_SET:
    case KL_PLAN_SET_CONSTRAINTS:
    case KL_PLAN_NO_OP:
    case KL_PLAN_SHOW_CHANGE:
    case KL_PLAN_DO:
        break;
    }
    return ANYWHERE;
}

enum kl_rc kl_engine_check_subscription(
    struct kl_engine *e, const struct kl_plan *p, struct kl_slice user, struct kl_err *err) {
    int home = home_of_query(e, p, user);
    KL_TRY(kl__check_suspension(e, err));
    if (home == ANYWHERE || (kl__owns_shard(e, (uint16_t)home) && !kl__holds_lost_shard(e, (uint16_t)home))) {
        return KL_OK;
    }
    return kl__fence_shard(e, (uint16_t)home, NULL, NULL, err);
}

/* ---- reads of global data ---- */

bool kl__plan_may_read_shared(const struct kl_plan *p, enum kl_table_type type) {
    if (p->kind == KL_PLAN_DO ||
        (type == KL_TABLE_SHARED &&
            (p->kind == KL_PLAN_UNDO || p->kind == KL_PLAN_SHOW_CHANGE || p->n_subqueries > 0))) {
        return true;
    }
    if (kl_plan_is_dml(p) && p->write->query != NULL && kl__plan_may_read_shared(p->write->query, type)) {
        return true;
    }
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        if (t->type == type && kl_table_is_shared(t) && t->id < KL_ROWS_TABLE_BASE) {
            return true;
        }
        if (type == KL_TABLE_SHARED && t->type == KL_TABLE_SYSTEM && t->id == KL_SYS_CHANGES) {
            return true; /* it includes the user's changes to SHARED tables */
        }
    }
    return p->query != NULL && kl__plan_may_read_shared(p->query, type);
}

enum kl_rc kl__run_check_global_data(const struct kl__run *r, struct kl_err *err) {
    if (r->has_global_data) {
        return KL_OK;
    }
    kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "cannot get the current rows of SHARED tables from group 0");
    kl_err_hint(err, "Try again. A query that calls no function can set max_staleness_ms to read an older state.");
    return KL_E_CLUSTER_UNAVAILABLE;
}

enum kl_rc kl__run_check_routine_plan(const struct kl__run *r, const struct kl_plan *p, struct kl_err *err) {
    if (kl__owns_global_data(r->engine)) {
        return KL_OK;
    }
    bool reads_shared =
        p == NULL || kl__plan_may_read_shared(p, KL_TABLE_SHARED) || kl__plan_may_read_shared(p, KL_TABLE_STREAM);
    return reads_shared ? kl__run_check_global_data(r, err) : KL_OK;
}

enum kl_rc kl__check_statement_home(struct kl_engine *e, const struct kl__stmt *s, struct kl_err *err) {
    int home = kl__may_lack_shards(e) ? home_of(e, s) : ANYWHERE;
    return home != ANYWHERE ? kl__fence_shard(e, (uint16_t)home, NULL, NULL, err) : KL_OK;
}

/* ---- before a statement ---- */

static bool has_kind(const struct kl__stmt *s, enum kl_plan_kind kind) {
    return s->is_bound && s->bound.plan->kind == kind;
}

/* Returns the home of the first statement that has one, from `s` up to `end` or the end of the transaction. */
static int first_home(const struct kl_engine *e, const struct kl__stmt *s, const struct kl__stmt *end) {
    int home = ANYWHERE;
    for (; home == ANYWHERE && s < end && !has_kind(s, KL_PLAN_COMMIT) && !has_kind(s, KL_PLAN_ROLLBACK); s++) {
        home = home_of(e, s);
    }
    return home;
}

/* Redirects a CLUSTER statement that names a node of another group. */
static enum kl_rc check_named_node(struct kl_engine *e, const struct kl_plan_cluster *c, struct kl_err *err) {
    bool names_member = c->action == KL_CLUSTER_TRANSFER_LEADER || c->action == KL_CLUSTER_REMOVE;
    uint16_t group = names_member ? kl__group_of_node(e, c->node, NULL) : kl__own_group(e);
    if (group == kl__own_group(e)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_WRONG_GROUP, "node %u is in group %u", c->node, group);
    err->argument = group;
    return KL_E_WRONG_GROUP;
}

/* Returns true if the commit of r->open stores messages or an idempotency record. Without a user's rows, they belong to
 * group 0. */
static bool commits_records(const struct kl__run *r) {
    const struct kl__workspace *ws = r->open->ws;
    return kl_publisher_count(kl__workspace_publisher(ws)) > 0 || (r->idempotency != NULL && kl__workspace_writes(ws));
}

enum kl_rc kl__run_check_home(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current], *end = s + 1;
    if (kl__shared_undo_of(r->request) != NULL) {
        return KL_OK;
    }
    if (r->open != NULL) {
        /* If the transaction can no longer change its home, the rules for transactions and the fences decide. */
        if (!kl__open_can_transfer(r->open)) {
            return KL_OK;
        }
        if (has_kind(s, KL_PLAN_COMMIT) && commits_records(r)) {
            return kl__fence_shard(r->engine, KL_SHARD_META, NULL, NULL, r->err);
        }
    } else if (has_kind(s, KL_PLAN_CLUSTER)) {
        KL_TRY(check_named_node(r->engine, s->bound.plan->cluster, r->err));
    } else if (r->request->transaction || has_kind(s, KL_PLAN_BEGIN)) {
        end = r->stmts + r->n_stmts;
    } else if (s->step != NULL) {
        end = s + s->n_steps - s->step_index;
    }

    int home = first_home(r->engine, s, end);
    return home != ANYWHERE ? kl__fence_shard(r->engine, (uint16_t)home, NULL, NULL, r->err) : KL_OK;
}

/* ---- after a failure ---- */

/* The detail of the conflict is the group plus one, because that of any other conflict is 0. */
kl_failure kl__fail_restart(struct kl_err *err) {
    unsigned group = err->argument;
    kl_fail(err, KL_E_CONFLICT, "the transaction must be restarted in group %u, which has its data", group);
    kl_err_hint(err, "Retry the transaction. Over HTTP, send BEGIN to /g/%u/v1/api/sql.", group);
    err->argument = group + 1;
    return KL_E_CONFLICT;
}

int kl_engine_error_group(enum kl_rc rc, const struct kl_err *err) {
    if (rc == KL_E_CONFLICT) {
        return (int)err->argument - 1;
    }
    return rc == KL_E_WRONG_GROUP ? (int)err->argument : -1;
}

bool kl__run_needs_two_groups(const struct kl__run *r) {
    struct kl_engine *e = r->engine;
    int home = home_of(e, &r->stmts[r->current]);

    /* A transaction within the request would start again, and return here because of a later statement. */
    const struct kl__stmt *first = r->stmts + r->n_final, *end = r->stmts + r->n_stmts;
    if (home == ANYWHERE && first < end && (r->request->transaction || has_kind(first, KL_PLAN_BEGIN))) {
        home = first_home(e, first, end);
    }
    return home != ANYWHERE && r->err->argument != kl__own_group(e) && kl__serves_shard(e, (uint16_t)home) &&
           !kl__shard_arrived_since(e, (uint16_t)home, r->started_ns);
}

enum kl_rc kl__run_redirect(struct kl__run *r, enum kl_rc rc) {
    struct kl_exec *x = r->request;
    if (rc != KL_E_WRONG_GROUP) {
        return rc;
    }

    if (kl__run_needs_two_groups(r)) {
        return kl__fail_two_groups(r->engine, r->err);
    }
    if (r->open != NULL && r->open->idle_since_ns != 0) { /* the transaction began in an earlier request */
        return kl__fail_restart(r->err);
    }
    if (x->feed != NULL || r->n_final == r->n_stmts) {
        return kl_fail(r->err, KL_E_COMMIT_UNKNOWN, "the shard was moved while the statement was running");
    }

    if (r->open != NULL) {
        kl__run_end_open(r);
    }
    x->session.ns = kl_arena_dup(x->arena, r->stmts[r->n_final].session.ns); /* a later USE will run again */
    KL_TRY_ALLOC(x->session.ns.ptr != NULL, r->err);
    KL_TRY(kl__settings_forward(r));
    x->statement = r->stmts[r->n_final].number - 1;
    return rc;
}

uint16_t kl_engine_transaction_group(struct kl_engine *e, struct kl_slice id) {
    uint8_t uuid[16];
    bool is_known = kl_uuid_parse(id, uuid) && kl__group_is_active(e, uuid[KL__TRANSACTION_GROUP_AT]);
    return is_known ? uuid[KL__TRANSACTION_GROUP_AT] : kl__own_group(e);
}
