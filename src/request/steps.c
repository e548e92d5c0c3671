/* Moves a run between its event loop, the query pool and the writers. Any file of this directory may call these. */
#include "request/steps.h"
#include "base/fault.h"
#include "os/pool_limits.h"
#include "storage/writer/read_barrier.h"
#include "storage/writer/turns.h"
#include "txn/command_turn.h"
#include "txn/open.h"

static void run_step(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    r->query.waits = false;
    r->step(r);
}

void kl__run_enter(struct kl__run *r) {
    kl__running_enter(r->engine->activity.queries, &r->query.running);
    r->ctx.begun_ns = r->query.running.started_ns;
}

void kl__run_to_loop(struct kl__run *r, void (*step)(struct kl__run *r)) {
    r->step = step;
    r->task.run = run_step;
    kl_loop_post(r->engine_loop->loop, &r->task);
}

void kl__run_after_read_barrier(struct kl__run *r, bool for_leader, void (*step)(struct kl__run *r)) {
    r->step = step;
    r->task.run = run_step;
    kl_engine_read_barrier(r->engine_loop, &r->task, for_leader, &r->is_caught_up);
}

static void send_in_pool(struct kl__run *r) {
    r->send(r);
    kl__run_to_loop(r, r->sent);
}

static void run_step_in_pool(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, task);
    if (r->step != send_in_pool) { /* that statement may have committed */
        (void)(r->lock_wait.then != NULL && kl_fault("lock.retry"));
        (void)(r->request->session.actor_role == KL_ROLE_USER && kl_fault("request.user_step"));
        kl_pool_allow_preemption(&r->request->cancelled);
    }
    run_step(t);
}

/* Returns the flag that is set once another account waits for the run, or NULL if that cannot happen while it is in the
 * pool's queue. */
static const _Atomic bool *urgency_of(const struct kl__run *r) {
    const struct kl__locker *locker = r->open != NULL ? &r->open->locker : &r->locker;
    if (locker->n_locks == 0 && !locker->delays_others) {
        return NULL;
    }
    return &locker->delays_others;
}

enum kl_rc kl__run_to_pool(struct kl__run *r, void (*step)(struct kl__run *r)) {
    r->step = step;
    r->query.waits = true;
    r->turn = (struct kl_fair_task){.task.run = run_step_in_pool,
        .owner = kl_slice_hash(r->request->session.actor),
        .deadline_ns = r->ctx.until.deadline_ns};
    if (r->engine->stopping) {
        return KL_E_SHUTTING_DOWN;
    }

    struct kl_pool_terms terms = {.is_urgent = urgency_of(r)};
    if (kl__may_block_others(&r->request->session)) {
        terms.is_trusted = true;
        terms.user = kl_slice_hash(r->ctx.session->user);
    }
    return kl_pool_post_with(r->engine->pool, &r->turn, terms);
}

/* Returns the account whose turn on a writer thread the run takes. */
static uint64_t turn_of(const struct kl__run *r) {
    const struct kl__locker *locker = r->open != NULL ? &r->open->locker : &r->locker;
    if (!locker->takes_turns) {
        return KL__EVERY_TURN;
    }
    return locker->account;
}

/* The writes of an erasure are barriers, because they must follow all writes of the user that were accepted earlier. */
static bool is_barrier(const struct kl__run *r) { return r->ctx.erasure != NULL; }

enum kl_rc kl__run_post_write(struct kl__run *r) {
    if (is_barrier(r)) {
        return kl__cmd_post(&r->write.cmd);
    }
    return kl__cmd_post_in_turn(&r->write.cmd, turn_of(r));
}

enum kl_rc kl__run_post_commit(struct kl__run *r, struct kl__txn_command *c, const struct kl__workspace *ws) {
    /* The server's own account requests have a hook, and their callers decide whether to wait for other groups. */
    r->commits_accounts |= ws != NULL && r->request->commit_hook == NULL && kl__workspace_writes_accounts(ws);

    if (is_barrier(r)) {
        return kl__txn_command_post(c);
    }
    return kl__txn_command_post_in_turn(c, turn_of(r));
}

bool kl__start_in_pool(struct kl__run *r, void (*step)(struct kl__run *r)) {
    kl__run_enter(r);

    /* After a successful post, a pool thread may already be using the run, so r->rc is set only on failure. */
    enum kl_rc rc = kl__run_to_pool(r, step);
    if (rc != KL_OK) {
        r->rc = rc;
    }
    return rc != KL_OK;
}

/* Works like send_in_pool, but can be preempted. */
static void work_in_pool(struct kl__run *r) { send_in_pool(r); }

enum kl_rc kl__run_via_pool(struct kl__run *r, void (*work)(struct kl__run *r), void (*then)(struct kl__run *r)) {
    r->send = work;
    r->sent = then;
    return kl__run_to_pool(r, work_in_pool);
}

void kl__run_send(struct kl__run *r, size_t bytes, void (*send)(struct kl__run *r), void (*sent)(struct kl__run *r)) {
    if (bytes <= KL__LOOP_BYTES_MAX) {
        enum kl_rc outcome = r->rc;
        r->ctx.steps = kl_steps_brief();
        send(r);
        if (!kl__needs_pool(r->rc)) {
            sent(r);
            return;
        }
        kl_err_clear(r->err);
        r->rc = outcome;
    }

    if (r->optimistic != NULL) {
        /* Unblock other commits to the write's partitions, so that they do not wait for the query pool. */
        kl__txn_hold_end(r->optimistic->hold);
        r->optimistic->hold = NULL;
    }
    r->ctx.steps = kl_steps_with_deadline(r->ctx.until);
    r->send = send;
    r->sent = sent;
    if (kl__run_to_pool(r, send_in_pool) != KL_OK) {
        /* The result is sent here if the pool rejects the task, because its statement may have committed. */
        send(r);
        sent(r);
    }
}
