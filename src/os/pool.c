/* Pool: threads that each run one task at a time, and the tasks that wait for them.
 *
 * The threads start at the first post, because a thread's own state may be large and some pools are
 * never used. A thread that cannot be started is done without, as long as there is one; with none the
 * post fails and the next one tries again. Of idle threads the first is called, so that as few as
 * possible have a state that is used.
 *
 * Whoever runs a task has one of `threads` turns. In a pool with spare threads a turn is given up, and
 * a spare one takes the next task, when the task waits for a network, or has run for a while (a slice)
 * and others wait: then the system shares the processors among them. So short tasks are not stuck
 * behind long ones, and few threads run where all tasks are short. One thread more than that takes only
 * what has run out of time while it waited, which ends at once: nobody hears of his timeout late.
 *
 * Such a pool has a keeper, a thread that looks at the others every few milliseconds while they are busy. It ends
 * slices, starts spare threads, and lowers those whose task goes on for long: others that want the processor come
 * first. A thread cannot rise again, so it ends after its task, and the keeper starts another in its place. The keeper
 * sleeps when nobody is busy; who begins a task, ends a thread or finds nobody for a task wakes it.
 *
 * A pool must not be freed by one of its own tasks. */
#include "os/internal.h"

#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define LOOK_NS 5000000
#define LOOKS_IDLE 50 /* then the keeper sleeps until somebody is busy */
#define SLICE_NS 10000000
#define LONG_NS 100000000 /* of processor time */
#define LONG_LOWERED 5

struct worker {
    struct kl_pool *pool;
    unsigned index;
    pthread_t thread;
    void *stack;
    pthread_cond_t called;
    pid_t id;     /* guarded by pool->lock, like the rest */
    bool idle;    /* waits, and nobody has called it */
    bool running; /* a task, since since_ns */
    bool has_turn;
    bool lowered;                        /* ends after its task */
    enum { ABSENT, ALIVE, ENDED } state; /* of the thread; ended: nobody has joined it */
    int64_t since_ns;
    int64_t cpu_ns; /* processor time of the thread when the keeper first saw the task; 0: it has not */
};

struct kl_pool {
    struct kl_pool_options options; /* constant */
    char name[11];                  /* constant */
    pthread_mutex_t lock;           /* guards what follows */
    struct kl_os__turns tasks;
    struct worker *workers; /* room for most_threads() */
    unsigned started, busy, turns;
    bool closed;
    pthread_t keeper;
    pthread_cond_t wanted; /* the keeper */
    bool has_keeper, sleeping;
};

static _Thread_local void *thread_state;
static _Thread_local struct worker *thread_worker;
static _Thread_local unsigned thread_waits; /* that have begun and not ended */

/* ---- with the lock ---- */

static unsigned most_threads(const struct kl_pool_options *o) { return o->threads + (o->spare ? o->spare + 1 : 0); }

static int64_t now_ns(void) { /* the system's, as waiting goes by it */
    struct timespec ts;
    KL_ASSERT(clock_gettime(CLOCK_MONOTONIC, &ts) == 0);
    return ts.tv_sec * 1000000000LL + ts.tv_nsec;
}

static void take_turn(struct worker *w) {
    w->has_turn = true;
    w->since_ns = now_ns();
    w->pool->turns++;
}

static void leave_turn(struct worker *w) {
    w->pool->turns -= w->has_turn;
    w->has_turn = false;
}

static struct kl_task *next_task(struct worker *w, struct kl_os__line **ret_line) {
    struct kl_pool *p = w->pool;
    const struct kl_pool_options *o = &p->options;
    struct kl_task *t = NULL;
    if (p->tasks.count > 0 && p->turns < o->threads && p->busy < o->threads + o->spare) {
        t = kl_os__turns_take(&p->tasks, ret_line);
    }
    if (t) {
        take_turn(w);
    } else if (p->tasks.count > 0 && o->spare > 0) {
        t = kl_os__turns_take_late(&p->tasks, kl_clock_mono_ns(), ret_line);
    }
    return t;
}

static void wake_keeper(struct kl_pool *p) {
    if (p->sleeping) {
        p->sleeping = false;
        pthread_cond_signal(&p->wanted);
    }
}

/* There may be something to do: another thread shall see. False: all are busy. */
static bool call_another(struct kl_pool *p) {
    for (unsigned i = 0; i < p->started; i++) {
        if (p->workers[i].idle) {
            p->workers[i].idle = false;
            pthread_cond_signal(&p->workers[i].called);
            return true;
        }
    }
    return false;
}

static void call_all(struct kl_pool *p) {
    while (call_another(p)) {
    }
}

/* ---- a thread ---- */

static void run_task(struct worker *w, struct kl_task *t, struct kl_os__line *line) {
    struct kl_pool *p = w->pool;
    p->busy++;
    w->running = true;
    w->since_ns = now_ns();
    w->cpu_ns = 0;
    wake_keeper(p);
    if (p->tasks.count > 0 && p->turns < p->options.threads) {
        call_another(p);
    }
    pthread_mutex_unlock(&p->lock);
    t->run(t);
    pthread_mutex_lock(&p->lock);
    p->busy--;
    w->running = false;
    leave_turn(w);
    kl_os__turns_end(line);
}

static void work(struct worker *w) {
    struct kl_pool *p = w->pool;
    struct kl_os__line *line;
    pthread_mutex_lock(&p->lock);
    w->id = kl_os__thread_id();
    while (!w->lowered && (!p->closed || p->tasks.count > 0)) {
        struct kl_task *t = next_task(w, &line);
        if (t) {
            run_task(w, t, line);
        } else {
            w->idle = true;
            pthread_cond_wait(&w->called, &p->lock);
            w->idle = false;
        }
    }
    if (p->closed) {
        call_all(p); /* those who wait may go too */
    }
    pthread_mutex_unlock(&p->lock);
}

static void *worker_main(void *arg) {
    struct worker *w = arg;
    struct kl_pool *p = w->pool;
    const struct kl_pool_options *o = &p->options;
    char name[32];
    snprintf(name, sizeof name, "%s-%u", p->name, w->index);
    kl_thread_name(name);
    kl_thread_lower(o->lowered);
    if (o->background) { /* without it, it only takes more of the processor than it should */
        (void)sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){0});
    }
    void *state = o->thread_init ? o->thread_init(w->index, o->ctx) : NULL;
    thread_state = state;
    thread_worker = w;
    work(w);
    thread_worker = NULL;
    thread_state = NULL;
    if (o->thread_deinit) {
        o->thread_deinit(state);
    }
    pthread_mutex_lock(&p->lock);
    w->state = ENDED;
    wake_keeper(p); /* it may have gone to sleep while the state was given up */
    pthread_mutex_unlock(&p->lock);
    return NULL;
}

/* With the lock. */
static bool start_worker(struct worker *w) {
    if (kl_fault("os.thread.start") || kl_os__thread_start_on_stack(&w->thread, &w->stack, worker_main, w) != 0) {
        return false;
    }
    w->state = ALIVE;
    w->lowered = false;
    return true;
}

/* With the lock. */
static bool add_worker(struct kl_pool *p) {
    bool added = start_worker(&p->workers[p->started]);
    p->started += added;
    return added;
}

/* ---- the keeper ---- */

static int64_t cpu_ns(const struct worker *w) {
    clockid_t clock;
    struct timespec ts;
    bool known = pthread_getcpuclockid(w->thread, &clock) == 0 && clock_gettime(clock, &ts) == 0;
    return known ? ts.tv_sec * 1000000000LL + ts.tv_nsec : 0;
}

/* With the lock. */
static void lower_long(struct worker *w) {
    int64_t now = cpu_ns(w);
    if (w->cpu_ns == 0) {
        w->cpu_ns = now;
    } else if (now - w->cpu_ns > LONG_NS) {
        w->lowered = kl_os__thread_lower(w->id, LONG_LOWERED);
    }
}

/* With the lock. */
static void look_at(struct worker *w, int64_t now) {
    struct kl_pool *p = w->pool;
    if (w->state == ENDED) {
        kl_os__thread_join(w->thread, w->stack); /* its last step was to say so */
        w->state = ABSENT;
    }
    if (w->state == ABSENT && (!p->closed || p->tasks.count > 0)) {
        start_worker(w); /* else at the next look */
    }
    if (w->running && !w->lowered) {
        lower_long(w);
    }
    if (w->has_turn && p->tasks.count > 0 && now - w->since_ns > SLICE_NS) {
        leave_turn(w);
    }
}

/* With the lock. */
static void look_at_all(struct kl_pool *p) {
    int64_t now = now_ns();
    for (unsigned i = 0; i < p->started; i++) {
        look_at(&p->workers[i], now);
    }
    if (p->tasks.count > 0 && !call_another(p) && p->started > 0 && p->started < most_threads(&p->options)) {
        add_worker(p);
    }
}

static void *keeper_main(void *arg) {
    struct kl_pool *p = arg;
    int looks = 0;
    kl_thread_name(p->name);
    pthread_mutex_lock(&p->lock);
    while (!p->closed || p->tasks.count > 0 || p->busy > 0) {
        looks = p->busy > 0 || p->tasks.count > 0 ? LOOKS_IDLE : looks - 1;
        if (looks > 0) {
            int64_t at = now_ns() + LOOK_NS;
            struct timespec until = {.tv_sec = at / 1000000000, .tv_nsec = at % 1000000000};
            pthread_cond_timedwait(&p->wanted, &p->lock, &until);
        } else {
            p->sleeping = true;
            pthread_cond_wait(&p->wanted, &p->lock);
            p->sleeping = false;
        }
        look_at_all(p);
    }
    pthread_mutex_unlock(&p->lock);
    return NULL;
}

/* ---- life ---- */

struct kl_pool *kl_pool_new(const struct kl_pool_options *options) {
    KL_ASSERT(options->threads > 0 && options->name);
    struct kl_pool *p = kl_xcalloc(1, sizeof *p);
    p->options = *options;
    snprintf(p->name, sizeof p->name, "%s", options->name);
    p->options.name = p->name;
    p->workers = kl_xcalloc(most_threads(options), sizeof *p->workers);
    kl_os__turns_init(&p->tasks, options->share);
    KL_ASSERT(pthread_mutex_init(&p->lock, NULL) == 0);
    pthread_condattr_t attr;
    KL_ASSERT(pthread_condattr_init(&attr) == 0);
    KL_ASSERT(pthread_condattr_setclock(&attr, CLOCK_MONOTONIC) == 0);
    KL_ASSERT(pthread_cond_init(&p->wanted, &attr) == 0);
    pthread_condattr_destroy(&attr);
    for (unsigned i = 0; i < most_threads(options); i++) {
        p->workers[i] = (struct worker){.pool = p, .index = i};
        KL_ASSERT(pthread_cond_init(&p->workers[i].called, NULL) == 0);
    }
    /* without it there are no spare threads */
    p->has_keeper = options->spare > 0 && kl_os__thread_start(&p->keeper, keeper_main, p) == 0;
    return p;
}

static void join_worker(struct worker *w) {
    pthread_mutex_lock(&w->pool->lock);
    bool there = w->state != ABSENT;
    pthread_mutex_unlock(&w->pool->lock);
    if (there) {
        kl_os__thread_join(w->thread, w->stack);
        w->state = ABSENT;
    }
}

void kl_pool_stop(struct kl_pool *p) {
    if (!p) {
        return;
    }
    pthread_mutex_lock(&p->lock);
    p->closed = true;
    call_all(p);
    pthread_cond_signal(&p->wanted);
    pthread_mutex_unlock(&p->lock);
    if (p->has_keeper) {
        KL_ASSERT(pthread_join(p->keeper, NULL) == 0);
        p->has_keeper = false;
    }
    for (unsigned i = 0; i < most_threads(&p->options); i++) { /* nobody starts more */
        join_worker(&p->workers[i]);
    }
}

void kl_pool_free(struct kl_pool *p) {
    if (!p) {
        return;
    }
    kl_pool_stop(p);
    kl_os__turns_deinit(&p->tasks);
    for (unsigned i = 0; i < most_threads(&p->options); i++) {
        pthread_cond_destroy(&p->workers[i].called);
    }
    pthread_cond_destroy(&p->wanted);
    pthread_mutex_destroy(&p->lock);
    free(p->workers);
    free(p);
}

/* ---- posting ---- */

/* With the lock. */
static bool has_threads(struct kl_pool *p) {
    if (p->started == 0) {
        while (p->started < p->options.threads && add_worker(p)) {
        }
    }
    return p->started > 0;
}

/* With the lock: for a new task. Where there is no turn the keeper looks soon enough. Where nobody is idle a thread may
 * be about to end, or could not be started again: that is for the keeper, who may sleep. */
static void call_for(struct kl_pool *p) {
    if (p->turns < p->options.threads && !call_another(p)) {
        wake_keeper(p);
    }
}

static enum kl_rc post(struct kl_pool *p, struct kl_task *t, const struct kl_turn *turn) {
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&p->lock);
    if (p->closed) {
        rc = KL_E_SHUTTING_DOWN;
    } else if (p->tasks.count >= p->options.capacity || !has_threads(p)) {
        rc = KL_E_OVERLOADED;
    } else {
        kl_os__turns_put(&p->tasks, t, turn);
        call_for(p);
    }
    pthread_mutex_unlock(&p->lock);
    return rc;
}

/* What comes after the end stays where it is: nobody runs it. */
static void post_always(struct kl_pool *p, struct kl_task *t, const struct kl_turn *turn) {
    pthread_mutex_lock(&p->lock);
    while (!p->closed && !has_threads(p)) { /* none can be made just now; the task must not get lost */
        pthread_mutex_unlock(&p->lock);
        usleep(10000);
        pthread_mutex_lock(&p->lock);
    }
    kl_os__turns_put(&p->tasks, t, turn);
    call_for(p);
    pthread_mutex_unlock(&p->lock);
}

enum kl_rc kl_pool_post(struct kl_pool *p, struct kl_task *t) { return post(p, t, NULL); }

void kl_pool_post_always(struct kl_pool *p, struct kl_task *t) { post_always(p, t, NULL); }

enum kl_rc kl_pool_post_turn(struct kl_pool *p, struct kl_turn *t) { return post(p, &t->task, t); }

void kl_pool_post_turn_always(struct kl_pool *p, struct kl_turn *t) { post_always(p, &t->task, t); }

size_t kl_pool_queued(struct kl_pool *p) {
    pthread_mutex_lock(&p->lock);
    size_t n = p->tasks.count;
    pthread_mutex_unlock(&p->lock);
    return n;
}

void *kl_pool_thread_state(void) { return thread_state; }

void kl_pool_wait_begin(void) {
    struct worker *w = thread_worker;
    if (w && w->pool->options.spare > 0 && thread_waits++ == 0) {
        pthread_mutex_lock(&w->pool->lock);
        leave_turn(w);
        if (w->pool->tasks.count > 0) {
            call_another(w->pool); /* or the keeper starts one */
        }
        pthread_mutex_unlock(&w->pool->lock);
    }
}

/* There may be one turn too many now, until a task ends. */
void kl_pool_wait_end(void) {
    struct worker *w = thread_worker;
    if (w && w->pool->options.spare > 0 && --thread_waits == 0) {
        pthread_mutex_lock(&w->pool->lock);
        take_turn(w);
        pthread_mutex_unlock(&w->pool->lock);
    }
}
