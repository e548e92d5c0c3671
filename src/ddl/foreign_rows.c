/* DDL applies to all partitions. A constraint or an index would reveal whether the rows of other services and of
 * administrators satisfy a condition, and any change could block their writes. The check therefore precedes the
 * statement's own validation. An account that writes its first row during the statement is not protected, just as if
 * the change had already existed. Only administrators can drop tables or change triggers. */
#include "ddl/foreign_rows.h"

#include "auth/auth.h"
#include "catalog/user_type.h"
#include "request/groups/validation.h"
#include "sql/plan/grant.h"
#include "sql/plan/plan.h"
#include "storage/scan/scan.h"
#include "storage/writer/shard_map.h"

struct search {
    struct kl_engine *engine;
    struct kl_table *table;
    struct kl_slice service;
};

/* Returns KL_E_EXISTS if the partition has a row, and the service may not act for its owner. A dropped account keeps
 * its role, because it can be restored. */
static enum kl_rc check_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct search *s = ctx;
    struct kl_user owner;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_user_get(s->engine->options.store, scope->user, &arena, &owner, err);
    if (rc == KL_E_NOT_FOUND) {
        kl_err_clear(err);
        return KL_OK; /* EXECUTE AS treats an id without an account as a user */
    }
    KL_TRY(rc);
    if (kl_auth_may_act_as(s->service, KL_ROLE_SERVICE, KL_SLICE_NONE, scope->user, owner.role, NULL) == KL_OK) {
        return KL_OK;
    }

    const struct kl__partition_at at = {.table = s->table, .scope = scope};
    uint64_t n_rows;
    KL_TRY(kl__count_partition(s->engine, &at, 1, &(struct kl_deadline){0}, &n_rows, err));
    return n_rows > 0 ? KL_E_EXISTS : KL_OK;
}

/* Searches the committed rows of this Raft group. */
static enum kl_rc search_table(struct kl_engine *e, uint32_t table, struct kl_slice service, struct kl_err *err) {
    struct search s = {e, kl_catalog_table(e->options.catalog, table), service};
    enum kl_rc rc = s.table != NULL ? kl__each_partition(e, table, check_partition, &s, err) : KL_OK;
    kl_table_unref(s.table);
    return rc;
}

/* The task's subject is the service account, and its input is the table's id. */
static enum kl_rc run_task(struct kl__task *task, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, task->input);
    return search_table(task->engine, kl_read_le32(&r), kl_slice_str(kl__job_subject(task->job)), err);
}

const struct kl__task_kind kl__foreign_rows_task = {.name = "foreign_rows", .run = run_task, .quotes_no_values = true};

/* Fails if `t` is a USER table that the service must not change. Accepts NULL. */
static enum kl_rc check_table(
    struct kl__run *r, const struct kl_table *t, struct kl_slice service, struct kl_err *err) {
    if (t == NULL || t->type != KL_TABLE_USER || kl_temporary_number(kl_slice_str(t->ns)) != 0) {
        return KL_OK;
    }
    KL_TRY(kl__check_no_lost_rows(r->engine, t, err));

    char bytes[8];
    struct kl_buf input = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_le32(&input, t->id);
    enum kl_rc rc = kl__is_sharded(r->engine)
                        ? kl__run_task(r, &kl__foreign_rows_task, service, kl_buf_view(&input), err)
                        : search_table(r->engine, t->id, service, err);
    if (rc != KL_E_EXISTS) {
        return rc;
    }

    kl_err_clear(err);
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied to change table %s: another service account or an administrator has rows in it",
        t->qualified.ptr);
    kl_err_hint(err, "Run the statement as a dba.");
    return KL_E_PERMISSION_DENIED;
}

/* Checks each table that the statement changes: its target, the tables of a grant, or those that use a type. */
static enum kl_rc check_tables(
    struct kl__run *r, const struct kl_cat *cat, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    bool grants = p->kind == KL_PLAN_GRANT || p->kind == KL_PLAN_REVOKE;
    for (const struct kl_plan_grant *g = grants ? p->grant : NULL; g != NULL; g = g->next) {
        if (g->object == KL_GRANT_ON_TABLE) {
            const struct kl_table *t = kl_cat_table(cat, kl_slice_str(g->name.ns), kl_slice_str(g->name.name));
            KL_TRY(check_table(r, t, s->session.user, err));
        }
    }

    bool changes_type = p->kind == KL_PLAN_ALTER_TYPE || p->kind == KL_PLAN_DROP_TYPE;
    const struct kl_user_type *type =
        changes_type ? kl_cat_user_type(cat, p->type_change->ns, p->type_change->name) : NULL;
    for (size_t i = 0; type != NULL && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        KL_TRY(kl_table_col_of_type(t, type) >= 0 ? check_table(r, t, s->session.user, err) : KL_OK);
    }
    return check_table(r, p->table, s->session.user, err);
}

bool kl__ddl_may_affect_foreign_rows(const struct kl__stmt *s) {
    switch (s->bound.plan->kind) {
    case KL_PLAN_ALTER_TABLE: /* includes policies */
    case KL_PLAN_CREATE_INDEX:
    case KL_PLAN_DROP_INDEX:
    case KL_PLAN_COMMENT:
    case KL_PLAN_GRANT:
    case KL_PLAN_REVOKE:
    case KL_PLAN_ALTER_TYPE:
    case KL_PLAN_DROP_TYPE:
        return s->session.role == KL_ROLE_SERVICE;
    default:
        return false;
    }
}

enum kl_rc kl__ddl_check_foreign_rows(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    if (!kl__ddl_may_affect_foreign_rows(s)) {
        return KL_OK;
    }
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    enum kl_rc rc = check_tables(r, cat, s, err);
    kl_cat_release(cat);
    return rc;
}
