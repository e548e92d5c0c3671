/* The fair queue is a ring of the lanes that have tasks. The lane at the front yields its oldest task and moves to the
 * back. */
#include "os/internal.h"

#include <stdlib.h>

#define LINES 1024

void kl_os__turns_init(struct kl_os__turns *q, unsigned share) {
    *q = (struct kl_os__turns){.lines = kl_xcalloc(LINES, sizeof *q->lines), .share = share};
}

void kl_os__turns_deinit(struct kl_os__turns *q) {
    free(q->lines);
    *q = (struct kl_os__turns){0};
}

static void to_back(struct kl_os__turns *q, struct kl_os__line *l) {
    l->next = NULL;
    if (q->last) {
        q->last->next = l;
    } else {
        q->first = l;
    }
    q->last = l;
}

void kl_os__turns_put(struct kl_os__turns *q, struct kl_task *t, const struct kl_turn *turn) {
    struct kl_os__line *l = &q->lines[turn ? 1 + turn->owner % (LINES - 1) : 0];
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

/* Removes and returns the oldest task of a lane, and moves the lane to the back if it has more. `before` is the lane's
 * predecessor in the ring, or NULL. */
static struct kl_task *take_from(struct kl_os__turns *q, struct kl_os__line *l, struct kl_os__line *before) {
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

struct kl_task *kl_os__turns_take(struct kl_os__turns *q, struct kl_os__line **ret_line) {
    struct kl_os__line *before = NULL;
    for (struct kl_os__line *l = q->first; l; before = l, l = l->next) {
        if (l == q->lines || q->share == 0 || l->running < q->share) {
            *ret_line = l;
            return take_from(q, l, before);
        }
    }
    return NULL;
}

struct kl_task *kl_os__turns_take_late(struct kl_os__turns *q, int64_t now_ns, struct kl_os__line **ret_line) {
    struct kl_os__line *before = NULL;
    for (struct kl_os__line *l = q->first; l; before = l, l = l->next) {
        if (l == q->lines) {
            continue;
        }
        int64_t due_ns = KL_CONTAINER_OF(l->head, struct kl_turn, task)->deadline_ns;
        if (due_ns > 0 && due_ns <= now_ns) {
            *ret_line = l;
            return take_from(q, l, before);
        }
    }
    return NULL;
}
