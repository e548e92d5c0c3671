/* Handles statements in a transaction block that the caller has started itself (struct kl_exec_block). The engine opens
 * its own transaction (txn/open.h) when the first statement needs one. */
#include "request/function_call.h"
#include "request/routine_host.h"
#include "request/txn/stages.h"
#include "request/write_reach.h"
#include "sql/settings/migration.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/replicate.h"
#include "txn/open_copy.h"

static bool is_query(const struct kl_plan *p) { return p->kind == KL_PLAN_SELECT; }

static bool can_roll_back(const struct kl_plan *p) {
    return kl__is_transactional_ddl(p) || p->kind == KL_PLAN_ACK || p->kind == KL_PLAN_PUBLISH ||
           ((kl_plan_is_dml(p) || p->kind == KL_PLAN_COPY) && kl__table_is_transactional(p->table));
}

/* Returns true if a statement in a transaction block requires an open transaction in the engine. */
static bool needs_open(const struct kl_exec *x, const struct kl__stmt *s) {
    const struct kl_exec_block *b = &x->block;
    const struct kl_plan *p = s->bound.plan;
    if (s->bound.explain != KL_EXPLAIN_NONE) {
        return s->bound.explain == KL_EXPLAIN_ANALYZE && !b->read_committed;
    }
    if (is_query(p) && s->step == NULL) {
        bool locks_sequence = p->uses & KL_USES_SEQUENCE && !b->implicit && !b->read_only;
        /* A migration may later drop what it reads, and its commit must then detect concurrent writes. */
        bool is_watched = kl_session_is_migration(&x->session) && !b->implicit && !b->read_only;
        return !b->read_committed || locks_sequence || is_watched || kl__plan_locks_rows(p) ||
               kl__statement_notifies(s) || kl__is_function_call(s);
    }
    if (p->kind == KL_PLAN_SET_CONSTRAINTS) {
        /* SET CONSTRAINTS affects only later writes, so a read-only block needs no transaction for it. */
        return !b->read_only;
    }
    if (s->step != NULL || can_roll_back(p) || (p->kind >= KL_PLAN_SAVEPOINT && p->kind <= KL_PLAN_RELEASE)) {
        return true;
    }
    /* In an explicit transaction block, a write that cannot be rolled back is also passed to the open transaction,
     * which rejects it with a specific error. */
    return !b->implicit && kl_plan_is_write(p);
}

/* Returns true if the request is one query that cannot have had an effect in an earlier attempt. It would not suffice
 * to reject a function's first write, because the function could see its earlier changes and return another result. */
static bool is_repeatable_query(const struct kl__run *r, const struct kl_plan *p) {
    bool reads = is_query(p) || p->kind == KL_PLAN_DESCRIBE || p->kind == KL_PLAN_DESCRIBE_HISTORY ||
                 p->kind == KL_PLAN_SHOW_STATS || p->kind == KL_PLAN_SHOW_CHANGE;
    return reads && r->n_stmts == 1 && !(p->uses & (KL_USES_STATEMENTS | KL_USES_SEQUENCE | KL_USES_NOTIFY));
}

/* Returns true if the statement can follow a batch of an unfinished COPY. COMMIT fails, but ends the transaction. */
static bool may_follow_batch(const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    return p->kind == KL_PLAN_ROLLBACK || p->kind == KL_PLAN_ROLLBACK_TO || p->kind == KL_PLAN_COMMIT ||
           (kl__may_be_copy_batch(p) && s->step == NULL && kl__write_reach(s) != KL__REACH_ALL);
}

enum kl_rc kl__block_enter(struct kl__run *r, const struct kl__stmt *s) {
    struct kl_exec *x = r->request;
    const struct kl_plan *p = s->bound.plan;
    if (x->must_be_repeatable && !is_repeatable_query(r, p)) {
        return kl_fail_state(r->err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
            x->is_translated ? "a function that might write requires POST without filters, casts or an offset; declare "
                               "it STABLE if it only reads"
                             : "a read_only request must consist of one query that cannot write");
    }
    if (x->block.read_only && s->bound.explain == KL_EXPLAIN_NONE && kl_plan_is_write(p)) {
        const char *verb = kl_plan_is_dml(p) ? kl_write_keyword(p) : kl_plan_kind_name(p->kind);
        return kl_fail_state(r->err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
            "cannot execute %s in a read-only transaction", verb);
    }
    if (x->block.read_only && s->bound.explain == KL_EXPLAIN_NONE && is_query(p) && kl__plan_locks_rows(p)) {
        return kl_fail_state(r->err, KL_E_EXEC, KL_STATE_READ_ONLY_SQL_TRANSACTION,
            "cannot execute SELECT FOR UPDATE in a read-only transaction");
    }
    if (x->block.is_cursor && (s->step != NULL || p->uses & KL_USES_NOTIFY || (!is_query(p) && kl_plan_is_write(p)))) {
        return kl__fail_cursor_write(r->err);
    }
    if (x->block.is_cursor && p->kind == KL_PLAN_SELECT) {
        KL_TRY(kl__check_unfetched_locks(p, r->err));
    }
    if (r->open != NULL && r->open->copy != NULL && !may_follow_batch(s)) {
        return kl__fail_copy_in_progress(r->err);
    }
    if (r->open != NULL) {
        kl__open_expire_snapshot(r->open); /* the sweep cannot do this while requests keep the transaction busy */
    }
    if (r->open != NULL && kl__lock_is_waiting(&r->open->locker) && !kl_plan_is_dml(p) && !is_query(p) &&
        (!kl__is_transactional_ddl(p) || p->kind == KL_PLAN_DO)) {
        /* A forwarded statement was waiting for a lock, but has not been sent again. */
        kl__locks_release_after(&r->open->locker, r->open->locker.n_locks - 1);
    }
    if (!x->block.begun || r->open != NULL || !needs_open(x, s)) {
        return KL_OK;
    }
    if (r->engine->follows) {
        return kl__fail_not_leader(r->engine, r->err);
    }
    KL_TRY(kl__open_begin(r->engine, &x->session, false, &r->open, r->err));
    r->open->read_committed = x->block.read_committed;
    x->transaction_id = kl_arena_dup(x->arena, kl_slice_str(r->open->id));
    if (x->transaction_id.ptr == NULL) {
        kl__run_end_open(r);
        return kl_fail_memory(r->err);
    }
    return KL_OK;
}
