/* Implements nextval(), setval(), currval(), lastval() and pg_get_serial_sequence(). They run on whichever thread
 * evaluates the expression.
 *
 * A sequence name refers to the counter of the caller's own partition. Changed counters are committed with the open
 * transaction if there is one, and otherwise with or before the statement's rows, or before the response is sent. */
#include "auth/agent.h"
#include "auth/privilege.h"
#include "auth/sequence_privilege.h"
#include "catalog/sequence.h"
#include "request/groups/cross_shard.h"
#include "request/lock_wait.h"
#include "request/steps.h"
#include "request/txn/deferred_barrier.h"
#include "sql/bind/bind.h"
#include "sql/settings/settings.h"
#include "storage/quota/unused_ids.h"
#include "storage/rpc/routing.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/sequence.h"
#include "storage/writer/shard_map.h"
#include "txn/open.h"

#include <unistd.h>

#define LOCK_POLL_US 10000

/* ---- sequence functions ---- */

/* Implements sequence_state(), whose result is always valid for setval(). */
static enum kl_rc read_state(
    struct kl__run *r, const struct kl__counter_ref *ref, struct kl_sequence_call *c, struct kl_err *err) {
    const struct kl_table *t = ref->table;
    if (kl_table_is_sequence(t) && t->type == KL_TABLE_USER && kl_session_is_dump(c->session)) {
        kl_fail(err, KL_E_UNSUPPORTED, "pg_dump would omit the positions that other users have in sequence %s",
            t->qualified.ptr);
        kl_err_hint(err, "Use kalam dump --postgres, or skip the position with --exclude-table-data.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl__counter_get(r->engine, ref, r->writer, &c->value, &c->is_called, err));

    /* ALTER does not visit the counters, so one can be outside the new bounds. Past the end, it is exhausted. */
    const struct kl_sequence *s = &ref->column->def.sequence;
    int64_t max = kl_sequence_max(s, ref->column->type);
    if (c->value < s->min || c->value > max) {
        c->is_called = (c->value > max) == (s->step > 0);
        c->value = c->value > max ? max : s->min;
    }
    return KL_OK;
}

/* Implements pg_get_serial_sequence(): appends the qualified name of the column's sequence to c->text, or nothing if
 * the column has none. */
static enum kl_rc name_sequence(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_sequence_call *c, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table(cat, ns, c->name);
    int col = t != NULL ? kl_table_col(t, c->column) : -1;
    if (t == NULL || !kl_auth_may_query(c->session, t)) {
        return kl_fail_state(
            err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "Table not found: %.*s.%.*s", KL_FMT(ns), KL_FMT(c->name));
    }
    if (col < 0) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_UNDEFINED_COLUMN, "column \"%.*s\" does not exist", KL_FMT(c->column));
    }
    const struct kl_default *def = &t->cols[col].def;
    const struct kl_table *owned;
    for (size_t i = 0; def->kind != KL_DEFAULT_SEQUENCE && (owned = kl_cat_next_owned_sequence(cat, t, &i)) != NULL;) {
        if (owned->cols[0].def.sequence.owner_column == t->cols[col].id) {
            def = &owned->cols[0].def;
        }
    }
    if (def->kind == KL_DEFAULT_SEQUENCE) {
        kl_name_print(kl_cat_schema_name(cat, t->ns), c->text);
        kl_buf_putc(c->text, '.');
        kl_name_print(kl_val_slice(&def->value).ptr, c->text);
    }
    return KL_OK;
}

/* Returns in *ret the value that the session last obtained from a sequence, or from any sequence if `ref` is NULL.
 * Fails if there is no such value. */
static enum kl_rc find_last(
    const struct kl_last_ids *last, const struct kl__counter_ref *ref, int64_t *ret, struct kl_err *err) {
    for (const struct kl_last_id *id = last->of; id < last->of + KL_LEN(last->of) && id->table != 0; id++) {
        if (ref == NULL || (id->table == ref->table->id && id->column == ref->column->id)) {
            *ret = id->value;
            return KL_OK;
        }
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, "%s is not yet defined in this session",
        ref == NULL ? "lastval" : "currval of the sequence");
    kl_err_hint(err, "Over HTTP, a session lasts for one request. INSERT .. RETURNING also returns the ID.");
    return KL_E_EXEC;
}

/* Implements currval(). A sequence that was detached from its serial column inherits that column's last value. */
static enum kl_rc find_current(const struct kl__run *r, const struct kl_cat *cat, const struct kl__counter_ref *ref,
    int64_t *ret, struct kl_err *err) {
    struct kl_table *owner = NULL;
    const struct kl_column *column =
        kl_table_is_sequence(ref->table) ? kl_cat_sequence_owner(cat, ref->table, &owner) : NULL;
    enum kl_rc rc = find_last(r->ctx.last_ids, ref, ret, err);
    if (rc == KL_OK || column == NULL || column->def.kind == KL_DEFAULT_SEQUENCE) {
        return rc;
    }
    kl_err_clear(err);
    return find_last(r->ctx.last_ids, &(struct kl__counter_ref){.table = owner, .column = column}, ret, err);
}

/* Checks that the session may change a table's sequence counters. A caller who is subject to policies may not, because
 * that could exhaust or repeat the IDs of all users. */
static enum kl_rc may_change_counter(const struct kl_session *s, const struct kl_table *t, struct kl_err *err) {
    if (kl_table_is_shared(t) && kl_auth_has_policy_filter(s, t)) {
        kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for the sequences of table %s", t->qualified.ptr);
        if (kl_table_is_sequence(t)) {
            kl_err_hint(err, "GRANT USAGE ON SEQUENCE allows nextval(), unless a column owns the sequence.");
        }
        return KL_E_PERMISSION_DENIED;
    }
    return kl_auth_may_write(kl_auth_role_for_table(s, t), t, err);
}

/* Returns true for nextval() of a standalone sequence without an owner, if GRANT has explicitly allowed the call. */
static bool is_granted(const struct kl_cat *cat, const struct kl_sequence_call *c, const struct kl_table *t) {
    unsigned grantee = c->session->role == KL_ROLE_ANONYMOUS ? KL_GRANTEE_ANONYMOUS : KL_GRANTEE_USER;
    struct kl_table *owner;
    return c->op == KL_NEXTVAL && kl_table_is_sequence(t) && !kl_table_is_for_admins(t) &&
           (t->privileges.granted[grantee] | t->privileges.granted[KL_GRANTEE_PUBLIC]) & KL_SEQUENCE_ADVANCE &&
           kl_cat_sequence_owner(cat, t, &owner) == NULL;
}

/* Checks that the session may write the table to which a counter of t belongs. A shared sequence without such a table
 * belongs to all tenants, so a service account with FOR may not use it. */
static enum kl_rc check_owner(struct kl_cat *cat, const struct kl_session *s, struct kl_table *t, struct kl_err *err) {
    struct kl_table *owner = t;
    if (kl_table_is_sequence(t) && kl_cat_sequence_owner(cat, t, &owner) == NULL) {
        return kl_table_is_shared(t) && !s->in_definer ? kl_auth_reject_bound(s, "a standalone sequence", err) : KL_OK;
    }
    return owner != t ? may_change_counter(s, owner, err) : KL_OK;
}

/* Checks nextval() or setval() against the rules of a table that gets its IDs from the sequence. setval() chooses the
 * ID of the next row, so a restricted user could use it to make the backend's inserts fail. */
static enum kl_rc check_table_rules(const struct kl_sequence_call *c, const struct kl_table *t, struct kl_err *err) {
    const struct kl_session *s = c->session;
    if (c->op == KL_NEXTVAL) {
        return kl_auth_need_privilege(s, t, KL_PRIVILEGE_INSERT, KL_ANY_COLUMN, err);
    }
    KL_TRY(kl_auth_need_privilege(s, t, KL_PRIVILEGE_INSERT, KL_WHOLE_TABLE, err));
    KL_TRY(kl_auth_need_privilege(s, t, KL_PRIVILEGE_UPDATE, KL_WHOLE_TABLE, err));
    if (!kl_auth_has_actor_privileges(s) && kl_auth_policies_restrict(s, t, KL_POLICY_ALL)) {
        return kl_fail(
            err, KL_E_PERMISSION_DENIED, "permission denied for the sequences of table %s", t->qualified.ptr);
    }
    return KL_OK;
}

/* Applies check_table_rules to `t` or, if it is a standalone sequence, to each table that uses it in a default. */
static enum kl_rc check_rules(
    const struct kl_cat *cat, const struct kl_sequence_call *c, const struct kl_table *t, struct kl_err *err) {
    if (!kl_table_is_sequence(t)) {
        return check_table_rules(c, t, err);
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *other = kl_cat_table_at(cat, i);
        bool has_rules = kl_table_has_revoked(other) || (c->op == KL_SETVAL && kl_table_has_row_security(other));
        for (size_t k = 0; has_rules && k < other->n_cols; k++) {
            const struct kl_default *def = &other->cols[k].def;
            if (def->kind == KL_DEFAULT_NEXTVAL && kl_slice_ieq(kl_val_slice(&def->value), t->qualified)) {
                KL_TRY(check_table_rules(c, other, err));
            }
        }
    }
    return KL_OK;
}

/* Returns the stored table whose rows the calling writer thread is writing for the current statement, or NULL. */
static const struct kl_table *table_on_writer(const struct kl__run *r) {
    const struct kl_plan *p = r->current < r->n_stmts ? r->stmts[r->current].bound.plan : NULL;
    const struct kl__writer *w = kl__writer_current();
    bool is_writing = w != NULL && w->kind == KL__ON_WRITER && p != NULL && kl_plan_is_dml(p);
    return is_writing && kl_table_is_stored(p->table) ? p->table : NULL;
}

/* Counts the value of a call of nextval() toward the quota of the table that owns the sequence, if there is one. */
static enum kl_rc count_unused(struct kl__run *r, const struct kl_cat *cat, const struct kl__counter_ref *ref,
    const struct kl_session *s, struct kl_err *err) {
    struct kl_table *owner = NULL;
    const struct kl_column *column =
        kl_table_is_sequence(ref->table) ? kl_cat_sequence_owner(cat, ref->table, &owner) : NULL;
    bool is_default = column != NULL && column->def.kind == KL_DEFAULT_NEXTVAL;
    int64_t max = kl_sequence_max(&ref->column->def.sequence, is_default ? column->type : ref->column->type);
    return kl__unused_ids_take(r->engine, s, is_default ? owner : ref->table, max, r->ctx.now_us, err);
}

/* Fails if a standalone sequence has replaced the counter of a serial column since the caller read its catalog. Both
 * would return the same values. The caller has locked the table. */
static enum kl_rc check_attached(struct kl_engine *e, const struct kl__counter_ref *ref, struct kl_err *err) {
    if (ref->column->def.sequence.kind != KL_SEQUENCE_SERIAL || !kl_table_is_shared(ref->table)) {
        return KL_OK;
    }
    struct kl_table *now = kl_catalog_table(e->options.catalog, ref->table->id);
    bool is_detached = false;
    for (size_t i = 0; now != NULL && i < now->n_cols; i++) {
        is_detached |= now->cols[i].id == ref->column->id && now->cols[i].def.kind != KL_DEFAULT_SEQUENCE;
    }
    kl_table_unref(now);
    if (is_detached) {
        return kl_fail(err, KL_E_CONFLICT, "sequence %.*s was changed by a concurrent ALTER TABLE",
            KL_FMT(kl_val_slice(&ref->column->def.value)));
    }
    return KL_OK;
}

/* Implements nextval() and setval(): checks permissions and bounds, changes the counter, and records the value for
 * currval(). */
static enum kl_rc change_counter(struct kl__run *r, const struct kl_cat *cat, struct kl_table *t,
    const struct kl__counter_ref *ref, struct kl_sequence_call *c, struct kl_err *err) {
    const struct kl_sequence *s = &ref->column->def.sequence;
    int64_t max = kl_sequence_max(s, ref->column->type);
    struct kl__held_counters *held = &r->counters;
    struct kl_batch *own = NULL;
    if (c->op == KL_SETVAL) {
        KL_TRY(kl_agent_reject(c->session, "setval(), which cannot be undone,", err));
    } else if (kl_table_is_shared(t)) {
        KL_TRY(kl_agent_require_scope(c->session, KL_AGENT_WRITE_SHARED, "nextval() on a shared sequence", err));
    } else {
        KL_TRY(kl_agent_require_scope(c->session, KL_AGENT_WRITE, "nextval()", err));
    }
    KL_TRY(is_granted(cat, c, t) ? KL_OK : may_change_counter(c->session, t, err));
    if (r->request->block.read_only || (r->open != NULL && r->open->read_only)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
            "cannot execute %s in a read-only transaction", c->op == KL_SETVAL ? "setval()" : "nextval()");
    }
    if (c->op == KL_SETVAL && (c->value < s->min || c->value > max)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
            "setval: value %lld is out of bounds for sequence \"%.*s\" (%lld..%lld)", (long long)c->value,
            KL_FMT(c->name), (long long)s->min, (long long)max);
    }
    const struct kl_table *target = table_on_writer(r);
    if (r->open != NULL && r->writer != NULL) {
        KL_TRY(kl__workspace_open(r->open->ws, t, c->session->user, err));
        own = kl__writer_shard(r->writer, ref->scope.shard)->batch;
        held = &r->writer->counters;
    } else if (target != NULL) {
        if (r->stmts[r->current].bound.plan->write->query != NULL ||
            kl_table_scope(target, c->session->user, r->engine->user_shards).shard != ref->scope.shard) {
            return KL_E_NEEDS_POOL; /* optimistic execution commits the counter before the rows */
        }
        held = &kl__writer_current()->counters; /* commit the position together with the rows that contain its values */
    }
    KL_TRY(kl__footprint_add_write(r, t, err));
    KL_TRY(kl__lock_table_for_rows(kl__writer_current(), r->ctx.locker, t, ref->scope.user, KL_LOCK_ROW_SHARE));
    KL_TRY(check_attached(r->engine, ref, err));
    if (c->op == KL_SETVAL) {
        KL_TRY(kl__counter_set(r->engine, ref, own, held, c->value, c->is_called, err));
    } else {
        KL_TRY(count_unused(r, cat, ref, c->session, err));
        KL_TRY(kl__counter_next(r->engine, ref, own, held, &c->value, err));
    }
    if (c->op == KL_NEXTVAL || c->is_called) {
        kl__last_id_record(r->ctx.last_ids, (struct kl_last_id){t->id, ref->column->id, c->value});
    }
    return KL_OK;
}

/* Resolves the name in a call of a sequence function, and evaluates the call. */
static enum kl_rc call(struct kl__run *r, struct kl_cat *cat, struct kl_sequence_call *c, struct kl_err *err) {
    struct kl_slice ns = kl_sql_namespace_of(cat, c->session, c->ns, c->name);
    struct kl_table *t;
    if (c->op == KL_LASTVAL) {
        return find_last(r->ctx.last_ids, NULL, &c->value, err);
    }
    KL_TRY(kl_auth_need_usage(c->session, cat, ns, err));
    if (c->op == KL_SEQUENCE_OF) {
        return name_sequence(cat, ns, c, err);
    }
    const struct kl_column *column = kl_cat_sequence(cat, ns, c->name, &t);
    if (column == NULL) {
        kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "Table not found: there is no sequence %.*s.%.*s",
            KL_FMT(ns), KL_FMT(c->name));
        kl_err_hint(err, "Use pg_get_serial_sequence('table', 'column') to get the name of a sequence.");
        return KL_E_NOT_FOUND;
    }
    const struct kl__counter_ref ref = {
        t, column, kl_table_scope(t, c->session->user, r->engine->user_shards), r->ctx.counter_moves};
    if (kl__has_other_groups(r->engine) && c->op != KL_CURRVAL) {
        KL_TRY(kl__fence_shard(r->engine, ref.scope.shard, NULL, NULL, err));
    }
    static const unsigned privileges[] = {[KL_NEXTVAL] = KL_SEQUENCE_ADVANCE,
        [KL_SETVAL] = KL_SEQUENCE_UPDATE,
        [KL_CURRVAL] = KL_SEQUENCE_USAGE | KL_SEQUENCE_SELECT,
        [KL_SEQUENCE_STATE] = KL_SEQUENCE_SELECT};
    KL_TRY(kl_auth_need_sequence(c->session, t, column, privileges[c->op], err));
    if (c->op != KL_CURRVAL) {
        KL_TRY(check_owner(cat, c->session, t, err));
    }
    if (c->op == KL_SEQUENCE_STATE) {
        KL_TRY(may_change_counter(c->session, t, err));
        return read_state(r, &ref, c, err);
    }
    if (c->op == KL_CURRVAL) {
        return find_current(r, cat, &ref, &c->value, err);
    }
    KL_TRY(check_rules(cat, c, t, err));
    return change_counter(r, cat, t, &ref, c, err);
}

/* Blocks a pool thread until the request has the lock on a sequence that another transaction is altering. */
static enum kl_rc await_sequence(struct kl__run *r, struct kl_err *err) {
    if (kl_loop_is_current(r->engine_loop->loop)) {
        return KL_E_NEEDS_POOL;
    }
    size_t n_locks = r->ctx.locker->n_locks;
    int64_t since_ms = kl_clock_mono_ms();
    enum kl_rc rc = kl__lock_enqueue(r->ctx.locker, 0, err);

    kl_pool_wait_begin();
    r->query.waits = true;
    while (rc == KL_OK && !kl__lock_poll(r->ctx.locker, NULL, NULL)) {
        usleep(LOCK_POLL_US);
        rc = kl__check_lock_wait(r, kl_clock_mono_ms() - since_ms, err);
    }
    r->query.waits = false;
    kl_pool_wait_end();

    if (rc != KL_OK) {
        kl__locks_release_after(r->ctx.locker, n_locks);
    }
    return rc;
}

enum kl_rc kl__sequence_call(struct kl_sequence_calls *s, struct kl_sequence_call *c, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(s, struct kl__run, sequences);
    for (;;) {
        struct kl_cat *cat = kl_catalog_acquire(kl__run_catalog(r));
        enum kl_rc rc = call(r, cat, c, err);
        kl_cat_release(cat);

        /* A statement with a writer runs again after its wait. A plain query may already have sent rows. */
        if (rc != KL_E_LOCKED || r->writer != NULL || kl__writer_current() != NULL) {
            return rc;
        }
        KL_TRY(await_sequence(r, err));
    }
}

/* ---- committing changed counters ---- */

struct storing {
    struct kl__cmd cmd;
    struct kl__run *run;
    void (*done)(struct kl__run *r);
    size_t next; /* index of the next entry of run->counters to commit */
};

static enum kl_rc store_next(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct storing *x = KL_CONTAINER_OF(c, struct storing, cmd);
    KL_TRY(kl__deferred_barrier_check(x->run, w, kl__deferred_barrier_mark(w), &c->err));
    kl__counter_store(c->engine, x->run->counters.all[x->next], w->cat, s, NULL);
    return KL_OK;
}

static void post_next(struct storing *x);

static void stored(struct kl_task *t) {
    struct storing *x = KL_CONTAINER_OF(t, struct storing, cmd.task);
    struct kl__run *r = x->run;
    if (x->cmd.rc == KL_OK && ++x->next < r->counters.n) {
        post_next(x);
        return;
    }
    r->rc = x->cmd.rc;
    if (r->rc == KL_OK) {
        kl__counters_release(&r->counters);
    } else {
        *r->err = x->cmd.err;
    }
    x->done(r);
}

static void post_next(struct storing *x) {
    struct kl__run *r = x->run;
    x->cmd = (struct kl__cmd){.engine = r->engine,
        .loop = r->engine_loop->loop,
        .shard = kl__counter_shard(r->counters.all[x->next]),
        .apply = store_next,
        .finish = stored};
    enum kl_rc rc = kl__cmd_post(&x->cmd);
    if (rc != KL_OK) {
        r->rc = rc;
        x->done(r);
    }
}

void kl__run_store_counters(struct kl__run *r, void (*done)(struct kl__run *r)) {
    struct storing *x = KL_ARENA_NEW(r->request->arena, struct storing);
    if (x == NULL) {
        r->rc = kl_fail_memory(r->err);
        done(r);
        return;
    }
    x->run = r;
    x->done = done;
    post_next(x);
}

static void continue_after_counters(struct kl__run *r) {
    if (r->rc == KL_OK) {
        r->step(r);
    } else {
        r->n_final = r->rc == KL_E_WRONG_GROUP ? r->n_stmts : r->n_final; /* values have already been returned */
        kl__run_fail(r, r->rc);
    }
}

bool kl__run_await_counters(struct kl__run *r, void (*then)(struct kl__run *r)) {
    if (r->counters.n == 0 || r->open != NULL || !kl__has_other_groups(r->engine)) {
        return false;
    }
    kl__run_enter(r); /* another group may run the rest of the request */
    r->step = then;
    kl__run_store_counters(r, continue_after_counters);
    return true;
}

static void end_after_counters(struct kl__run *r) {
    if (r->rc == KL_OK) {
        kl__run_end(r, KL_OK);
    } else {
        r->current = r->n_stmts - 1;
        kl__run_fail(r, r->rc);
    }
}

void kl__run_end_after_counters(struct kl__run *r) {
    if (r->counters.n > 0) {
        kl__run_enter(r);
        kl__run_store_counters(r, end_after_counters);
        return;
    }
    kl__run_end(r, KL_OK);
}
