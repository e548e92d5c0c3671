/* Decides which re-run query of an event loop is sent to the query pool next. Everything here runs on that loop.
 *
 * Each user has a queue, and the queues are served in round-robin order. Only a few runs are in the pool at a time, so
 * that other statements do not wait for thousands of them. A user with no active run may start one beyond that limit,
 * so that slow queries of other users do not stall it. */
#include "live/internal.h"

#define RUNS_MAX 4 /* maximum number of concurrent runs per event loop */
/* maximum number of concurrent runs per event loop when starting one for a user who has no active run */
#define FIRST_RUNS_MAX 32

struct kl_live__run_queue {
    struct kl_live__run_queue *next; /* next queue in the hub's list of queues with waiting runs */
    struct kl_live__turn *first, *last;
    size_t n_waiting, n_running;
    size_t user_len;
    char user[];
};

size_t kl_live__turns_count(const struct kl_live__hub *h, struct kl_slice user) {
    const struct kl_live__run_queue *q = kl_map_get(&h->run_queues, user);
    return q != NULL ? q->n_waiting + q->n_running : 0;
}

struct kl_slice kl_live__turn_user(const struct kl_live__turn *t) {
    return kl_slice(t->queue->user, t->queue->user_len);
}

static void append_queue(struct kl_live__hub *h, struct kl_live__run_queue *q) {
    q->next = NULL;
    *(h->first_queue != NULL ? &h->last_queue->next : &h->first_queue) = q;
    h->last_queue = q;
}

void kl_live__turn_wait(struct kl_live__hub *h, struct kl_live__turn *t, struct kl_slice user) {
    struct kl_live__run_queue *q = kl_map_get(&h->run_queues, user);
    if (q == NULL) {
        q = kl_xcalloc(1, sizeof(*q) + user.len);
        q->user_len = user.len;
        memcpy(q->user, user.ptr, user.len);
        kl_map_put(&h->run_queues, user, q);
    }
    *t = (struct kl_live__turn){.queue = q};
    *(q->n_waiting > 0 ? &q->last->next : &q->first) = t;
    q->last = t;
    if (q->n_waiting++ == 0) {
        append_queue(h, q);
    }
}

struct kl_live__turn *kl_live__turn_next(struct kl_live__hub *h) {
    struct kl_live__run_queue *q = h->first_queue, *before = NULL;
    if (h->n_runs >= FIRST_RUNS_MAX) {
        return NULL;
    }
    while (q != NULL && h->n_runs >= RUNS_MAX && q->n_running > 0) {
        before = q;
        q = q->next;
    }
    if (q == NULL) {
        return NULL;
    }
    *(before != NULL ? &before->next : &h->first_queue) = q->next;
    if (h->last_queue == q) {
        h->last_queue = before;
    }
    struct kl_live__turn *t = q->first;
    q->first = t->next;
    q->n_running++;
    h->n_runs++;
    if (--q->n_waiting > 0) {
        append_queue(h, q);
    }
    return t;
}

void kl_live__turn_end(struct kl_live__hub *h, struct kl_live__turn *t) {
    struct kl_live__run_queue *q = t->queue;
    h->n_runs--;
    if (--q->n_running == 0 && q->n_waiting == 0) {
        free(kl_map_del(&h->run_queues, kl_live__turn_user(t)));
    }
    t->queue = NULL;
}

void kl_live__turns_free(struct kl_live__hub *h) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&h->run_queues, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&h->run_queues);
}
