/* An account that has rows of its own uses the table as a user, and is exempt. So is a backend's write unless the
 * session has run DDL, which identifies a migration. With sharding, only the caller's Raft group is searched. */
#include "request/migration/empty_partition.h"

#include "request/migration/backfill.h"
#include "sql/exec/trigger_depth.h"
#include "sql/plan/merge.h"
#include "sql/settings/migration.h"
#include "sql/settings/settings.h"
#include "storage/scan/scan.h"
#include "txn/txn.h"

static bool is_partitioned(const struct kl_table *t) {
    return t->type == KL_TABLE_USER && kl_table_has_owners(t) && t->per_user == nullptr;
}

/* Returns true for a write that can only change existing rows, and does not name one by its whole key. */
static bool changes_many_rows(const struct kl_plan *p) {
    if (p->kind != KL_PLAN_MERGE) {
        return (p->kind == KL_PLAN_UPDATE || p->kind == KL_PLAN_DELETE) && p->access.pk == nullptr;
    }
    for (size_t i = 0; i < p->merge->n_actions; i++) {
        if (!p->merge->actions[i].does_nothing && p->merge->actions[i].kind == KL_PLAN_INSERT) {
            return false;
        }
    }
    return true;
}

/* Returns true for a query of an export. `kalam` has a stricter check for administrators, and pg_dump has its own. */
static bool is_export(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_session *s = &r->request->session;
    return p->kind == KL_PLAN_SELECT && r->mark == KL__MARK_COMPLETE &&
           (s->connection != nullptr ? !kl_session_is_dump(s) : !kl_role_is_admin(s->role));
}

bool kl__empty_partition_concerns(const struct kl__run *r, const struct kl_plan *p) {
    /* A trigger is meant to see only the partition whose write has fired it. */
    if (!kl__has_implicit_user(r) || kl_trigger_is_running()) {
        return false;
    }
    const struct kl_session *s = &r->stmts[r->current].session;
    const bool is_write =
        changes_many_rows(p) && is_partitioned(p->table) && (kl_role_is_admin(s->role) || kl_session_has_run_ddl(s));
    return (is_write || is_export(r, p)) && !kl__has_chosen_users(s);
}

static enum kl_rc stop_at_row(void *, struct kl_slice, int64_t, struct kl_err *) { return KL_E_EXISTS; }

/* Returns KL_E_EXISTS if the caller has a row in the table, or a damaged file, which the statement may not need. */
static enum kl_rc find_own_row(
    const struct kl__run *r, const struct kl__workspace *ws, struct kl_table *t, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, r->request->session.user, r->engine->user_shards);
    struct kl__partition_at at = {.table = t, .scope = &scope};
    if (ws != nullptr) {
        kl__workspace_set_source(ws, &at);
    }
    const enum kl_rc rc = kl__each_row(r->engine, &at, stop_at_row, nullptr, err);
    if (rc == KL_E_CORRUPT) {
        kl_err_clear(err);
        return KL_E_EXISTS;
    }
    return rc;
}

/* Fails if other users have committed rows in the table. */
static enum kl_rc reject_others(const struct kl__run *r, const struct kl_plan *p, uint32_t table, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(r->engine->options.catalog);
    struct kl_table *t = kl_cat_table_by_id(cat, table);
    bool found = false;
    if (t != nullptr) {
        KL_TRY(kl__table_has_other_users(r->engine, t, r->request->session.user, &found, err));
    }
    if (!found) {
        return KL_OK;
    }

    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the %s would use only your own empty partition of USER table %s, in which other users have rows",
        p->kind == KL_PLAN_SELECT ? "export" : "statement", t->qualified.ptr);
    const bool has_connection = r->request->session.connection != nullptr;
    if (p->kind == KL_PLAN_SELECT) {
        kl_err_hint(err, "%s",
            has_connection ? "Set kalam.users to 'all' or 'own', or kalam.as_user to one user."
                           : "Add --all-users for the rows of all users, or --as NAME for those of one user.");
    } else {
        kl_err_hint(err,
            "Outside any DO block or function, use EXECUTE AS ALL USERS (%s) for all rows, or EXECUTE AS USER for one "
            "user's.%s",
            p->truncate ? "DELETE ... WHERE TRUE" : "...",
            has_connection ? " A session can also set kalam.users to 'all' or 'own'." : "");
    }
    return KL_E_EXEC;
}

/* Returns the next USER table whose rows the plan changes or exports, or NULL. *position starts at 0. */
static struct kl_table *next_table(const struct kl_plan *p, size_t *position) {
    if (p->kind != KL_PLAN_SELECT) {
        return (*position)++ == 0 ? p->table : nullptr;
    }
    struct kl_table *t = kl_plan_next_table(p, position);
    while (t != nullptr && !is_partitioned(t)) {
        t = kl_plan_next_table(p, position);
    }
    return t;
}

enum kl_rc kl__empty_partition_check(
    struct kl__run *r, const struct kl__workspace *ws, const struct kl_plan *p, struct kl_err *err) {
    if (!kl__empty_partition_concerns(r, p)) {
        return KL_OK;
    }
    struct kl_table *t;
    for (size_t i = 0; (t = next_table(p, &i)) != nullptr;) {
        if (!kl__run_may_wait(r)) {
            return KL_E_NEEDS_POOL;
        }
        const enum kl_rc rc = find_own_row(r, ws, t, err);
        if (rc != KL_OK) {
            return rc == KL_E_EXISTS ? KL_OK : rc;
        }
    }
    for (size_t i = 0; (t = next_table(p, &i)) != nullptr;) {
        KL_TRY(reject_others(r, p, t->id, err));
    }
    return KL_OK;
}
