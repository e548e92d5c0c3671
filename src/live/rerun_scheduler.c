/* Decides which work of a hub is sent to the query pool next: the runs of re-run queries on a result loop, and the
 * tests of observers on other loops. Only run_turn runs in that pool.
 *
 * Each user has a queue, and the queues are served in round-robin order. Only a few runs are in the pool at a time, so
 * that other statements do not wait for thousands of them. A user with no active run may start one beyond that limit,
 * so that slow queries of other users do not stall it.
 *
 * A message makes the results of all members of a room stale, and switching threads costs about as much as updating one
 * of them. Runs are therefore posted in batches, and only the last one of a batch wakes the loop. Each is still a task
 * of its own, and a timer limits how long a slow one delays the delivery of the others.
 *
 * A result is charged only when the loop receives it, and a busy loop could leave a whole batch of large ones waiting.
 * If the waiting results exceed a limit, the pool therefore returns further runs unexecuted, and the loop posts them
 * again. That happens only while a result waits, so the runs make progress. */
#include "base/fault.h"
#include "live/member.h"
#include "os/pool_limits.h"
#include "storage/writer/state.h"

#define RUNS_MAX 4 /* maximum number of concurrent runs per hub */
/* maximum number of concurrent runs per hub when starting one for a user who has no active run */
#define FIRST_RUNS_MAX 32
#define BATCH_MS 2        /* maximum time for which a finished run waits for the rest of its batch */
#define FINISHED_PARTS 16 /* the results that wait for a loop may use this fraction of the per-user memory limit */

static void dispatch(struct kl_live__hub *h);

/* ---- the users' queues ---- */

static struct kl_slice user_of(const struct kl_live__run_queue *q) { return kl_slice(q->user, q->user_len); }

static void append_queue(struct kl_live__scheduler *s, struct kl_live__run_queue *q) {
    q->next = NULL;
    *(s->first != NULL ? &s->last->next : &s->first) = q;
    s->last = q;
}

/* Returns the next run that may start and counts it as running, or returns NULL. */
static struct kl_live__turn *next_turn(struct kl_live__scheduler *s) {
    struct kl_live__run_queue *q = s->first, *before = NULL;
    if (s->n_running >= FIRST_RUNS_MAX) {
        return NULL;
    }
    while (q != NULL && s->n_running >= RUNS_MAX && q->n_running > 0) {
        before = q;
        q = q->next;
    }
    if (q == NULL) {
        return NULL;
    }
    *(before != NULL ? &before->next : &s->first) = q->next;
    if (s->last == q) {
        s->last = before;
    }
    struct kl_live__turn *t = q->first;
    q->first = t->next;
    q->n_running++;
    s->n_running++;
    if (--q->n_waiting > 0) {
        append_queue(s, q);
    } else {
        s->n_waiting_users--;
    }
    return t;
}

static void free_if_unused(struct kl_live__scheduler *s, struct kl_live__run_queue *q) {
    if (q->n_running == 0 && q->n_waiting == 0 && q->n_members == 0) {
        free(kl_map_del(&s->queues, user_of(q)));
    }
}

static void end_turn(struct kl_live__scheduler *s, struct kl_live__run_queue *q) {
    s->n_running--;
    q->n_running--;
    free_if_unused(s, q);
}

/* ---- batches ---- */

static void run_dispatch(struct kl_task *task) {
    struct kl_live__hub *h = KL_CONTAINER_OF(task, struct kl_live__hub, scheduler.dispatch);
    h->scheduler.is_posted = false;
    dispatch(h);
}

/* Makes the loop call dispatch after the tasks that it already has. Any thread. */
static void request_dispatch(struct kl_live__hub *h) {
    if (!atomic_exchange(&h->scheduler.is_posted, true)) {
        h->scheduler.dispatch.run = run_dispatch;
        kl_loop_post(h->loop, &h->scheduler.dispatch);
    }
}

/* A run is listed before it tests n_silent, so it either wakes the loop or is found here. */
static void run_timer(struct kl_task *task) {
    struct kl_live__hub *h = KL_CONTAINER_OF(task, struct kl_live__hub, scheduler.timer.task);
    h->scheduler.has_timer = false;
    h->scheduler.n_silent = 0;
    dispatch(h);
}

/* Performs or postpones a run in the query pool, and returns it to its event loop. */
static void run_turn(struct kl_task *task) {
    struct kl_live__turn *t = KL_CONTAINER_OF(task, struct kl_live__turn, pool_task.task);
    struct kl_live__hub *h = t->hub;
    size_t user_limit = kl_charge_limit(&(struct kl_charge){.budget = h->live->options.budget});
    t->has_run = h->scheduler.finished_bytes <= user_limit / FINISHED_PARTS;
    if (t->has_run) {
        t->bytes = t->run(t);
        h->scheduler.finished_bytes += t->bytes;
    }

    t->next = h->scheduler.finished;
    while (!atomic_compare_exchange_weak(&h->scheduler.finished, &t->next, t)) {
    }
    if (h->scheduler.n_silent-- <= 0) {
        request_dispatch(h);
    }
}

/* Appends a run to a list of tasks, and returns the new end of the list. */
static struct kl_task **append_task(struct kl_task **end, struct kl_live__turn *t) {
    t->pool_task = (struct kl_fair_task){.task.run = run_turn, .owner = kl_slice_hash(user_of(t->queue))};
    *end = &t->pool_task.task;
    return &t->pool_task.task.next;
}

/* Posts the list of postponed runs, and then all runs that may start now, to the query pool. */
static void start_batch(struct kl_live__hub *h, struct kl_live__turn *postponed) {
    struct kl_live__scheduler *s = &h->scheduler;
    struct kl_task *first = NULL, **end = &first;
    int64_t n = 0;
    for (struct kl_live__turn *t = postponed; t != NULL; t = t->next) {
        end = append_task(end, t);
        n++;
    }
    for (struct kl_live__turn *t; (t = next_turn(s)) != NULL;) {
        struct kl_live__run_queue *q = t->queue;
        if (!t->start(t)) {
            end_turn(s, q);
            continue;
        }
        end = append_task(end, t);
        n++;
    }

    if (n > 1) {
        s->n_silent = n - 1;
    }
    if (n > 1 && !s->has_timer) {
        s->has_timer = true;
        s->timer.task.run = run_timer;
        kl_loop_post_later(h->loop, &s->timer, BATCH_MS);
    }
    if (n > 0) {
        kl_pool_post_fair_list(h->live->engine->pool, KL_CONTAINER_OF(first, struct kl_fair_task, task));
    }
}

/* Delivers the results of the finished runs, and starts the next batch. */
static void dispatch(struct kl_live__hub *h) {
    struct kl_live__scheduler *s = &h->scheduler;
    if (s->has_timer && s->n_silent <= 0) {
        s->has_timer = false;
        kl_loop_cancel(h->loop, &s->timer);
    }

    (void)kl_fault("rerun.delivery");

    /* The runs are taken first, so that the check for new claims in kl_live__hub_begin follows all their snapshots. */
    struct kl_live__turn *finished = atomic_exchange(&s->finished, NULL);
    kl_live__hub_begin(h);
    s->is_dispatching = true;
    struct kl_live__turn *postponed = NULL; /* oldest first */
    for (struct kl_live__turn *t = finished, *next; t != NULL; t = next) {
        next = t->next;
        if (!t->has_run) {
            t->next = postponed;
            postponed = t;
            continue;
        }
        size_t bytes = t->bytes;
        end_turn(s, t->queue);
        t->finish(t);
        s->finished_bytes -= bytes;
    }
    kl_live__inboxes_wake(h->live);
    start_batch(h, postponed);
    s->is_dispatching = false;
    kl_live__hub_end(h);
}

/* ---- interface ---- */

static struct kl_live__run_queue *queue_of(struct kl_live__hub *h, struct kl_slice user) {
    struct kl_live__run_queue *q = kl_map_get(&h->scheduler.queues, user);
    if (q == NULL) {
        q = kl_xcalloc(1, sizeof(*q) + user.len);
        q->user_len = user.len;
        memcpy(q->user, user.ptr, user.len);
        kl_map_put(&h->scheduler.queues, user, q);
    }
    return q;
}

struct kl_live__run_queue *kl_live__run_queue_join(struct kl_live__hub *h, struct kl_slice user) {
    struct kl_live__run_queue *q = queue_of(h, user);
    q->n_members++;
    return q;
}

void kl_live__run_queue_leave(struct kl_live__hub *h, struct kl_live__run_queue *q) {
    KL_ASSERT(q->n_members > 0);
    q->n_members--;
    free_if_unused(&h->scheduler, q);
}

bool kl_live__turns_have_backlog(const struct kl_live__hub *h) {
    return h->scheduler.n_waiting_users + h->scheduler.n_running >= FIRST_RUNS_MAX;
}

bool kl_live__run_queue_has_backlog(const struct kl_live__run_queue *q) {
    return q->n_waiting + q->n_running >= FIRST_RUNS_MAX;
}

void kl_live__turn_wait(struct kl_live__hub *h, struct kl_live__turn *t, struct kl_slice user) {
    struct kl_live__scheduler *s = &h->scheduler;
    struct kl_live__run_queue *q = queue_of(h, user);
    t->hub = h;
    t->queue = q;
    t->next = NULL;
    *(q->n_waiting > 0 ? &q->last->next : &q->first) = t;
    q->last = t;
    if (q->n_waiting++ == 0) {
        s->n_waiting_users++;
        append_queue(s, q);
    }

    /* At the limit, the end of a run starts the next batch. */
    if (!s->is_dispatching && s->n_running < FIRST_RUNS_MAX) {
        request_dispatch(h);
    }
}

void kl_live__turns_free(struct kl_live__hub *h) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&h->scheduler.queues, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&h->scheduler.queues);
}
