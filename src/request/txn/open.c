/* Runs statements in a transaction that outlives its request (txn/open.h).
 *
 * Each statement runs at the newest snapshot with the transaction's own changes on top, and its
 * result is sent immediately. The server therefore cannot retry the transaction if other commits change its read set.
 * It fails with KL_E_CONFLICT at the next statement or at COMMIT, and the client must restart it. COMMIT follows the
 * same path as for other transactions (stages.c).
 *
 * A statement starts on the event loop, unless its plan is large or txn/loop_limits.h prevents it. If it would block
 * or exceeds LOOP_STEPS, it is rolled back, and runs again in the query pool.
 *
 * Until a serializable transaction writes or locks a row, it keeps its first snapshot instead, and cannot conflict.
 *
 * At READ COMMITTED, the transaction avoids such conflicts by locking the rows that it changes (writer/locks/locks.h).
 * A statement runs again if it had to wait for a lock, or if a row changed between its snapshot and taking the lock.
 *
 * An error rolls back only the statement that failed. The transaction then accepts only ROLLBACK TO a savepoint, or a
 * statement that ends it. */
#include "base/steps_scope.h"
#include "request/access.h"
#include "request/attempt.h"
#include "request/do_block.h"
#include "request/function_call.h"
#include "request/groups/home.h"
#include "request/groups/inbox.h"
#include "request/lock_tables.h"
#include "request/migration/backfill.h"
#include "request/migration/migration.h"
#include "request/routine_host.h"
#include "request/settings.h"
#include "request/txn/export.h"
#include "request/txn/stages.h"
#include "request/write_reach.h"
#include "storage/scan/scan_key.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/replicate.h"
#include "txn/dml/foreign_keys.h"
#include "txn/loop_limits.h"
#include "txn/open_copy.h"
#include "txn/validate.h"

#define LOOP_STEPS 2000000
#define YIELD_STEPS 250000 /* after a longer statement, other connections run before the next one of a pipeline */
#define LOOP_SCRATCH_BYTES ((size_t)64 << 20)

static const char conflict_message[] = "could not serialize access: another transaction has changed data that this "
                                       "transaction depends on; retry the transaction";

/* ---- BEGIN ---- */

void kl__open_start(struct kl__run *r) {
    struct kl_exec *x = r->request;
    if (r->engine->follows &&
        x->keep_transaction) { /* a snapshot on a follower would delay the leader's file removal */
        r->rc = kl__fail_not_leader(r->engine, r->err);
    } else {
        r->rc = kl__open_begin(r->engine, &x->session, false, &r->open, r->err);
    }
    if (r->rc == KL_OK) {
        r->open->read_only = r->stmts[r->current].bound.plan->read_only;
        x->transaction_id = kl_arena_dup(x->arena, kl_slice_str(r->open->id));
        kl__run_message(r, 0, "Transaction started (%s)", r->open->id);
    }
    if (r->rc == KL_OK && x->transaction_id.ptr == NULL) {
        kl__run_end_open(r);
        r->rc = kl_fail_memory(r->err);
    }
    kl__run_resume(r);
}

/* Opens a transaction for a request that has no BEGIN. Resumes the request with KL_E_STALE_PLAN, so that its first
 * statement is bound again and run inside the transaction. */
void kl__open_start_whole(struct kl__run *r) {
    r->rc = kl__open_begin(r->engine, &r->request->session, false, &r->open, r->err);
    if (r->rc == KL_OK) {
        /* The first statement starts again inside the transaction. Retries are not audited, so it is audited here. */
        size_t n_parts = KL_MAX(r->stmts[0].n_steps, 1u);
        for (size_t i = 0; i < n_parts && r->retries == 0; i++) {
            kl__run_audit(r, &r->stmts[i]);
        }
        r->rc = KL_E_STALE_PLAN;
    }
    kl__run_resume(r);
}

/* ---- running a statement, on the event loop or in the query pool ---- */

/* Converts a stale plan or a conflict to KL_E_CONFLICT. Keeps an existing message, which names the definition that
 * another transaction changed. */
static enum kl_rc to_conflict(enum kl_rc rc, struct kl_err *err) {
    if (rc != KL_E_STALE_PLAN && rc != KL_E_CONFLICT) {
        return rc;
    }
    return err->msg[0] == '\0' ? kl_fail(err, KL_E_CONFLICT, "%s", conflict_message) : KL_E_CONFLICT;
}

/* Returns true if the current statement can run at the snapshot of an earlier one. */
static bool shares_snapshot(const struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    const struct kl_plan *p = s->bound.plan;
    bool is_query = p->kind == KL_PLAN_SELECT && !kl__statement_takes_locks(s) && !kl__statement_notifies(s);
    return !r->open->read_committed && s->step == NULL && !kl__workspace_writes(r->open->ws) &&
           !kl__workspace_has_locked_rows(r->open->ws) && kl__run_catalog(r) == r->engine->options.catalog &&
           (is_query || p->kind == KL_PLAN_SET_CONSTRAINTS);
}

/* Moves the transaction to the newest snapshot. Sets *ret_matches to false if its catalog may be newer than the
 * snapshot, because a later statement could then use an index whose entries the snapshot lacks. */
static enum kl_rc move_to_newest(struct kl__open_txn *t, bool *ret_matches, struct kl_err *err) {
    struct kl_cat *before = kl_catalog_acquire(t->engine->options.catalog);
    kl__workspace_pause(t->ws);
    kl__open_time_snapshot(t);
    enum kl_rc rc = kl__workspace_begin(t->ws, err);
    *ret_matches = kl__workspace_cat(t->ws) == before;
    kl_cat_release(before);
    return to_conflict(rc, err);
}

/* Provides the snapshot for a statement: the earlier one if `shares` is true and it still exists, or else the newest.
 * If the transaction cannot move to the newest snapshot, it cannot continue. */
static enum kl_rc choose_snapshot(struct kl__run *r, bool shares, struct kl_err *err) {
    struct kl__open_txn *t = r->open;
    kl__open_expire_snapshot(t);
    if (t->has_lost_snapshot && t->needs_snapshot) {
        kl_fail_state(err, KL_E_EXEC, KL_STATE_SNAPSHOT_TOO_OLD,
            "snapshot too old: it has exceeded its maximum age, or data in it has been erased");
        kl_err_hint(err, "Run the transaction again. execution.snapshot_max_age_ms sets the maximum age.");
        return KL_E_EXEC;
    }
    if (t->is_pinned && (!shares || kl__workspace_snapshot(t->ws) == NULL)) {
        return kl_fail(err, KL_E_CONFLICT, "%s",
            shares ? "a table or index has changed since the snapshot of the export"
                   : "an export can contain only queries");
    }
    t->needs_snapshot = shares && (t->read_only || r->request->block.read_only);
    t->has_lost_snapshot = false;
    if (shares && kl__workspace_snapshot(t->ws) != NULL) {
        return KL_OK;
    }
    for (;;) {
        bool matches;
        KL_TRY(move_to_newest(t, &matches, err));
        if (matches || !shares) {
            return KL_OK;
        }
        kl__workspace_pause(t->ws);
        KL_TRY(kl_deadline_check(&r->ctx.until, err));
    }
}

/* Returns rc, unless the caller's access has changed since the snapshot, because a revocation takes effect immediately.
 * Even the query's error is withheld then, because it may quote a row. */
static enum kl_rc check_access(struct kl__workspace *ws, enum kl_rc rc, struct kl_err *err) {
    struct kl_err problem = {0};
    enum kl_rc result = kl__workspace_validate_policies(ws, &problem);
    if (result == KL_OK) {
        return rc;
    }
    *err = problem;
    return result == KL_E_CONFLICT ? to_conflict(result, err) : result;
}

/* Runs `step` in the open transaction, and rolls back its changes if it fails. Also rolls them
 * back, and sets *ret_outdated, if a row had already changed when the step locked it. */
static enum kl_rc attempt_step(struct kl__run *r, kl__step_in_open *step, bool *ret_outdated, struct kl_err *err) {
    struct kl__workspace *ws = r->open->ws;
    struct kl__locker *locker = &r->open->locker;
    uint64_t n_acquired = locker->n_acquired;
    *ret_outdated = false;
    kl_err_clear(err);
    KL_TRY(kl__locks_check(locker, err));
    kl__locks_begin_attempt(locker);
    bool shares = shares_snapshot(r);
    bool has_old_policies =
        shares && kl__workspace_snapshot(ws) != NULL && r->stmts[r->current].bound.plan->n_subqueries > 0;
    KL_TRY(choose_snapshot(r, shares, err));
    r->open->is_pinned = kl__run_is_export(r);
    struct kl__savepoint before = kl__workspace_save(ws);
    struct kl__writer *w = r->writer = kl__workspace_enter(ws);
    struct kl__key_read *read_set = w->read_set;
    r->snap = kl__workspace_snapshot(ws);
    r->open->charge.refused = 0; /* Forget any memory failure of an earlier statement, which ROLLBACK TO has undone. */
    enum kl_rc rc = step(r, ws, err);
    rc = kl__workspace_error(ws, rc, err);
    r->writer = NULL;
    kl__workspace_leave(ws);
    kl__workspace_mark(ws, false);
    r->snap = NULL;
    if (has_old_policies) {
        rc = check_access(ws, rc, err);
    }
    if (kl__workspace_take_stale(ws) && rc != KL_E_LOCKED && !kl__needs_pool(rc)) {
        rc = KL_OK;
        *ret_outdated = true;
    } else if (rc == KL_OK && !shares) {
        rc = kl__workspace_check_outdated(ws, locker, locker->n_acquired != n_acquired, ret_outdated);
    }
    if (rc == KL_E_LOCKED || kl__needs_pool(rc) || *ret_outdated) {
        w->read_set = read_set; /* the client never sees the results of this attempt */
    } else if (rc == KL_OK) {
        rc = kl__open_charge(r->open, err);
    }
    if (rc == KL_OK && !*ret_outdated) {
        kl__workspace_forget(ws, &before);
        kl__workspace_note_used(ws);
    } else {
        kl__open_restore(r->open, &before);
    }
    /* A stale plan needs a newer snapshot, because its table or index has changed since this one. */
    if (!shares || rc == KL_E_STALE_PLAN || kl__workspace_writes(ws)) {
        kl__workspace_pause(ws);
    }
    return rc;
}

enum kl_rc kl__open_step(struct kl__run *r, kl__step_in_open *step, struct kl_err *err) {
    for (size_t i = r->current;; r->current = i) {
        bool is_outdated;
        KL_TRY(attempt_step(r, step, &is_outdated, err));
        if (!is_outdated) {
            return KL_OK;
        }
        KL_TRY(kl_deadline_check(&r->ctx.until, err));
        KL_TRY(kl__settle_locks(r));
    }
}

/* Returns true if the rows of the current statement need no buffer, because the request's sink withholds them itself.
 * A query on the event loop is short, and must not wait for the sink's temporary file. */
static bool may_send_directly(const struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    const struct kl_plan *p = s->bound.plan;
    return r->request->temp_space != NULL && r->n_stmts == 1 && r->do_block == NULL &&
           r->writer->thread != KL_THREAD_LOOP && p->kind == KL_PLAN_SELECT && s->bound.explain == KL_EXPLAIN_NONE &&
           !(p->uses & KL_USES_STATEMENTS) && s->step == NULL && s->n_pieces == 0;
}

/* Runs the current statement in the workspace. Returns KL_E_STALE_PLAN if it must be bound again. */
static enum kl_rc run_statement(struct kl__run *r, struct kl__workspace *ws, struct kl_err *err) {
    struct kl__txn *x = r->txn;
    for (size_t i = x->from; i < x->to; i++) {
        const struct kl_plan *p = r->stmts[i].bound.plan;
        const struct kl_cat *cat = kl__workspace_cat(ws);
        if (!kl__plan_is_valid(cat, p) && !(shares_snapshot(r) && kl__plan_fits_snapshot(cat, p))) {
            return KL_E_STALE_PLAN;
        }
    }

    /* The memory of an export must not grow with the number of users. Only its policies are ever validated. */
    const struct kl_plan *first = r->stmts[x->from].bound.plan;
    if (!r->open->is_pinned || !shares_snapshot(r) || first->n_subqueries > 0 ||
        first->uses & (KL_USES_STATEMENTS | KL_USES_SEQUENCE)) {
        KL_TRY(kl__txn_open_tables(x, err));
    }
    x->results.direct = may_send_directly(r) ? r->request->sink : NULL;
    x->results.ws = ws;
    KL_TRY(kl__txn_run(x, r->writer, kl__run_worker(r), err));
    return r->do_block != NULL ? kl__check_assigned_seqs(&r->do_block->frame, kl__results_last_rows(&x->results), err)
                               : KL_OK;
}

static void statement_done(struct kl__run *r);
static void start_statement(struct kl__run *r);

static void run_after_wait(struct kl__run *r) {
    if (r->rc == KL_OK) {
        start_statement(r);
    } else {
        statement_done(r);
    }
}

/* Locks the tables of the current statement, and runs it. */
static enum kl_rc lock_and_run(struct kl__run *r) {
    for (size_t i = r->txn->from; i < r->txn->to; i++) {
        KL_TRY(kl__lock_tables(r, &r->stmts[i], r->err));
        KL_TRY(kl__backfill_check_migration(r, &r->stmts[i], r->err));
    }
    r->ctx.holds_locks = r->open->read_committed || r->open->locks_writes;
    enum kl_rc rc = kl__open_step(r, run_statement, r->err);
    r->ctx.holds_locks = false;
    return rc;
}

/* Releases the locks that only earlier attempts of the statement needed. */
static void release_leftovers(struct kl__run *r) {
    if (r->rc == KL_E_CONFLICT && r->open->locks_writes) {
        kl__locks_keep_all(&r->open->locker); /* a restart needs the lock for which the statement has waited */
    }
    kl__locks_end_statement(&r->open->locker);
}

/* Runs the current statement on a pool thread. Then waits for the row lock that it needs, if any, or continues on the
 * event loop. */
static void run_in_pool(struct kl__run *r) {
    r->rc = lock_and_run(r);
    if (r->rc == KL_E_LOCKED) {
        kl__run_wait_for_lock(r, run_after_wait);
        return;
    }
    if (r->rc != KL_OK && kl__inbox_is_used(r->open->ws)) {
        r->rc = kl__inbox_settle(r->engine, r->open->ws, r->rc, r->err);
    }
    release_leftovers(r);
    kl__run_to_loop(r, statement_done);
}

/* Works like run_in_pool, and lets the event loop run the next statements of a large transaction. */
static void reserve_and_run(struct kl__run *r) {
    kl__workspace_reserve(r->open->ws);
    run_in_pool(r);
}

/* ---- on the event loop ---- */

static void send_results(struct kl__run *r) {
    r->rc = kl__results_send(&r->txn->results, r->txn->ws, &r->ctx.steps, r->err);
}

static void release_results(struct kl__run *r) {
    kl__results_clear(&r->txn->results);
    r->resume(r);
}

/* Updates the transaction's statistics after a statement, sends its results if it succeeded, and resumes the
 * request. */
static void statement_done(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    struct kl__txn_entry *entry = &r->open->entry;
    entry->active_ns = kl_clock_mono_ns();
    kl__open_copy_end_batch(r->open, r->rc == KL_OK);
    if (r->rc == KL_E_STALE_PLAN) { /* the statement had no effect and will be bound again */
        r->current = x->from;
    } else if (r->rc != KL_OK) {
        r->err->position = 0;
        r->current = KL_MIN(r->current, x->to - 1);
    } else {
        r->current = x->to - 1;
        entry->writes += x->entry.writes;
        kl__run_send(r, kl__results_weight(&x->results), send_results, release_results);
        return;
    }
    release_results(r);
}

/* Returns true if nothing that is known in advance, except the transaction's size, keeps the current statement off the
 * event loop. */
static bool may_run_on_loop(const struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    const struct kl_plan *p = s->bound.plan;
    if (r->txn->needs_pool || r->open->copy != NULL || s->step != NULL || s->n_pieces > 0 || s->all_users ||
        kl__is_function_call(s)) {
        return false;
    }
    if (kl_plan_is_dml(p) ? p->truncate || kl__write_reach(s) != KL__REACH_ONE : !kl__runs_on_loop(r, &s->bound)) {
        return false;
    }
    /* The version differs while a catalog change is being committed, for which the statement would wait. */
    return p->catalog_version == kl_catalog_version(r->engine->options.catalog) && !kl__inbox_is_used(r->open->ws);
}

/* Runs the current statement within the budget of the event loop. */
static enum kl_rc attempt_on_loop(struct kl__run *r) {
    struct kl__worker worker = {.engine = r->engine, .cache = r->engine_loop->cache};
    struct kl__attempt attempt;
    kl_arena_init(&worker.scratch, LOOP_SCRATCH_BYTES);
    kl__workspace_set_loop(r->open->ws, &worker);
    kl__set_transaction_row_cache(r->engine_loop->rows);
    kl__attempt_begin(&attempt, &r->ctx);

    size_t n_locks = r->open->locker.n_locks;
    const struct kl__outer_limits outer = kl__limit_steps(&r->ctx, LOOP_STEPS);
    enum kl_rc rc = kl__restore_limits(&r->ctx, outer, lock_and_run(r));
    if (kl__needs_pool(rc) && attempt.moves.n > 0) {
        kl__locks_release_after(&r->open->locker, n_locks); /* others may get the IDs that are given back */
    }

    kl__set_transaction_row_cache(NULL);
    kl__workspace_set_loop(r->open->ws, NULL);
    kl_arena_deinit(&worker.scratch);
    return kl__attempt_end(&attempt, r->engine, &r->ctx, rc);
}

/* Runs the current statement here or in the query pool. statement_done follows, possibly before this returns. */
static void start_statement(struct kl__run *r) {
    struct kl__txn *x = r->txn;
    const struct kl_meter_mark begun = kl_meter_mark();
    r->current = x->from;
    bool is_short = may_run_on_loop(r), fits = is_short && kl__workspace_fits_loop(r->open->ws);
    r->rc = fits ? attempt_on_loop(r) : KL_E_NEEDS_POOL;
    if (r->rc == KL_E_LOCKED) {
        kl__run_wait_for_lock(r, run_after_wait);
        return;
    }
    if (kl__needs_pool(r->rc)) {
        x->needs_pool = true;
        r->current = x->from;
        kl_err_clear(r->err);
        enum kl_rc rc = kl__run_to_pool(r, is_short && !fits ? reserve_and_run : run_in_pool);
        if (rc == KL_OK) {
            return;
        }
        r->rc = rc;
    }
    release_leftovers(r);

    /* If more statements can follow, other requests run first. That also bounds the depth of the stack. */
    if (r->rc == KL_OK && x->to == r->n_stmts && r->do_block == NULL && kl_meter_since(begun) < YIELD_STEPS) {
        statement_done(r);
    } else {
        kl__run_to_loop(r, statement_done);
    }
}

/* Creates r->txn for the current statement, and checks that the transaction can run it. */
static enum kl_rc prepare_statement(struct kl__run *r) {
    size_t n = KL_MAX(r->stmts[r->current].n_steps, 1u);
    struct kl__txn *x = kl__txn_new(r, r->current, r->current + n);
    KL_TRY_ALLOC(x != NULL, r->err);
    memcpy(x->id, r->open->id, sizeof(x->id));
    x->implicit = true;
    x->read_only = r->open->read_only;
    x->read_committed = r->open->read_committed;
    x->ws = r->open->ws;
    KL_TRY(kl__txn_check(x));
    r->current = x->from;
    r->open->entry.tables = KL_MAX(r->open->entry.tables, x->entry.tables);
    return KL_OK;
}

/* Checks and starts the statement. If the result is KL_OK, the caller no longer owns the request's state. */
static enum kl_rc check_and_start(struct kl__run *r) {
    KL_TRY(prepare_statement(r));
    const struct kl__txn *x = r->txn;
    if (kl__lock_is_waiting(&r->open->locker)) { /* a forwarded statement has been sent again */
        kl__run_resume_lock_wait(r, run_after_wait);
        return KL_OK;
    }
    for (size_t i = x->from; i < x->to && r->retries == 0; i++) {
        kl__run_audit(r, &r->stmts[i]);
    }
    start_statement(r);
    return KL_OK;
}

/* ---- the statements of a block, in the query pool ---- */

/* Returns true for a query or a write that needs nothing from the event loop or from another group. */
static bool may_run_in_place(struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    return (kl_plan_is_dml(p) || p->kind == KL_PLAN_SELECT) && r->open->state == KL__OPEN && kl__open_includes(r, s) &&
           s->bound.explain == KL_EXPLAIN_NONE && !s->all_users && !kl__is_block_call(r, s) &&
           !kl__is_sharded(r->engine) && !r->request->block.read_only && !r->request->block.is_cursor &&
           r->request->role.len == 0 && s->inner.ptr == s->text.text.ptr;
}

enum kl_rc kl__open_run_in_place(struct kl__run *r) {
    if (!may_run_in_place(r, &r->stmts[0])) {
        return KL_E_DECLINED;
    }
    kl__run_begin_statement(r, 0);
    r->bound_until = 1; /* prevents binding with the event loop's cache */
    enum kl_rc rc = prepare_statement(r);
    r->bound_until = 0;
    KL_TRY(rc);

    r->rc = lock_and_run(r);
    if (r->rc == KL_E_LOCKED) {
        kl__run_wait_for_lock(r, run_after_wait);
        return KL_E_LOCKED;
    }
    release_leftovers(r);

    if (r->rc == KL_OK) {
        r->open->entry.writes += r->txn->entry.writes;
        send_results(r);
    }
    kl__results_clear(&r->txn->results);
    r->current = 0;
    return r->rc == KL_E_STALE_PLAN ? KL_E_DECLINED : r->rc;
}

/* ---- ending the transaction ---- */

void kl__open_committed(struct kl__run *r) {
    r->rc = to_conflict(r->rc, r->err);
    /* Report a conflict, because the transaction has ended and the client cannot retry just the COMMIT. */
    const bool lacks_memory = r->rc == KL_E_OVERLOADED && r->err->mark == KL_MARK_MEMORY;
    if (r->rc == KL_E_OVERLOADED && !lacks_memory) {
        r->rc =
            kl_fail(r->err, KL_E_CONFLICT, "the server is too busy to commit the transaction; retry the transaction");
    } else if (r->rc == KL_E_WRONG_GROUP) {
        r->rc = r->open->idle_since_ns != 0 ? kl__fail_restart(r->err) : r->rc;
    } else if (r->rc == KL_E_NOT_LEADER || lacks_memory ||
               (r->idempotency != NULL && r->rc != KL_E_CONFLICT && kl_rc_retryable(r->rc))) {
        kl_err_prefix(r->err, "the transaction was not committed and must be retried");
        r->rc = r->err->rc = KL_E_CONFLICT;
    }
    r->txn->ws = NULL;
    kl__run_end_open(r);
}

static enum kl_rc check_deferred(struct kl__run *r, struct kl__workspace *ws, struct kl_err *err) {
    return kl__keys_check_deferred(r->writer, &r->ctx, true, err);
}

/* Continues COMMIT after a step with the result r->rc. After KL_E_LOCK_PENDING, the statement will be sent again. */
static void continue_commit(struct kl__run *r) {
    r->is_repeatable = false;
    if (r->rc == KL_OK) {
        kl__open_commit(r);
        return;
    }
    if (r->rc != KL_E_LOCK_PENDING) {
        r->rc = to_conflict(r->rc == KL_E_OVERLOADED ? KL_E_CONFLICT : r->rc, r->err);
        kl__run_end_open(r);
    }
    kl__run_resume(r);
}

/* Runs the deferred foreign key checks like a last statement, because they lock the referenced rows. */
static void check_deferred_in_pool(struct kl__run *r) {
    r->ctx.holds_locks = r->open->read_committed || r->open->locks_writes;
    r->rc = KL_E_STALE_PLAN;
    for (int i = 0; r->rc == KL_E_STALE_PLAN && i < KL__STALE_RETRIES; i++) {
        r->rc = kl__open_step(r, check_deferred, r->err);
    }
    r->ctx.holds_locks = false;

    if (r->rc == KL_E_LOCKED) {
        r->is_repeatable = r->stmts[r->current].bound.plan->kind == KL_PLAN_COMMIT;
        kl__run_wait_for_lock(r, continue_commit);
    } else {
        kl__locks_end_statement(&r->open->locker);
        kl__run_to_loop(r, continue_commit);
    }
}

void kl__open_commit(struct kl__run *r) {
    struct kl__open_txn *t = r->open;
    char id[sizeof(t->id)];
    memcpy(id, t->id, sizeof(id));
    if (t->state == KL__OPEN_FAILED) {
        r->rc = kl_fail_state(r->err, KL_E_EXEC, KL_STATE_IN_FAILED_SQL_TRANSACTION,
            "the transaction had failed and was rolled back; nothing was committed");
    } else if (t->copy != NULL) {
        r->rc = kl__fail_copy_in_progress(r->err);
    } else {
        r->rc = kl__locks_check(&t->locker, r->err);
    }
    if (r->rc != KL_OK) {
        kl__run_end_open(r);
        kl__run_resume(r);
        return;
    }
    if (kl__workspace_has_deferred_checks(t->ws)) {
        enum kl_rc rc = kl__run_to_pool(r, check_deferred_in_pool);
        if (rc != KL_OK) {
            r->rc = rc;
            continue_commit(r);
        }
        return;
    }
    kl__backfill_prepare_commit(r);

    /* A transaction that has only locked rows is validated too, because some writes do not wait for locks. */
    if (kl__workspace_writes(t->ws) || (t->read_committed && kl__workspace_has_locked_rows(t->ws))) {
        r->rc = kl__run_check_recorded_access(r);
        if (r->rc != KL_OK) {
            kl__run_end_open(r);
            kl__run_resume(r);
            return;
        }
        t->entry.state = KL__TXN_COMMITTING;
        if (kl__workspace_has_ddl(t->ws)) {
            r->defined = kl_catalog_save(kl__workspace_catalog(t->ws));
        }
        kl__txn_commit_open(r, t->ws, id);
        return;
    }
    /* The transaction wrote nothing. Its read set was valid at its last statement, so it is serialized at that
     * point. */
    kl__run_end_open(r);
    if (r->stmts[r->current].bound.plan->kind == KL_PLAN_COMMIT) {
        kl__run_message(r, 0, "Transaction committed (%s)", id);
    }
    kl__run_resume(r);
}

static void roll_back_to(struct kl__run *r, const struct kl_plan *p) {
    struct kl__open_txn *t = r->open;
    r->rc = t->ws == NULL ? kl_fail(r->err, KL_E_CONFLICT, "%s", conflict_message)
                          : kl__open_rollback_to(t, p->name, r->err);
    if (r->rc == KL_OK) {
        kl__settings_savepoint(r, p);
        kl__run_message(r, 0, "Rolled back to savepoint %.*s", KL_FMT(p->name));
    }
    kl__run_resume(r);
}

static void change_savepoint(struct kl__run *r, const struct kl_plan *p) {
    bool set = p->kind == KL_PLAN_SAVEPOINT;
    r->rc = set ? kl__open_savepoint(r->open, p->name, r->err) : KL_OK;
    if (r->rc == KL_OK) {
        kl__settings_savepoint(r, p);
        r->rc = set ? KL_OK : kl__open_release_savepoint(r->open, p->name, r->err);
    }
    if (r->rc == KL_OK) {
        kl__run_message(r, 0, set ? "Savepoint %.*s" : "Released savepoint %.*s", KL_FMT(p->name));
    }
    kl__run_resume(r);
}

static bool reads_system(const struct kl_plan *p) {
    const struct kl_table *t;
    size_t i = 0, n = 0;
    while ((t = kl_plan_next_table(p, &i)) != NULL && t->type == KL_TABLE_SYSTEM) {
        n++;
    }
    return p->kind == KL_PLAN_SELECT && t == NULL && n > 0;
}

bool kl__open_accepts_ddl(const struct kl__run *r, const struct kl__stmt *s) {
    return kl__is_transactional_ddl(s->bound.plan) && s->bound.explain == KL_EXPLAIN_NONE &&
           r->open->state == KL__OPEN && !r->open->read_only;
}

bool kl__open_includes(const struct kl__run *r, const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    bool is_independent = p->kind == KL_PLAN_USE || p->kind == KL_PLAN_SET || p->kind == KL_PLAN_NO_OP ||
                          p->kind == KL_PLAN_DESCRIBE || s->bound.explain == KL_EXPLAIN_PLAN ||
                          (s->bound.explain == KL_EXPLAIN_NONE && s->step == NULL && reads_system(p));
    return !is_independent || r->open->state == KL__OPEN_FAILED;
}

void kl__open_run(struct kl__run *r) {
    const struct kl_plan *p = r->stmts[r->current].bound.plan;
    r->rc = KL_OK;
    kl__run_enter(r);
    if (p->kind == KL_PLAN_COMMIT) {
        kl__open_commit(r);
    } else if (p->kind == KL_PLAN_ROLLBACK) {
        kl__run_message(r, 0, "Transaction rolled back (%s)", r->open->id);
        kl__run_end_open(r);
        kl__run_resume(r);
    } else if (p->kind == KL_PLAN_ROLLBACK_TO) {
        roll_back_to(r, p);
    } else if (r->open->state == KL__OPEN_FAILED) {
        r->rc = kl_fail_state(r->err, KL_E_EXEC, KL_STATE_IN_FAILED_SQL_TRANSACTION,
            "the transaction has failed and accepts only ROLLBACK or ROLLBACK TO a savepoint");
        kl__run_resume(r);
    } else if (p->kind == KL_PLAN_SAVEPOINT || p->kind == KL_PLAN_RELEASE) {
        change_savepoint(r, p);
    } else {
        enum kl_rc rc = check_and_start(r);
        if (rc != KL_OK) {
            r->rc = rc;
            kl__run_resume(r);
        }
    }
}
