/* Foreign keys and triggers lock further tables as they reach them (txn/dml/lock.c).
 *
 * DDL outside a transaction holds its locks only for its catalog change. They do not conflict with those of other
 * statements outside a transaction, which are simply bound again. The exception is DDL that copies the position of a
 * sequence, because a statement cannot take back the values that it has obtained. */
#include "request/lock_tables.h"

#include "catalog/sequence.h"
#include "catalog/user_type.h"
#include "request/lock_wait.h"
#include "request/settings.h"
#include "sql/exec/exec.h"
#include "sql/plan/grant.h"
#include "storage/rpc/routing.h"
#include "storage/writer/locks/mirror.h"
#include "txn/group_locks.h"
#include "txn/open.h"

#include <unistd.h>

/* Time for which a table stays locked in some groups while its lock in another one is awaited. On a single server,
 * writers pass a waiting DDL statement after the same time. */
#define PATIENCE_MS 1000
#define POLL_MS 2

bool kl__table_spans_groups(struct kl_engine *e, const struct kl_table *t) {
    if (!kl__has_other_groups(e) || t->type != KL_TABLE_USER || kl_temporary_number(kl_slice_str(t->ns)) != 0) {
        return false;
    }
    struct kl_table *committed = kl_catalog_table(e->options.catalog, t->id);
    kl_table_unref(committed);
    return committed != NULL;
}

/* Locks the table in this group, and blocks for at most remote->patience_ms. Returns KL_E_AGAIN after that time. */
static enum kl_rc lock_here(struct kl__run *r, struct kl__lock lock, const struct kl__group_lock *remote) {
    struct kl__locker *me = r->ctx.locker;
    const int64_t until_ms = kl_clock_mono_ms() + remote->patience_ms;
    while (kl__lock_acquire(me, lock) != KL_OK) {
        KL_TRY(kl__lock_enqueue(me, 0, r->err));
        while (!kl__lock_poll(me, NULL, NULL)) {
            KL_TRY(kl__check_lock_wait(r, kl_clock_mono_ms() - remote->since_ms, r->err));
            if (kl_clock_mono_ms() >= until_ms) {
                return KL_E_AGAIN;
            }
            usleep(POLL_MS * 1000);
        }
        me->n_acquired++; /* the statement does not run again, so its snapshot may lack the last holder's commit */
    }
    return KL_OK;
}

/* Locks the table in remote->group, which may take any time, and then in the others. If one of those takes too long,
 * returns KL_E_AGAIN with its number in remote->group. */
static enum kl_rc lock_in_turn(struct kl__run *r, struct kl__lock lock, struct kl__group_lock *remote) {
    struct kl_engine *e = r->engine;
    const uint16_t first = remote->group, own = kl__own_group(e);
    remote->patience_ms = 0;
    KL_TRY(first == own ? kl__lock_acquire(r->ctx.locker, lock) : kl__lock_in_group(e, r->ctx.locker, remote, r->err));

    /* The random part keeps two statements that wait for each other from starting again together. */
    remote->patience_ms = PATIENCE_MS - (int64_t)kl_random_below(PATIENCE_MS / 4);
    for (remote->group = 0; remote->group < KL_RAFT_GROUPS_MAX; remote->group++) {
        if (remote->group != first && remote->group == own) {
            KL_TRY(lock_here(r, lock, remote));
        } else if (remote->group != first && kl__group_is_active(e, remote->group)) {
            KL_TRY(kl__lock_in_group(e, r->ctx.locker, remote, r->err));
        }
    }
    return KL_OK;
}

/* Acquires a lock on the whole table. A long wait in one group holds the table in no other one, whose users would
 * otherwise wait too. Two lockers therefore cannot deadlock on one table either. */
static enum kl_rc lock_everywhere(struct kl__run *r, const struct kl_table *t, struct kl__lock lock, bool is_nowait) {
    struct kl_engine *e = r->engine;
    if (!kl__table_spans_groups(e, t)) {
        return kl__lock_acquire(r->ctx.locker, lock);
    }
    if (!kl_pool_may_wait()) {
        return KL_E_NEEDS_POOL;
    }

    struct kl__group_lock remote = {.group = kl__own_group(e),
        .table = t->id,
        .mode = lock.mode,
        .is_optional = lock.is_optional,
        .is_nowait = is_nowait,
        .since_ms = kl_clock_mono_ms(),
        .timeout_ms = kl__lock_timeout_ms(r),
        .until = &r->ctx.until};
    enum kl_rc rc;
    kl_pool_wait_begin();
    r->query.waits = true;
    do {
        const size_t n_locks = kl__locks_count_before(r->ctx.locker, lock);
        rc = lock_in_turn(r, lock, &remote);
        if (rc != KL_OK && rc != KL_E_LOCKED) {
            kl__locks_release_after(r->ctx.locker, n_locks);
        }
    } while (rc == KL_E_AGAIN);
    r->query.waits = false;
    kl_pool_wait_end();
    return rc;
}

/* Locks a whole table for DDL. Accepts NULL. If the caller must not block others, validation detects the conflicts. */
static enum kl_rc lock_definition(struct kl__run *r, const struct kl_table *t, enum kl_lock_mode mode) {
    if (t == NULL || !kl_table_is_stored(t) || !kl__may_block_others(&r->request->session)) {
        return KL_OK;
    }
    struct kl__lock lock = kl__table_lock(r->engine->locks, t->id, KL_SLICE_NONE, mode);
    lock.for_commit = r->open == NULL;
    return lock_everywhere(r, t, lock, false);
}

/* Stops all use of a serial column's counter if ALTER TABLE will copy its position to a standalone sequence. */
static enum kl_rc lock_for_counter(struct kl__run *r, const struct kl_plan *p) {
    const struct kl_table *t = p->table;
    if (t == NULL || !kl_table_is_shared(t) || kl_alter_detached_serial(t, p->alter) == NULL ||
        !kl__may_block_others(&r->request->session)) {
        return KL_OK;
    }
    return kl__lock_acquire(r->ctx.locker, kl__table_lock(r->engine->locks, t->id, KL_SLICE_NONE, KL_LOCK_EXCLUSIVE));
}

/* Returns a lock of LOCK TABLE. The transaction fails if it loses the lock. */
static struct kl__lock required_lock(
    const struct kl__run *r, const struct kl_table *t, struct kl_slice user, enum kl_lock_mode mode) {
    struct kl__lock lock = kl__table_lock(r->engine->locks, t->id, user, mode);
    lock.is_optional = false;
    return lock;
}

/* Locks all rows that the statement's user can reach. As for DDL, an administrator locks every partition. */
static enum kl_rc lock_all_rows(struct kl__run *r, const struct kl__stmt *s, enum kl_lock_mode mode) {
    const struct kl_table *t = s->bound.plan->table;
    if (t->type == KL_TABLE_SHARED || kl_role_is_admin(s->session.role)) {
        return lock_everywhere(r, t, required_lock(r, t, KL_SLICE_NONE, mode), s->bound.plan->lock.is_nowait);
    }
    KL_TRY(kl__lock_acquire(r->ctx.locker, required_lock(r, t, KL_SLICE_NONE, KL_MIN(mode, KL_LOCK_ROW_EXCLUSIVE))));
    return kl__lock_acquire(r->ctx.locker, required_lock(r, t, s->session.user, mode));
}

/* Runs LOCK TABLE. */
static enum kl_rc lock_explicitly(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (p->table->type == KL_TABLE_SHARED && p->lock.mode > KL_LOCK_ROW_EXCLUSIVE &&
        !kl__may_block_others(&r->request->session)) {
        kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied to lock SHARED table %s in a mode that blocks other users", p->table->qualified.ptr);
        kl_err_hint(err, "Lock rows with SELECT ... FOR UPDATE, or use an advisory lock.");
        return KL_E_PERMISSION_DENIED;
    }
    enum kl_rc rc = lock_all_rows(r, s, p->lock.mode);
    if (rc == KL_E_LOCKED && p->lock.is_nowait) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_LOCK_NOT_AVAILABLE, "could not obtain lock on relation \"%s\"", p->table->name);
    }
    return rc;
}

/* Locks the table of a write, or those that the outermost locking clause of a query names. */
static enum kl_rc lock_for_rows(struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    if (p->kind == KL_PLAN_SELECT) {
        for (size_t i = 0; i < p->select->n_locks; i++) {
            KL_TRY(kl__lock_table_for_rows(
                NULL, r->ctx.locker, p->select->locks[i].table, s->session.user, KL_LOCK_ROW_SHARE));
        }
        return KL_OK;
    }
    if (p->truncate) {
        KL_TRY(kl__lock_for_truncate(r->ctx.locker, &s->session, p->table));
    }
    return kl__lock_table_for_rows(NULL, r->ctx.locker, p->table, s->session.user, KL_LOCK_ROW_EXCLUSIVE);
}

static enum kl_rc lock_parent(struct kl__run *r, const struct kl_cat *cat, const struct kl_foreign_key_def *key) {
    return lock_definition(r, kl_cat_table(cat, key->parent_ns, key->parent), KL_LOCK_SHARE_ROW_EXCLUSIVE);
}

static enum kl_rc lock_by_name(struct kl__run *r, const struct kl_cat *cat, struct kl_qualified name) {
    return lock_definition(r, kl_cat_table(cat, kl_slice_str(name.ns), kl_slice_str(name.name)), KL_LOCK_EXCLUSIVE);
}

/* Returns true if DROP NAMESPACE or ALTER TYPE changes the table. */
static bool is_affected(const struct kl_plan *p, const struct kl_table *t) {
    if (p->kind == KL_PLAN_DROP_NAMESPACE) {
        return !p->only_empty && kl_slice_ieq_str(p->name, t->ns);
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_user_type *type = kl_column_user_type(&t->cols[i]);
        if (type != NULL && kl_slice_ieq_str(p->type_change->ns, type->ns) &&
            kl_slice_ieq_str(p->type_change->name, type->name)) {
            return true;
        }
    }
    return false;
}

/* Locks the tables other than p->table whose definitions a statement changes. */
static enum kl_rc lock_related(struct kl__run *r, const struct kl_cat *cat, const struct kl_plan *p) {
    for (size_t i = 0; p->kind == KL_PLAN_CREATE_TABLE && i < p->create->n_foreign_keys; i++) {
        if (kl_cat_table(cat, p->create->ns, p->create->name) == NULL) {
            KL_TRY(lock_parent(r, cat, &p->create->foreign_keys[i]));
        }
    }

    const struct kl_alter *alter = p->kind == KL_PLAN_ALTER_TABLE && p->table != NULL ? p->alter : NULL;
    if (alter != NULL && alter->foreign_key != NULL) {
        KL_TRY(lock_parent(r, cat, alter->foreign_key));
    }
    for (size_t i = 0; p->table != NULL && i < p->table->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &p->table->foreign_keys[i];
        bool is_dropped =
            alter != NULL && alter->op == KL_ALTER_DROP_CHECK && kl_slice_eq_str(alter->column, key->name);
        if (is_dropped || p->kind == KL_PLAN_DROP_TABLE) {
            KL_TRY(lock_by_name(r, cat, key->parent));
        }
    }

    bool drops_table = p->kind == KL_PLAN_DROP_TABLE && p->table != NULL;
    const struct kl_table *owned;
    for (size_t i = 0; drops_table && (owned = kl_cat_next_owned_sequence(cat, p->table, &i)) != NULL;) {
        KL_TRY(lock_definition(r, owned, KL_LOCK_EXCLUSIVE));
    }

    for (const struct kl_plan_grant *g = p->kind == KL_PLAN_GRANT ? p->grant : NULL; g != NULL; g = g->next) {
        KL_TRY(g->object != KL_GRANT_ON_TABLE ? KL_OK : lock_by_name(r, cat, g->name));
    }
    bool affects_many = p->kind == KL_PLAN_DROP_NAMESPACE || p->kind == KL_PLAN_ALTER_TYPE;
    for (size_t i = 0; affects_many && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        KL_TRY(is_affected(p, t) ? lock_definition(r, t, KL_LOCK_EXCLUSIVE) : KL_OK);
    }
    return KL_OK;
}

/* Locks the tables of a DDL statement. Each mode conflicts with itself, because two transactions cannot both change
 * one definition. */
static enum kl_rc lock_for_ddl(struct kl__run *r, const struct kl_plan *p) {
    switch (p->kind) {
    case KL_PLAN_COMMENT:
        return lock_definition(r, p->table, KL_LOCK_SHARE_UPDATE_EXCLUSIVE);
    case KL_PLAN_CREATE_INDEX:
        return lock_definition(r, p->table, KL_LOCK_SHARE_ROW_EXCLUSIVE);
    case KL_PLAN_ALTER_TABLE:
        if (p->table != NULL && p->alter->op == KL_ALTER_VALIDATE) { /* writers already enforce the constraint */
            return lock_definition(r, p->table, KL_LOCK_SHARE_UPDATE_EXCLUSIVE);
        }
        KL_TRY(lock_for_counter(r, p));
        KL_TRY(lock_definition(r, p->table, KL_LOCK_EXCLUSIVE));
        break;
    case KL_PLAN_DROP_TABLE:
    case KL_PLAN_DROP_SEQUENCE:
    case KL_PLAN_DROP_INDEX:
    case KL_PLAN_CREATE_TRIGGER:
    case KL_PLAN_ALTER_TRIGGER:
    case KL_PLAN_DROP_TRIGGER:
        KL_TRY(lock_definition(r, p->table, KL_LOCK_EXCLUSIVE));
        break;
    default:
        break;
    }
    struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
    enum kl_rc rc = lock_related(r, cat, p);
    kl_cat_release(cat);
    return rc;
}

enum kl_rc kl__lock_tables(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (p->kind == KL_PLAN_LOCK) {
        KL_TRY(lock_explicitly(r, s, err));
    } else if (kl_plan_is_dml(p) || p->kind == KL_PLAN_SELECT) {
        KL_TRY(lock_for_rows(r, s));
    } else if (kl_statement_has(p->kind, KL_STATEMENT_TXN_DDL)) {
        KL_TRY(lock_for_ddl(r, p));
    }
    return r->open != NULL ? kl__settle_locks(r) : KL_OK;
}

enum kl_rc kl__settle_locks(struct kl__run *r) {
    if (kl__locks_are_unsettled(r->ctx.locker) && kl_loop_is_current(r->engine_loop->loop)) {
        return KL_E_NEEDS_POOL;
    }
    kl__await_unlocked_batches(r->engine, r->ctx.locker);
    return KL_OK;
}
