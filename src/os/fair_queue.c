/* The fair queue is a ring of the lanes (per-owner task queues) that have tasks. The lane at the front yields its
 * oldest task and moves to the back. */
#include "os/internal.h"

#include <stdlib.h>

#define LANES 1024

void kl_os__fair_queue_init(struct kl_os__fair_queue *q, unsigned share) {
    *q = (struct kl_os__fair_queue){.lanes = kl_xcalloc(LANES, sizeof *q->lanes), .share = share};
}

void kl_os__fair_queue_deinit(struct kl_os__fair_queue *q) {
    free(q->lanes);
    *q = (struct kl_os__fair_queue){0};
}

static void to_back(struct kl_os__fair_queue *q, struct kl_os__lane *l) {
    l->next = NULL;
    if (q->last) {
        q->last->next = l;
    } else {
        q->first = l;
    }
    q->last = l;
}

void kl_os__fair_queue_put(struct kl_os__fair_queue *q, struct kl_task *t, const struct kl_fair_task *fair) {
    struct kl_os__lane *l = &q->lanes[fair ? 1 + fair->owner % (LANES - 1) : 0];
    t->next = NULL;
    if (l->head) {
        l->tail->next = t;
    } else {
        l->head = t;
        to_back(q, l);
    }
    l->tail = t;
    q->count++;
}

/* Removes and returns the oldest task of a lane (a per-owner queue), and moves the lane to the back of the ring if it
 * has more. `before` is the lane's predecessor in the ring, or NULL. */
static struct kl_task *take_from(struct kl_os__fair_queue *q, struct kl_os__lane *l, struct kl_os__lane *before) {
    struct kl_task *t = l->head;
    l->head = t->next;
    l->running++;
    q->count--;
    if (before) {
        before->next = l->next;
    } else {
        q->first = l->next;
    }
    if (q->last == l) {
        q->last = before;
    }
    if (l->head) {
        to_back(q, l);
    }
    return t;
}

struct kl_task *kl_os__fair_queue_take(struct kl_os__fair_queue *q, struct kl_os__lane **ret_lane) {
    struct kl_os__lane *before = NULL;
    for (struct kl_os__lane *l = q->first; l; before = l, l = l->next) {
        if (l == q->lanes || q->share == 0 || l->running < q->share) {
            *ret_lane = l;
            return take_from(q, l, before);
        }
    }
    return NULL;
}

struct kl_task *kl_os__fair_queue_take_expired(
    struct kl_os__fair_queue *q, int64_t now_ns, struct kl_os__lane **ret_lane) {
    struct kl_os__lane *before = NULL;
    for (struct kl_os__lane *l = q->first; l; before = l, l = l->next) {
        if (l == q->lanes) {
            continue;
        }
        int64_t due_ns = KL_CONTAINER_OF(l->head, struct kl_fair_task, task)->deadline_ns;
        if (due_ns > 0 && due_ns <= now_ns) {
            *ret_lane = l;
            return take_from(q, l, before);
        }
    }
    return NULL;
}
