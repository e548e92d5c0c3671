/* The engine's timers; see timers.h.
 *
 * A timer is in its pool's queue if and only if it is requested and not running. A request during a run is therefore
 * queued by the end of that run. The pool for KL__OWN_THREAD can grow to a thread for each timer, but starts a further
 * thread only if a task has to wait, so an idle server has few. */
#include "storage/writer/timers.h"
#include "os/waits.h"

#include <stdlib.h>

#define TIMERS_MAX 64
#define QUEUE_MAX 4096 /* the background thread also runs tasks that are not timers */

struct timer {
    struct kl_task task;
    struct kl_engine *engine;
    struct kl__timer_spec spec;
    int64_t due_ns; /* time of the next run; accessed only by writer 0 */
    /* The following fields are protected by the lock. */
    bool is_requested, is_running;
    int64_t requested_ns;
};

struct kl__timers {
    pthread_mutex_t lock; /* held while a task is posted to a pool */
    struct kl_pool *pools[KL__TIMER_THREADS];
    struct kl_task first_tasks[KL__TIMER_THREADS];
    struct timer all[TIMERS_MAX];
    size_t n; /* does not change after the writer threads have started */
};

static const enum kl_wait_limit wait_limits[KL__TIMER_THREADS] = {
    [KL__TIMER_THREAD] = KL_MUST_NOT_WAIT,
    [KL__BACKGROUND_THREAD] = KL_MUST_NOT_CALL_REMOTE,
    [KL__OWN_THREAD] = KL_MAY_WAIT_FOR_ANYTHING,
};

static void do_nothing(struct kl_task *task) {}

void kl__timers_init(struct kl_engine *e) {
    static const struct kl_pool_options options[KL__TIMER_THREADS] = {
        [KL__TIMER_THREAD] = {.name = "timers", .threads = 1, .capacity = QUEUE_MAX},
        [KL__BACKGROUND_THREAD] = {.name = "background", .threads = 1, .capacity = QUEUE_MAX},
        [KL__OWN_THREAD] = {.name = "blocking", .threads = 1, .spare = TIMERS_MAX, .capacity = QUEUE_MAX},
    };
    struct kl__timers *timers = kl_xcalloc(1, sizeof(*timers));
    pthread_mutex_init(&timers->lock, NULL);
    for (size_t i = 0; i < KL__TIMER_THREADS; i++) {
        timers->pools[i] = kl_pool_new(&options[i]);

        /* A thread inherits the priority of the sender of its first task, so a query thread or a job must not be that
         * sender. After a failure, the next task starts the thread. */
        timers->first_tasks[i].run = do_nothing;
        (void)!kl_pool_post(timers->pools[i], &timers->first_tasks[i]);
    }
    e->background.timers = timers;
    e->background.thread = timers->pools[KL__BACKGROUND_THREAD];
}

void kl__timers_stop(struct kl_engine *e) {
    for (size_t i = 0; i < KL__TIMER_THREADS; i++) {
        kl_pool_stop(e->background.timers->pools[i]);
    }
}

void kl__timers_free(struct kl_engine *e) {
    struct kl__timers *timers = e->background.timers;
    for (size_t i = 0; i < KL__TIMER_THREADS; i++) {
        kl_pool_free(timers->pools[i]);
    }
    pthread_mutex_destroy(&timers->lock);
    free(timers);
}

/* Queues a timer if it is requested and not running. If its pool rejects it, this run is omitted. The caller holds the
 * lock, and has just changed one of these two conditions. */
static void queue_if_ready(struct kl__timers *timers, struct timer *t) {
    if (t->is_requested && !t->is_running && kl_pool_post(timers->pools[t->spec.thread], &t->task) != KL_OK) {
        t->is_requested = false;
    }
}

/* Runs a timer under the wait limit of its thread, and queues it again if it was requested meanwhile. */
static void run_timer(struct kl_task *task) {
    struct timer *t = KL_CONTAINER_OF(task, struct timer, task);
    struct kl__timers *timers = t->engine->background.timers;
    pthread_mutex_lock(&timers->lock);
    KL_ASSERT(t->is_requested && !t->is_running);
    t->is_requested = false;
    t->is_running = true;
    pthread_mutex_unlock(&timers->lock);

    kl_thread_wait_limit = wait_limits[t->spec.thread];
    t->spec.run(t->engine);
    kl_thread_wait_limit = KL_MAY_WAIT_FOR_ANYTHING;

    pthread_mutex_lock(&timers->lock);
    t->is_running = false;
    queue_if_ready(timers, t);
    pthread_mutex_unlock(&timers->lock);
}

static void request_run(struct timer *t) {
    struct kl__timers *timers = t->engine->background.timers;
    if (t->engine->follows && !t->spec.everywhere) {
        return;
    }

    pthread_mutex_lock(&timers->lock);
    if (!t->is_requested) {
        t->is_requested = true;
        t->requested_ns = kl_clock_mono_ns();
        queue_if_ready(timers, t);
    }
    pthread_mutex_unlock(&timers->lock);
}

void kl__timer_add(struct kl_engine *e, struct kl__timer_spec spec) {
    struct kl__timers *timers = e->background.timers;
    KL_ASSERT(timers->n < TIMERS_MAX && e->writers == NULL);
    timers->all[timers->n++] = (struct timer){
        .task.run = run_timer, .engine = e, .spec = spec, .due_ns = kl_clock_mono_ns() + spec.first_ms * 1000000};
}

void kl__timer_run_now(struct kl_engine *e, void (*run)(struct kl_engine *e)) {
    struct kl__timers *timers = e->background.timers;
    for (struct timer *t = timers->all; t < timers->all + timers->n; t++) {
        if (t->spec.run == run) {
            request_run(t);
        }
    }
}

int64_t kl__timers_tick(struct kl_engine *e, int64_t now_ns) {
    struct kl__timers *timers = e->background.timers;
    int64_t next_ns = INT64_MAX;
    for (struct timer *t = timers->all; t < timers->all + timers->n; t++) {
        if (now_ns >= t->due_ns) {
            request_run(t);
            t->due_ns = now_ns + t->spec.interval_ms * 1000000;
        }
        next_ns = KL_MIN(next_ns, t->due_ns);
    }
    return next_ns;
}

/* Returns the name of the running timer for which `waiting` waits, or NULL. The caller holds the lock. */
static const char *find_blocker(const struct kl__timers *timers, const struct timer *waiting) {
    for (const struct timer *t = timers->all; t < timers->all + timers->n; t++) {
        bool shares_thread = t->spec.thread == waiting->spec.thread && t->spec.thread != KL__OWN_THREAD;
        if (t->is_running && (t == waiting || shares_thread)) {
            return t->spec.name;
        }
    }
    return NULL;
}

struct kl__timer_delay kl__timers_longest_delay(struct kl_engine *e) {
    struct kl__timers *timers = e->background.timers;
    const struct timer *oldest = NULL;
    pthread_mutex_lock(&timers->lock);
    for (const struct timer *t = timers->all; t < timers->all + timers->n; t++) {
        if (t->is_requested && (oldest == NULL || t->requested_ns < oldest->requested_ns)) {
            oldest = t;
        }
    }

    struct kl__timer_delay delay = {0};
    if (oldest != NULL) {
        delay.name = oldest->spec.name;
        delay.blocker = find_blocker(timers, oldest);
        delay.ms = (kl_clock_mono_ns() - oldest->requested_ns) / 1000000;
    }
    pthread_mutex_unlock(&timers->lock);
    return delay;
}
