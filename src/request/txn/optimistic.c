/* Optimistic execution of writes that are too slow for the writer thread: statements with many rows, expensive
 * expressions, archived rows or a nested query, as well as long transactions and imports.
 *
 *   pool: run in a workspace over a snapshot, validate ──> writer: validate again, commit ──> event loop
 *    ^──────────────── conflict: retry at a new snapshot ────────────────┘
 *
 * The write also restarts after it has waited for a row lock, which it needs for its commit or for FOR UPDATE. From
 * then on, it locks its rows as it changes them, because otherwise each attempt could find another one locked.
 *
 * After HOLD_AFTER conflicts, the write closes its partitions to other commits (txn/hold.c) until it ends or
 * execution.transaction_timeout_ms has passed. For an untrusted account, that time is at most KL__LOCK_CONTENDED_MS. */
#include "base/fault.h"
#include "request/access.h"
#include "request/each_user.h"
#include "request/lock_tables.h"
#include "request/migration/migration.h"
#include "request/run.h"
#include "request/steps.h"
#include "request/txn/deferred_barrier.h"
#include "request/txn/rehearsal.h"
#include "request/txn/stages.h"
#include "storage/writer/locks/locks.h"
#include "txn/state.h"
#include "txn/validate.h"

#define CONFLICTS_MAX 8
#define HOLD_AFTER 3

static void run_in_pool(struct kl__run *r);
static void finish_attempt(struct kl__run *r);

static void start_attempt(struct kl__run *r) {
    enum kl_rc rc = kl__run_to_pool(r, run_in_pool);
    if (rc != KL_OK) { /* posting to the query pool fails if the server is shutting down or overloaded */
        r->optimistic->rc = rc;
        kl__run_to_loop(r, finish_attempt);
    }
}

/* Starts the next attempt once other transactions are blocked from committing to the write's partitions. Called on a
 * writer thread. Other users wait from now on, so one deadline covers all further attempts, including their time in the
 * pool's queue. */
static void on_hold_acquired(void *run) {
    struct kl__run *r = run;
    struct kl__optimistic *b = r->optimistic;
    KL_ASSERT(b->hold != NULL);
    r->locker.delays_others = true;

    /* An erasure must complete, and cannot be divided by its caller, so only its statement timeout applies. */
    int64_t limit_ms = r->ctx.erasure == NULL ? r->engine->options.transaction_timeout_ms : 0;
    if (r->locker.is_limited && (limit_ms == 0 || limit_ms > KL__LOCK_CONTENDED_MS)) {
        limit_ms = KL__LOCK_CONTENDED_MS;
    }

    /* A write that cannot lock all of its rows might never finish if it kept waiting for others. */
    b->ignores_locks = r->locker.n_locks >= KL__LOCKS_MAX;
    /* The hold of an untrusted account omits SHARED tables, so only row locks keep others from changing its rows. */
    r->ctx.holds_locks = (r->ctx.holds_locks || r->locker.is_limited) && !b->ignores_locks;

    int64_t until_ns = kl_clock_mono_ns() + limit_ms * 1000000;
    b->original_deadline_ns = r->ctx.until.deadline_ns;
    b->deadline_shortened = limit_ms > 0 && (b->original_deadline_ns == 0 || until_ns < b->original_deadline_ns);
    if (b->deadline_shortened) {
        r->ctx.until.deadline_ns = until_ns;
    }
    start_attempt(r);
}

/* Ends the write with the error in r->rc, without another attempt. */
static void abort_write(struct kl__run *r) {
    r->optimistic->rc = r->rc;
    r->optimistic->err = *r->err;
    r->optimistic->done(r);
}

static void retry_after_wait(struct kl__run *r) {
    if (r->rc == KL_OK) {
        start_attempt(r);
    } else {
        abort_write(r);
    }
}

/* Retries after a conflict or a wait for a row lock, or else reports the result through the `done` callback. Called on
 * the event loop after each attempt. */
static void finish_attempt(struct kl__run *r) {
    struct kl__optimistic *b = r->optimistic;

    if (b->ws != NULL) {
        kl__workspace_release_snapshots(b->ws); /* the request may now wait for a lock or for its client */
    }

    /* Another attempt would have the old claims too. */
    if (b->rc != KL_OK) {
        r->rc = b->rc;
        if (kl__run_withhold_if_revoked(r)) {
            abort_write(r);
            return;
        }
    }

    /* After a conflict, the workspace is uncommitted and no result has been sent, so the attempt can be repeated. */
    if (b->rc == KL_E_CONFLICT &&
        (++b->conflicts <= CONFLICTS_MAX || (b->retries_longer && kl__call_may_retry(&b->call_retries)))) {
        if (b->conflicts < HOLD_AFTER || b->hold != NULL) {
            /* A hold does not stop the commit of a write that has a hold of its own, but row locks do. */
            r->ctx.holds_locks |= b->hold != NULL && !b->ignores_locks;
            start_attempt(r);
            return;
        }

        /* The failed workspace still lists the partitions that the next attempt is likely to use. */
        enum kl_role role = r->ctx.erasure != NULL ? KL_ROLE_SYSTEM : r->request->session.actor_role;
        b->hold = kl__workspace_hold(b->ws, r->locker.is_limited ? KL_ROLE_USER : role);
        kl__txn_hold_begin(b->hold, on_hold_acquired, r);
        return;
    }

    if (b->deadline_shortened) {
        r->ctx.until.deadline_ns = b->original_deadline_ns;
    }
    if (b->rc == KL_E_LOCKED) {
        kl__txn_hold_end(b->hold); /* the lock's holder may need to commit to one of the closed partitions */
        b->hold = NULL;
        b->deadline_shortened = false;
        r->ctx.holds_locks = true;
        /* Yielding a lock to an older statement can cause a conflict, which must not use up the attempts. */
        b->conflicts = KL_MIN(b->conflicts, HOLD_AFTER);
        r->locker.blocked.for_commit &=
            r->locker.blocked.mode >= KL_LOCK_ROW_SHARE; /* the next attempt keeps row locks */
        kl__run_wait_for_lock(r, retry_after_wait);
        return;
    }

    if (b->rc == KL_E_CONFLICT || (b->rc == KL_E_TIMEOUT && b->deadline_shortened)) {
        b->rc = kl_fail(&b->err, KL_E_CONFLICT,
            "could not serialize access: rows that the statement reads or changes kept changing; try again");
    }
    b->done(r);
}

/* ---- on the writer thread ---- */

static struct kl__optimistic *from_command(const struct kl__txn_command *c) {
    return KL_CONTAINER_OF(c, struct kl__optimistic, command);
}

static bool is_closed(const struct kl__txn_command *c, uint16_t *ret_shard) {
    const struct kl__optimistic *b = from_command(c);
    return b->hold == NULL && kl__workspace_is_closed(b->ws, ret_shard);
}

static enum kl_rc commit_workspace(struct kl__run *r, struct kl__writer *w, struct kl_err *err) {
    const size_t mark = kl__deferred_barrier_mark(w);
    KL_TRY(kl__workspace_commit(r->optimistic->ws, w, err));
    return kl__deferred_barrier_check(r, w, mark, err);
}

/* Locks the rows of the workspace and commits it, on a writer thread. */
static enum kl_rc run_commit(struct kl__txn_command *c, struct kl__writer *w, struct kl_err *err) {
    struct kl__optimistic *b = from_command(c);

    /* Validation sees only the changes of others, so it cannot protect a row that another transaction has merely
     * locked. */
    if (!b->ignores_locks) {
        KL_TRY(kl__workspace_lock(b->ws, w, b->run->ctx.locker, err));
    }

    enum kl_rc rc = b->commit != NULL ? b->commit(b->run, w, err) : commit_workspace(b->run, w, err);
    if (rc == KL_OK) {
        /* Unblock other commits to the write's partitions now, so that other users do not wait for the response. */
        kl__txn_hold_end(b->hold);
        b->hold = NULL;
    }
    return rc;
}

static void commit_done(struct kl_task *t) {
    struct kl__optimistic *b =
        from_command(KL_CONTAINER_OF(KL_CONTAINER_OF(t, struct kl__cmd, task), struct kl__txn_command, cmd));
    b->rc = b->command.cmd.rc;
    b->err = b->command.cmd.err;
    kl__deferred_barrier_note_commit(b->run, &b->command.cmd);
    finish_attempt(b->run);
}

static enum kl_rc post_commit(struct kl__run *r) {
    struct kl__optimistic *b = r->optimistic;
    b->command =
        (struct kl__txn_command){.cmd = {.engine = r->engine, .loop = r->engine_loop->loop, .finish = commit_done},
            .shards = b->shards,
            .n_shards = b->n_shards,
            .alone = kl__workspace_is_large(b->ws),
            .run = run_commit,
            .closed = is_closed};
    return kl__run_post_commit(r, &b->command, b->ws);
}

static void commit_after_counters(struct kl__run *r) {
    enum kl_rc rc = r->rc;
    if (rc == KL_OK) {
        rc = post_commit(r);
    } else {
        r->optimistic->err = *r->err;
    }
    if (rc != KL_OK) {
        r->optimistic->rc = rc;
        finish_attempt(r);
    }
}

/* Does the steps before the commit that need the event loop. */
static void prepare_commit(struct kl__run *r) {
    /* The attempt may have waited in the pool's queue, and taken its snapshot after a revocation. It is not repeated,
     * because its plan has the old claims. */
    r->rc = KL_OK;
    if (kl__run_withhold_if_revoked(r)) {
        abort_write(r);
    } else if (r->counters.n > 0) { /* these are committed first, so that a crash cannot reissue their values */
        kl__run_store_counters(r, commit_after_counters);
    } else {
        commit_after_counters(r);
    }
}

/* ---- in the query pool ---- */

/* Watches the tables that a serializable transaction changes for all users. A job's batch reads committed rows. */
static enum kl_rc watch_tables(struct kl__run *r, struct kl_err *err) {
    const struct kl__txn *x = r->txn;
    if (x == NULL || r->optimistic != &x->optimistic || x->read_committed || kl__user_batch_of(r->request) != NULL) {
        return KL_OK;
    }
    for (size_t i = x->from; i < x->to; i++) {
        KL_TRY(kl__migration_watch_all_users(r, r->optimistic->ws, &r->stmts[i], err));
    }
    return KL_OK;
}

/* Runs one attempt of the write against a snapshot, in the query pool, and prepares its commit. */
static enum kl_rc run_write(struct kl__run *r, struct kl_err *err) {
    struct kl__optimistic *b = r->optimistic;
    KL_TRY(kl__settle_locks(r));
    KL_TRY(watch_tables(r, err));
    (void)(r->unit_to > 0 && kl_fault("txn.snapshot"));
    KL_TRY(kl__workspace_begin(b->ws, err));
    r->snap = kl__workspace_snapshot(b->ws);
    enum kl_rc rc = b->write(r, b->ws, kl_pool_thread_state(), err);
    r->snap = NULL;
    kl__workspace_pause(b->ws);

    /* If the write needed a newer snapshot, even its error may be the result of outdated rows. */
    if (kl__workspace_take_stale(b->ws) && rc != KL_E_LOCKED) {
        return KL_E_CONFLICT;
    }
    if (rc == KL_OK) {
        rc = kl__workspace_prepare(b->ws, err);
    }
    return kl__workspace_error(b->ws, rc, err);
}

static void replace_workspace(struct kl__run *r) {
    struct kl__optimistic *b = r->optimistic;

    /* Nothing of the previous attempt is used, so a lock that it has lost need not prevent this commit. */
    kl_err_clear(&b->err);
    kl__locks_forget_lost(&r->locker);
    kl__locks_begin_attempt(&r->locker);
    kl__workspace_free(b->ws);
    kl_charge_end(&b->charge);
    kl_charge_begin(&b->charge, kl__workspace_budget(r->engine, r->locker.is_limited), r->request->session.actor);
    b->ws = kl__workspace_new(r->engine, &b->charge);
}

/* Returns true if the write needs a rehearsal, and has neither conflicted nor waited for a row lock yet. */
static bool starts_with_rehearsal(const struct kl__run *r) {
    const struct kl__txn *x = r->txn;
    if (r->optimistic->conflicts > 0 || r->ctx.holds_locks || r->locker.n_locks > 0 || r->ctx.locker != &r->locker) {
        return false;
    }
    return x != NULL && r->optimistic == &x->optimistic ? kl__needs_rehearsal(r, x->from, x->to)
                                                        : kl__needs_rehearsal(r, r->current, r->current + 1);
}

/* Runs one attempt of the write in a new workspace, and starts its commit. */
static void run_in_pool(struct kl__run *r) {
    struct kl__optimistic *b = r->optimistic;
    enum kl_rc rc = KL_OK;
    if (starts_with_rehearsal(r)) {
        replace_workspace(r);
        rc = kl__rehearse(r, &b->err);
    }
    if (rc == KL_OK) {
        replace_workspace(r);
        rc = run_write(r, &b->err);
    }
    b->charge.forced = true; /* a prepared commit needs little more, and must not fail because of other requests */
    if (rc == KL_OK && (r->counters.n > 0 || kl__run_account_has_changed(r))) {
        kl__run_to_loop(r, prepare_commit);
        return;
    }
    if (rc == KL_OK) {
        rc = post_commit(r);
    }
    if (rc != KL_OK) { /* access the request only on failure, because on success the writer thread now owns it */
        b->rc = rc;
        kl__run_to_loop(r, finish_attempt);
    }
}

void kl__optimistic_start(struct kl__run *r, struct kl__optimistic *b) {
    b->run = r;
    b->ws = NULL;
    b->hold = NULL;
    b->conflicts = 0;
    b->call_retries = (struct kl__call_retries){0};
    b->ignores_locks = false;
    b->deadline_shortened = false;
    b->charge = (struct kl_charge){0};
    kl_err_clear(&b->err);
    r->optimistic = b;
    start_attempt(r);
}

void kl__optimistic_copy_result(struct kl__run *r) {
    r->rc = r->optimistic->rc;
    if (r->rc != KL_OK) {
        *r->err = r->optimistic->err;
    }
}

void kl__optimistic_end(struct kl__run *r) {
    struct kl__optimistic *b = r->optimistic;
    if (b != NULL) {
        r->optimistic = NULL;
        kl__txn_hold_end(b->hold);
        kl__locks_release(&r->locker);
        r->ctx.holds_locks = false;
        kl__workspace_free(b->ws);
        kl_charge_end(&b->charge);
    }
}
