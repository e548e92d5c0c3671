/* Schedules the planning of subscriptions, for every protocol, and the delivery of broadcasts and presences.
 * Runs on the event loop.
 *
 * A query is planned on its connection's loop, which can take 100 ms. A job therefore has one step for each query, or
 * for a part of the recipients, and three budgets apply between the steps:
 *
 *     a message   its remaining queries are rejected
 *     a caller    its jobs wait; administrators and backends are exempt
 *     a loop      all jobs wait, so that the loop serves other connections for at least half of its time
 *
 * Waiting jobs are ordered by start-time fair queuing. A caller that has planned little goes first, however many jobs
 * the others have. */
#include "base/limiter.h"
#include "base/meter_cpu.h"
#include "net/ws/ws.h"

#include <stdlib.h>

#define MESSAGE_STEPS 500000000LL
#define CALLER_DIVISOR 4            /* a caller can use this fraction of a loop's time */
#define CALLER_BURST_NS 250000000LL /* and this much CPU time without a delay */
#define LOOP_DIVISOR 2
#define LOOP_BURST_NS 5000000LL
#define LOOP_OVERDRAFT_NS 100000000LL /* the debt up to which a loop accepts work that cannot wait */
#define CREDIT_NS 5000000LL           /* CPU time for which a caller that was idle goes before all busy ones */
#define CALLERS 4096

struct kl_net__planner {
    struct kl_net__loop *loop;
    struct kl_net__link waiting;
    struct kl_delayed timer;
    int64_t timer_ns; /* time for which the timer is set, or 0 */
    int64_t ready_ns; /* monotonic time from which the loop is within its budget */
    int64_t virtual_ns;
    int64_t unscheduled_ns; /* CPU time of work that could not wait, since the last step of a job */
    /* Both count each caller's nanoseconds of CPU time: one on the monotonic clock, and one in virtual time. */
    struct kl_limiter *budgets, *turns;
};

/* Returns the monotonic time from which a caller is within its budget. */
static int64_t ready_ns_of(struct kl_net__planner *p, uint64_t caller) {
    return kl_limiter_ready_ns(p->budgets, kl_slice(&caller, sizeof caller));
}

/* Returns the virtual time at which a caller's last step ended. */
static int64_t virtual_ns_of(struct kl_net__planner *p, uint64_t caller) {
    return kl_limiter_ready_ns(p->turns, kl_slice(&caller, sizeof caller));
}

static void charge(struct kl_net__planner *p, uint64_t caller, int64_t start_ns, int64_t cpu_ns) {
    int64_t elapsed_ns = kl_clock_mono_ns() - start_ns;
    p->ready_ns = KL_MAX(p->ready_ns, start_ns - LOOP_DIVISOR * LOOP_BURST_NS) + LOOP_DIVISOR * elapsed_ns;
    kl_limiter_charge(p->turns, kl_slice(&caller, sizeof caller), cpu_ns, p->virtual_ns);
    if (caller != KL_NET__TRUSTED) {
        kl_limiter_charge(p->budgets, kl_slice(&caller, sizeof caller), cpu_ns, start_ns);
    }
}

void kl_net__planning_charge(struct kl_net__loop *l, uint64_t caller, int64_t start_ns, int64_t cpu_ns) {
    l->planner->unscheduled_ns += cpu_ns;
    charge(l->planner, caller, start_ns, cpu_ns);
}

bool kl_net__planning_allows(struct kl_net__loop *l, uint64_t caller) {
    struct kl_net__planner *p = l->planner;
    int64_t now_ns = kl_clock_mono_ns();
    bool starves_jobs = p->waiting.next != &p->waiting && p->unscheduled_ns > LOOP_OVERDRAFT_NS / LOOP_DIVISOR;
    return caller == KL_NET__TRUSTED ||
           (ready_ns_of(p, caller) <= now_ns && p->ready_ns <= now_ns + LOOP_OVERDRAFT_NS && !starves_jobs);
}

enum kl_rc kl_net__planning_check(const struct kl_net__planning *job, struct kl_err *err) {
    if (job->steps > MESSAGE_STEPS) {
        return kl_fail(err, KL_E_RATE_LIMIT,
            "planning the subscriptions of one message exceeds its limit of about %lld ms; send fewer at a time",
            MESSAGE_STEPS / 1000000);
    }
    return KL_OK;
}

/* Runs and charges one step, whose cost includes the time since `start_ns`. Returns true if more steps remain. */
static bool run_step(struct kl_net__planner *p, struct kl_net__planning *job, int64_t start_ns) {
    const struct kl_meter_mark begun = kl_meter_cpu_mark();
    bool has_more = job->step(job);
    int64_t cpu_ns = kl_clock_cpu_ns() - begun.ns;
    job->steps += kl_meter_cpu_since(begun);
    p->unscheduled_ns = 0;
    charge(p, job->caller, start_ns, cpu_ns);
    return has_more;
}

/* Makes the timer expire no later than `at_ns`, or as soon afterward as the loop's budget allows. */
static void wake_at(struct kl_net__planner *p, int64_t at_ns) {
    at_ns = KL_MAX(at_ns, p->ready_ns);
    if (p->timer_ns == 0 || at_ns < p->timer_ns) {
        p->timer_ns = at_ns;
        kl_loop_cancel(p->loop->loop, &p->timer);
        kl_loop_post_later(p->loop->loop, &p->timer, 1 + KL_MAX(at_ns - kl_clock_mono_ns(), (int64_t)0) / 1000000);
    }
}

/* Returns the next job. If no job's caller is within its budget, returns NULL and sets the timer. */
static struct kl_net__planning *choose_job(struct kl_net__planner *p, int64_t now_ns) {
    struct kl_net__planning *best = NULL;
    int64_t least_ns = INT64_MAX, ready_ns = INT64_MAX;
    for (struct kl_net__link *at = p->waiting.next; at != &p->waiting; at = at->next) {
        struct kl_net__planning *job = KL_CONTAINER_OF(at, struct kl_net__planning, link);
        const int64_t caller_ready_ns = ready_ns_of(p, job->caller);
        if (caller_ready_ns > now_ns) {
            ready_ns = KL_MIN(ready_ns, caller_ready_ns);
            continue;
        }
        const int64_t virtual_ns = virtual_ns_of(p, job->caller);
        if (virtual_ns <= p->virtual_ns) {
            return job;
        }
        if (virtual_ns < least_ns) {
            least_ns = virtual_ns;
            best = job;
        }
    }
    if (best != NULL) {
        p->virtual_ns = least_ns;
    } else {
        wake_at(p, ready_ns);
    }
    return best;
}

/* Runs steps of the waiting jobs until the loop's budget is used, and then sets the timer again. */
static void on_timer(struct kl_task *t) {
    struct kl_net__planner *p = KL_CONTAINER_OF(t, struct kl_net__planner, timer.task);
    const int64_t until_ns = kl_clock_mono_ns() + LOOP_BURST_NS;
    p->timer_ns = 0;
    while (p->waiting.next != &p->waiting) {
        int64_t now_ns = kl_clock_mono_ns();
        if (now_ns < p->ready_ns || now_ns > until_ns) {
            wake_at(p, now_ns);
            return;
        }
        struct kl_net__planning *job = choose_job(p, now_ns);
        if (job == NULL) {
            return;
        }
        kl_net__planning_cancel(job);
        if (run_step(p, job, now_ns)) {
            kl_net__list_add(&p->waiting, &job->link);
        } else {
            job->done(job);
        }
    }
}

bool kl_net__planning_start(struct kl_net__loop *l, struct kl_net__planning *job) {
    struct kl_net__planner *p = l->planner;
    int64_t now_ns = kl_clock_mono_ns();
    for (; p->waiting.next == &p->waiting && KL_MAX(p->ready_ns, ready_ns_of(p, job->caller)) <= now_ns;
         now_ns = kl_clock_mono_ns()) {
        p->virtual_ns = KL_MAX(p->virtual_ns, virtual_ns_of(p, job->caller));
        if (!run_step(p, job, now_ns)) {
            return true;
        }
    }
    kl_net__list_add(&p->waiting, &job->link);
    wake_at(p, KL_MAX(now_ns, ready_ns_of(p, job->caller)));
    return false;
}

bool kl_net__planning_is_waiting(const struct kl_net__planning *job) {
    return job->link.next != NULL && job->link.next != &job->link;
}

void kl_net__planning_cancel(struct kl_net__planning *job) {
    if (kl_net__planning_is_waiting(job)) {
        kl_net__list_del(&job->link);
    }
}

struct kl_net__planner *kl_net__planner_new(struct kl_net__loop *l) {
    struct kl_net__planner *p = kl_xcalloc(1, sizeof *p);
    p->loop = l;
    p->budgets =
        kl_limiter_new((struct kl_rate){CALLER_BURST_NS, CALLER_DIVISOR * CALLER_BURST_NS, KL_ANY_DEBT, CALLERS});
    p->turns = kl_limiter_new((struct kl_rate){CREDIT_NS, CREDIT_NS, KL_ANY_DEBT, CALLERS});
    p->timer.task.run = on_timer;
    kl_net__list_init(&p->waiting);
    return p;
}

void kl_net__planner_free(struct kl_net__planner *p) {
    if (p != NULL) {
        kl_limiter_free(p->budgets);
        kl_limiter_free(p->turns);
        free(p);
    }
}
