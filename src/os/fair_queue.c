/* The fair queue is a ring of the lanes (per-owner task queues) that have tasks. The lane at the front yields its
 * oldest task and moves to the back. */
#include "os/internal.h"

#include <stdlib.h>

#define SLOW_OWNERS 8192 /* after a collision, an owner is forgotten until its next slow task */

struct kl_os__slow_owner {
    uint64_t owner;
    int64_t until_ns;
};

void kl_os__fair_queue_init(struct kl_os__fair_queue *q, unsigned share) {
    *q = (struct kl_os__fair_queue){.unowned.is_trusted = true, .share = share};
}

void kl_os__fair_queue_deinit(struct kl_os__fair_queue *q) {
    const struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&q->lanes, &at)) != NULL;) {
        free(e->value);
    }
    kl_map_deinit(&q->lanes);
    free(q->slow);
    *q = (struct kl_os__fair_queue){0};
}

/* ---- owners ---- */

static struct kl_slice key_of(const uint64_t *owner) { return kl_slice((const char *)owner, sizeof *owner); }

static struct kl_os__lane *open_lane(struct kl_os__fair_queue *q, uint64_t owner) {
    struct kl_os__lane *l = kl_map_get(&q->lanes, key_of(&owner));
    if (l == NULL) {
        l = kl_xcalloc(1, sizeof *l);
        l->owner = owner;
        kl_map_put(&q->lanes, key_of(&owner), l);
    }
    return l;
}

void kl_os__fair_queue_done(struct kl_os__fair_queue *q, struct kl_os__lane *l) {
    KL_ASSERT(l->running > 0);
    if (--l->running == 0 && l->head == NULL && l != &q->unowned) {
        free(kl_map_del(&q->lanes, key_of(&l->owner)));
    }
}

enum kl_os__owner_class kl_os__fair_queue_class(
    const struct kl_os__fair_queue *q, const struct kl_os__lane *l, int64_t now_ns) {
    if (l->is_trusted) {
        return KL_OS__TRUSTED;
    }
    const struct kl_os__slow_owner *s = q->slow != NULL ? &q->slow[l->owner % SLOW_OWNERS] : NULL;
    return s != NULL && s->owner == l->owner && now_ns < s->until_ns ? KL_OS__SLOW : KL_OS__UNTRUSTED;
}

void kl_os__fair_queue_mark_slow(struct kl_os__fair_queue *q, const struct kl_os__lane *l, int64_t until_ns) {
    if (l->is_trusted) {
        return;
    }
    if (q->slow == NULL) {
        q->slow = kl_xcalloc(SLOW_OWNERS, sizeof *q->slow);
    }
    struct kl_os__slow_owner *s = &q->slow[l->owner % SLOW_OWNERS];
    if (s->owner != l->owner || s->until_ns < until_ns) {
        *s = (struct kl_os__slow_owner){l->owner, until_ns};
    }
}

bool kl_os__fair_queue_has_share(const struct kl_os__fair_queue *q, const struct kl_os__lane *l) {
    return l == &q->unowned || q->share == 0 || l->running - l->stalled < q->share;
}

/* ---- tasks ---- */

static void to_back(struct kl_os__fair_queue *q, struct kl_os__lane *l) {
    l->next = NULL;
    if (q->last) {
        q->last->next = l;
    } else {
        q->first = l;
    }
    q->last = l;
}

void kl_os__fair_queue_put(
    struct kl_os__fair_queue *q, struct kl_task *t, const struct kl_fair_task *fair, bool is_trusted) {
    struct kl_os__lane *l = fair ? open_lane(q, fair->owner) : &q->unowned;
    l->is_trusted |= is_trusted;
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

struct kl_task *kl_os__fair_queue_take(
    struct kl_os__fair_queue *q, enum kl_os__owner_class admitted, int64_t now_ns, struct kl_os__lane **ret_lane) {
    struct kl_os__lane *before = NULL;
    for (struct kl_os__lane *l = q->first; l; before = l, l = l->next) {
        if (kl_os__fair_queue_has_share(q, l) && kl_os__fair_queue_class(q, l, now_ns) <= admitted) {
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
        if (l == &q->unowned) {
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
