/* A hub is the state shared by all subscriptions of one event loop. Everything here runs on that loop.
 *
 * Notifying connections. Tasks from other threads are handled between kl_live__hub_begin and kl_live__hub_end. Their
 * output is collected, and kl_live__hub_end notifies each connection once, so that all its messages go out in one
 * write. It notifies 32 connections at a time and continues in a posted task, so that other work on the loop does not
 * wait for thousands of notifications. Output that a connection's own call produces is also announced by that task,
 * never from within the call.
 *
 * Load slots. An event loop runs at most 32 loads at a time. Further subscriptions wait without holding a snapshot, for
 * example when all clients reconnect after a restart. Slots are assigned to users in round-robin order, and no user can
 * occupy all of them. */
#include "live/internal.h"

#include <stdlib.h>

#define PLANS_MAX 1024
#define WAKES_AT_ONCE 32
#define LOADS_MAX 32
#define LANE_LOADS_MAX 24

/* ---- notifying connections ---- */

static void post_wake(struct kl_live__hub *h) {
    if (!h->waking) {
        h->waking = true;
        kl_loop_post(h->loop, &h->wake);
    }
}

/* Notifies up to WAKES_AT_ONCE connections of their output, and posts a task if more remain. Also sends the `synced`
 * messages that are due, and frees closed clients. */
static void wake_connections(struct kl_live__hub *h) {
    for (unsigned n = 0; h->first_to_wake < h->n_to_wake && n < WAKES_AT_ONCE; n++) {
        /* The list can grow during this loop, because the `ready` callback may add more clients. */
        struct kl_live_client *c = h->to_wake[h->first_to_wake++];
        if (c->syncs != NULL) {
            h->live->respond_to_syncs(c);
        }

        /* A closed client is freed here, because the list has referred to it until now. */
        bool is_ready = c->head != NULL || c->overrun || c->is_resumed;
        c->to_wake = c->is_resumed = false;
        if (c->closed) {
            free(c);
        } else if (is_ready) {
            c->ops.ready(c->ops.ctx);
        }
    }

    if (h->first_to_wake < h->n_to_wake) {
        post_wake(h);
        return;
    }
    h->first_to_wake = h->n_to_wake = 0;
    if (h->committed_ns > 0) {
        kl_histogram_ns(&h->event, kl_clock_mono_ns() - h->committed_ns);
        h->committed_ns = 0;
    }
}

void kl_live__hub_begin(struct kl_live__hub *h) {
    KL_ASSERT_ON_LOOP(h->loop);
    KL_ASSERT(!h->working);
    h->working = true;
    if (h->check_acting != NULL) {
        h->check_acting(h);
    }
}

void kl_live__hub_end(struct kl_live__hub *h) {
    KL_ASSERT(h->working);
    wake_connections(h);
    h->working = false;
}

static void run_wake(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, wake);
    KL_ASSERT_ON_LOOP(h->loop);
    h->waking = false;
    kl_live__hub_begin(h);
    kl_live__hub_end(h);
}

void kl_live__hub_wake(struct kl_live__hub *h, struct kl_live_client *c) {
    if (c->to_wake) {
        return;
    }
    c->to_wake = true;
    /* Compact hub->to_wake once over half of it is processed, so that it stays bounded even if it never empties. */
    if (h->first_to_wake > h->n_to_wake / 2) {
        h->n_to_wake -= h->first_to_wake;
        memmove(h->to_wake, h->to_wake + h->first_to_wake, h->n_to_wake * sizeof(*h->to_wake));
        h->first_to_wake = 0;
    }

    KL_GROW(h->to_wake, h->cap_to_wake, h->n_to_wake + 1);
    h->to_wake[h->n_to_wake++] = c;
    if (!h->working) {
        post_wake(h);
    }
}

/* ---- load slots ---- */

static bool has_slot(const struct kl_live__hub *h, const struct kl_live__lane *lane) {
    return h->n_loads < LOADS_MAX && lane->n_loads < LANE_LOADS_MAX;
}

bool kl_live__hub_take_slot(struct kl_live__hub *h, struct kl_live__sub *s, void (*ready)(struct kl_live__sub *s)) {
    struct kl_live__lane *lane = &h->lanes[s->lane];
    if (has_slot(h, lane)) {
        h->n_loads++;
        lane->n_loads++;
        return true;
    }

    struct kl_live__slot_waiter *w = kl_xmalloc(sizeof(*w));
    *w = (struct kl_live__slot_waiter){.sub = s, .ready = ready};
    *(lane->first != NULL ? &lane->last->next : &lane->first) = w;
    lane->last = w;
    h->n_slot_waiters++;
    s->tasks++;
    return false;
}

void kl_live__hub_free_slot(struct kl_live__hub *h, struct kl_live__sub *s) {
    KL_ASSERT(h->lanes[s->lane].n_loads > 0 && h->n_loads > 0);
    kl_live__output_reserve(s, false);
    h->lanes[s->lane].n_loads--;
    h->n_loads--;

    /* A waiter takes the slot itself, in `ready`. It does not if its subscription has ended, so continue until the
     * slots are used up or a whole round of the lanes has found no waiter that may start. */
    for (unsigned passed = 0; h->n_slot_waiters > 0 && h->n_loads < LOADS_MAX && passed < KL_LIVE__LANES;) {
        passed++;
        h->last_lane = (h->last_lane + 1) % KL_LIVE__LANES;
        struct kl_live__lane *lane = &h->lanes[h->last_lane];
        if (lane->first != NULL && has_slot(h, lane)) {
            struct kl_live__slot_waiter w = *lane->first;
            free(lane->first);
            lane->first = w.next;
            h->n_slot_waiters--;
            passed = 0;
            w.ready(w.sub);
        }
    }
}

/* ---- lifecycle ---- */

struct kl_live__hub *kl_live__hub_of(struct kl_live *l, struct kl_loop *loop) {
    struct kl_live__hub *h = atomic_load_explicit(&l->hubs, memory_order_acquire);
    while (h != NULL && h->loop != loop) {
        h = h->next;
    }
    if (h != NULL) {
        return h;
    }

    /* Only this loop creates its own hub, so the search above cannot race with another creation of it. */
    h = kl_xcalloc(1, sizeof(*h));
    h->live = l;
    h->loop = loop;
    h->wake.run = run_wake;
    h->plans = kl_plan_cache_new(PLANS_MAX);
    kl_buf_init(&h->text, 0);
    kl_map_init(&h->accounts_by_payer);
    TAILQ_INIT(&h->turns);
    pthread_mutex_init(&h->lock, NULL);
    pthread_mutex_init(&h->inbox.lock, NULL);

    /* The lock orders the insertions of different loops. Readers take no lock, so the hub is published last. */
    pthread_mutex_lock(&l->lock);
    h->next = l->hubs;
    h->index = h->next != NULL ? h->next->index + 1 : 0;
    atomic_store_explicit(&l->hubs, h, memory_order_release);
    pthread_mutex_unlock(&l->lock);
    return h;
}

void kl_live__hub_free(struct kl_live__hub *h) {
    for (struct kl_live__queued *q = h->spare, *next; q != NULL; q = next) {
        next = q->next;
        free(q);
    }
    free(h->to_wake);
    free(h->flush_subs);
    free(h->acting);
    kl_plan_cache_free(h->plans);
    kl_buf_deinit(&h->text);
    kl_map_deinit(&h->accounts_by_payer);
    pthread_mutex_destroy(&h->lock);
    pthread_mutex_destroy(&h->inbox.lock);
    free(h);
}
