/* The fair queue is a ring of the lanes (per-owner task queues) that have tasks. The lane at the front yields its
 * oldest urgent task, or else its oldest task, and moves to the back. */
#include "os/internal.h"

#include <stdlib.h>

#define SLOW_OWNERS 8192 /* after a collision, an owner is forgotten until its next slow task */

struct kl_os__slow_owner {
    uint64_t owner;
    int64_t until_ns;
};

/* A queued task that can become urgent. */
struct kl_os__candidate {
    struct kl_os__candidate *next;
    struct kl_task *task;
    const _Atomic bool *is_urgent;
};

void kl_os__fair_queue_init(struct kl_os__fair_queue *q, unsigned share, unsigned extra) {
    *q = (struct kl_os__fair_queue){
        .unowned.key.kind = KL_OS__UNOWNED_LANE, .share = share, .parent_share = share + extra};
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

static struct kl_slice bytes_of(const struct kl_os__lane_key *key) { return kl_slice((const char *)key, sizeof *key); }

static struct kl_os__lane *open_lane(struct kl_os__fair_queue *q, struct kl_os__lane_key key) {
    struct kl_os__lane *l = kl_map_get(&q->lanes, bytes_of(&key));
    if (l != NULL) {
        return l;
    }

    l = kl_xcalloc(1, sizeof *l);
    l->key = key;
    kl_map_put(&q->lanes, bytes_of(&key), l);
    if (key.kind == KL_OS__CHILD_LANE) {
        l->parent = open_lane(q, (struct kl_os__lane_key){KL_OS__PARENT_LANE, key.owner, 0});
        l->parent->n_children++;
    }
    return l;
}

void kl_os__fair_queue_stall(struct kl_os__lane *l) {
    for (; l != NULL; l = l->parent) {
        l->stalled++;
    }
}

/* Charges an untrusted owner for a task that has exceeded its share. The repayment begins when a task ends whose thread
 * the owner could use again, because only then does leaving that thread unused cost it anything. */
static void settle_debt(const struct kl_os__fair_queue *q, struct kl_os__turn turn, int64_t now_ns) {
    struct kl_os__lane *l = turn.lane;
    if (l->key.kind != KL_OS__UNTRUSTED_LANE) {
        return;
    }
    if (turn.borrowed_since_ns != 0) {
        l->debt_ns += now_ns - turn.borrowed_since_ns;
    }
    if (l->debt_ns > 0 && l->running - l->stalled <= q->share) {
        l->rests_until_ns = KL_MAX(l->rests_until_ns, now_ns) + l->debt_ns;
        l->debt_ns = 0;
    }
}

void kl_os__fair_queue_done(struct kl_os__fair_queue *q, struct kl_os__turn turn, bool was_stalled, int64_t now_ns) {
    turn.lane->urgent -= turn.is_urgent;
    settle_debt(q, turn, now_ns);

    for (struct kl_os__lane *l = turn.lane, *parent; l != NULL; l = parent) {
        KL_ASSERT(l->running > 0);
        l->running--;
        l->stalled -= was_stalled;
        parent = l->parent;
        bool is_unused = l->running == 0 && l->head == NULL && l->n_children == 0;
        if (is_unused && l != &q->unowned) {
            if (parent != NULL) {
                parent->n_children--;
            }
            free(kl_map_del(&q->lanes, bytes_of(&l->key)));
        }
    }
}

enum kl_os__owner_class kl_os__fair_queue_class(
    const struct kl_os__fair_queue *q, const struct kl_os__lane *l, int64_t now_ns) {
    if (l->key.kind != KL_OS__UNTRUSTED_LANE) {
        return KL_OS__TRUSTED;
    }
    const struct kl_os__slow_owner *s = q->slow != NULL ? &q->slow[l->key.owner % SLOW_OWNERS] : NULL;
    return s != NULL && s->owner == l->key.owner && now_ns < s->until_ns ? KL_OS__SLOW : KL_OS__UNTRUSTED;
}

void kl_os__fair_queue_mark_slow(struct kl_os__fair_queue *q, const struct kl_os__lane *l, int64_t until_ns) {
    if (l->key.kind != KL_OS__UNTRUSTED_LANE) {
        return;
    }
    if (q->slow == NULL) {
        q->slow = kl_xcalloc(SLOW_OWNERS, sizeof *q->slow);
    }
    struct kl_os__slow_owner *s = &q->slow[l->key.owner % SLOW_OWNERS];
    if (s->owner != l->key.owner || s->until_ns < until_ns) {
        *s = (struct kl_os__slow_owner){l->key.owner, until_ns};
    }
}

bool kl_os__fair_queue_has_share(const struct kl_os__fair_queue *q, const struct kl_os__lane *l) {
    if (l == &q->unowned || q->share == 0) {
        return true;
    }
    const struct kl_os__lane *parent = l->parent;
    if (parent != NULL && parent->running - parent->stalled >= q->parent_share) {
        return false;
    }
    unsigned resting = l->rests_until_ns != 0;
    return l->running - l->stalled + resting < q->share;
}

/* Returns the oldest urgent task of a lane, or NULL if it has none or already runs a whole share of them. */
static struct kl_task *find_urgent(const struct kl_os__fair_queue *q, const struct kl_os__lane *l) {
    if (l->urgent >= q->share) {
        return NULL;
    }
    for (const struct kl_os__candidate *c = l->first_candidate; c != NULL; c = c->next) {
        if (*c->is_urgent) {
            return c->task;
        }
    }
    return NULL;
}

bool kl_os__fair_queue_may_start(const struct kl_os__fair_queue *q, const struct kl_os__lane *l) {
    return kl_os__fair_queue_has_share(q, l) || find_urgent(q, l) != NULL;
}

bool kl_os__fair_queue_waits_for_share(const struct kl_os__fair_queue *q, const struct kl_os__lane *l) {
    for (const struct kl_os__lane *waiting = q->first; waiting != NULL; waiting = waiting->next) {
        bool has_same_owner = waiting == l || (l->parent != NULL && waiting->parent == l->parent);
        if (has_same_owner && !kl_os__fair_queue_has_share(q, waiting)) {
            return true;
        }
    }
    return false;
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

static void add_candidate(struct kl_os__lane *l, struct kl_task *t, const _Atomic bool *is_urgent) {
    struct kl_os__candidate *c = kl_xmalloc(sizeof *c);
    *c = (struct kl_os__candidate){.task = t, .is_urgent = is_urgent};
    if (l->last_candidate != NULL) {
        l->last_candidate->next = c;
    } else {
        l->first_candidate = c;
    }
    l->last_candidate = c;
}

/* Removes a task from its lane, and from the lane's candidates if it is one. */
static void unlink_task(struct kl_os__lane *l, struct kl_task *t) {
    struct kl_task **link = &l->head, *task_before = NULL;
    struct kl_os__candidate **candidate = &l->first_candidate, *candidate_before = NULL;

    /* Both lists have the same order, so one pass finds the position in each. */
    for (; *link != t; link = &task_before->next) {
        task_before = *link;
        if (*candidate != NULL && (*candidate)->task == task_before) {
            candidate_before = *candidate;
            candidate = &candidate_before->next;
        }
    }

    *link = t->next;
    if (l->tail == t) {
        l->tail = task_before;
    }

    struct kl_os__candidate *c = *candidate;
    if (c != NULL && c->task == t) {
        *candidate = c->next;
        if (l->last_candidate == c) {
            l->last_candidate = candidate_before;
        }
        free(c);
    }
}

static struct kl_os__lane_key key_of(const struct kl_fair_task *fair, struct kl_pool_terms terms) {
    if (terms.is_trusted) {
        return (struct kl_os__lane_key){KL_OS__CHILD_LANE, fair->owner, terms.user};
    }
    return (struct kl_os__lane_key){KL_OS__UNTRUSTED_LANE, fair->owner, 0};
}

size_t kl_os__fair_queue_count_own(
    const struct kl_os__fair_queue *q, const struct kl_fair_task *fair, struct kl_pool_terms terms) {
    if (fair == NULL) {
        return q->unowned.queued;
    }
    const struct kl_os__lane_key key = key_of(fair, terms);
    const struct kl_os__lane *l = kl_map_get(&q->lanes, bytes_of(&key));
    return l != NULL ? l->queued : 0;
}

void kl_os__fair_queue_put(
    struct kl_os__fair_queue *q, struct kl_task *t, const struct kl_fair_task *fair, struct kl_pool_terms terms) {
    struct kl_os__lane *l = fair != NULL ? open_lane(q, key_of(fair, terms)) : &q->unowned;
    t->next = NULL;
    if (l->head) {
        l->tail->next = t;
    } else {
        l->head = t;
        to_back(q, l);
    }
    l->tail = t;
    l->queued++;
    q->count++;
    if (terms.is_urgent != NULL) {
        add_candidate(l, t, terms.is_urgent);
    }
}

/* Removes and returns a task of a lane, and moves the lane to the back of the ring if it has more. `before` is the
 * lane's predecessor in the ring, or NULL. */
static struct kl_task *take_from(
    struct kl_os__fair_queue *q, struct kl_os__lane *l, struct kl_os__lane *before, struct kl_task *t) {
    unlink_task(l, t);
    l->running++;
    if (l->parent != NULL) {
        l->parent->running++;
    }
    l->queued--;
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
    struct kl_os__fair_queue *q, enum kl_os__owner_class admitted, int64_t now_ns, struct kl_os__turn *ret_turn) {
    struct kl_os__lane *before = NULL;
    for (struct kl_os__lane *l = q->first; l; before = l, l = l->next) {
        if (l->rests_until_ns <= now_ns) {
            l->rests_until_ns = 0;
        }
        if (kl_os__fair_queue_class(q, l, now_ns) > admitted) {
            continue;
        }

        bool has_share = kl_os__fair_queue_has_share(q, l);
        struct kl_task *urgent = find_urgent(q, l);
        if (urgent != NULL) {
            l->urgent++;
            *ret_turn = (struct kl_os__turn){.lane = l, .is_urgent = true, .borrowed_since_ns = has_share ? 0 : now_ns};
            return take_from(q, l, before, urgent);
        }
        if (has_share) {
            *ret_turn = (struct kl_os__turn){.lane = l};
            return take_from(q, l, before, l->head);
        }
    }
    return NULL;
}

struct kl_task *kl_os__fair_queue_take_expired(
    struct kl_os__fair_queue *q, int64_t now_ns, struct kl_os__turn *ret_turn) {
    struct kl_os__lane *before = NULL;
    for (struct kl_os__lane *l = q->first; l; before = l, l = l->next) {
        if (l == &q->unowned) {
            continue;
        }
        int64_t due_ns = KL_CONTAINER_OF(l->head, struct kl_fair_task, task)->deadline_ns;
        if (due_ns > 0 && due_ns <= now_ns) {
            *ret_turn = (struct kl_os__turn){.lane = l};
            return take_from(q, l, before, l->head);
        }
    }
    return NULL;
}
