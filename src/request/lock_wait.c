/* Suspends a request until a lock (writer/locks/locks.h) is granted to it. The request waits on its event loop, without
 * blocking it.
 *
 * Two tasks continue the wait: `granted`, which the lock manager posts from any thread, and a timer. Both run on the
 * request's loop, and each withdraws the other before it calls check_wait, so the request continues exactly once. */
#include "request/lock_wait.h"
#include "base/fault.h"
#include "request/access.h"
#include "request/settings.h"
#include "storage/writer/locks/locks.h"

#define POLL_MS 50 /* interval at which a waiting request checks its time limits and those of the lock's holders */
#define FORWARDED_WAIT_MS 100
#define FORWARDED_COMMIT_WAIT_MS 1000

static bool is_forwarded_statement(const struct kl__run *r) {
    return r->request->forwarded && r->request->session.connection != NULL;
}

/* Ends the wait of a forwarded PostgreSQL statement early. Such a statement occupies a thread on both nodes, and the
 * lock's holder may need one of them to commit. After KL_E_LOCK_PENDING, the other node sends the statement again, and
 * an open transaction keeps its position in the queue in the meantime. DDL that cannot be sent again is rare, and keeps
 * waiting. */
static enum kl_rc check_forwarded(struct kl__run *r, int64_t waited_ms) {
    if (r->is_repeatable) {
        return r->open != NULL || waited_ms >= FORWARDED_WAIT_MS ? KL_E_LOCK_PENDING : KL_OK;
    }
    if (waited_ms < FORWARDED_COMMIT_WAIT_MS || r->ctx.locker->blocked.mode > KL_LOCK_ROW_EXCLUSIVE) {
        return KL_OK;
    }
    return kl_fail(r->err, KL_E_CONFLICT,
        "could not serialize access: another transaction has locked a row that this one changes; retry the "
        "transaction");
}

enum kl_rc kl__check_lock_wait(struct kl__run *r, int64_t waited_ms, struct kl_err *err) {
    if (r->engine->stopping) {
        return kl_fail(err, KL_E_SHUTTING_DOWN, "the server is shutting down");
    }
    const int64_t timeout_ms = kl__lock_timeout_ms(r);
    if (timeout_ms > 0 && waited_ms >= timeout_ms) {
        return kl_fail_state(err, KL_E_TIMEOUT, KL_STATE_LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout");
    }
    return kl_deadline_check(&r->ctx.until, err);
}

/* Returns the error with which the wait must end, or KL_OK if it may continue. */
static enum kl_rc check_limits(struct kl__run *r) {
    int64_t waited_ms = kl_clock_mono_ms() - r->lock_wait.since_ms;
    KL_TRY(kl__check_lock_wait(r, waited_ms, r->err));
    KL_TRY(kl__run_check_access(r)); /* the statement runs again, on rows that were written during the wait */
    return is_forwarded_statement(r) ? check_forwarded(r, waited_ms) : KL_OK;
}

static void on_postponed(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, lock_wait.timer.task);
    r->step(r);
}

/* Schedules `step` again, and returns true, if a fault point holds it. Blocking would stall the whole event loop. */
static bool is_postponed(struct kl__run *r, const char *point, void (*step)(struct kl__run *r)) {
    if (!kl_fault(point)) {
        return false;
    }
    if (kl_loop_is_current(r->engine_loop->loop)) {
        r->step = step;
        r->lock_wait.timer.task.run = on_postponed;
        kl_loop_post_later(r->engine_loop->loop, &r->lock_wait.timer, POLL_MS);
    } else {
        kl__run_to_loop(r, step);
    }
    return true;
}

static void on_timer(struct kl_task *t);

/* Continues the request if the lock has been granted or a time limit has passed, and otherwise waits again. */
static void check_wait(struct kl__run *r) {
    struct kl__lock_wait *w = &r->lock_wait;
    if (is_postponed(r, "lock.check", check_wait)) {
        return;
    }

    /* A wait that is about to fail registers no task, because the request may be gone before that task would run. */
    r->rc = check_limits(r);
    if (kl__lock_poll(r->ctx.locker, r->engine_loop->loop, r->rc == KL_OK ? &w->granted : NULL)) {
        r->rc = r->rc == KL_E_LOCK_PENDING ? KL_OK : r->rc; /* the limits of the client still apply */
        if (r->rc == KL_OK) {
            r->rc = kl__lock_check_granted(r->ctx.locker, r->err);
        }
    } else if (r->rc == KL_OK) {
        r->query.waits = true;
        w->timer.task.run = on_timer;
        kl_loop_post_later(r->engine_loop->loop, &w->timer, POLL_MS);
        return;
    }

    r->query.waits = false;
    w->then(r);
}

static void on_granted(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, lock_wait.granted);
    KL_ASSERT_ON_LOOP(r->engine_loop->loop);
    kl_loop_cancel(r->engine_loop->loop, &r->lock_wait.timer);
    check_wait(r);
}

static void on_timer(struct kl_task *t) {
    struct kl__run *r = KL_CONTAINER_OF(t, struct kl__run, lock_wait.timer.task);
    if (kl__lock_withdraw_wake(r->ctx.locker)) { /* otherwise on_granted is about to run */
        check_wait(r);
    }
}

void kl__run_resume_lock_wait(struct kl__run *r, void (*then)(struct kl__run *r)) {
    r->lock_wait = (struct kl__lock_wait){.granted.run = on_granted, .since_ms = kl_clock_mono_ms(), .then = then};
    kl_err_clear(r->err);

    /* The caller may be a pool thread, but the timer belongs to the request's loop. */
    kl__run_to_loop(r, check_wait);
}

/* Joins the queue of the lock, and starts the wait. */
static void enqueue(struct kl__run *r) {
    if (is_postponed(r, "lock.enqueue", enqueue)) {
        return;
    }

    /* The start time of a statement that is sent again includes its earlier waits. */
    bool was_resent = is_forwarded_statement(r) && r->open == NULL && r->request->block.started_us != 0;
    int64_t waited_ms = was_resent ? (kl_clock_wall_us() - r->request->block.started_us) / 1000 : 0;

    /* The holder may have released the lock since the statement failed. The first poll can then grant it. */
    r->rc = kl__lock_enqueue(r->ctx.locker, KL_MAX(waited_ms, 0), r->err);
    if (r->rc == KL_OK) {
        kl__run_resume_lock_wait(r, r->lock_wait.then);
    } else {
        kl__run_to_loop(r, r->lock_wait.then);
    }
}

void kl__run_wait_for_lock(struct kl__run *r, void (*then)(struct kl__run *r)) {
    r->lock_wait = (struct kl__lock_wait){.then = then};
    enqueue(r);
}
