/* The states, output and termination of subscriptions. Everything here runs on the subscription's event loop.
 *
 *     JOINING --sync point--> LOADING --load--> LIVE
 *        ^                       ^               |
 *        |                       +--- BEHIND <---+
 *        +--- the table was altered
 *
 *     any --> ENDED
 *
 * A client has every change up to some _seq and none after it. While the subscription is LIVE, that is the _seq of the
 * latest change sent. Otherwise it is `cursor`, from which the subscription continues in storage. catch_up.c decides
 * when the state changes. */
#include "auth/api_key.h"
#include "live/acting.h"
#include "live/load.h"
#include "live/memory.h"

#include <stdlib.h>

/* ---- states ---- */

#define TO(state) (1u << KL_LIVE__##state)
static const uint8_t allowed[] = {
    /* A subscription goes directly to LIVE if it needs no initial rows or has a re-run query, and to BEHIND if the
     * first result of a re-run query must wait for its client. */
    [KL_LIVE__JOINING] = TO(JOINING) | TO(LOADING) | TO(LIVE) | TO(BEHIND) | TO(ENDED),
    /* LOADING leads to BEHIND if changes were dropped or the load was interrupted, and to JOINING if the table was
     * altered. */
    [KL_LIVE__LOADING] = TO(LIVE) | TO(BEHIND) | TO(JOINING) | TO(ENDED),
    [KL_LIVE__LIVE] = TO(BEHIND) | TO(JOINING) | TO(ENDED),
    /* A subscription with a re-run query goes directly to LIVE when it receives the whole result. */
    [KL_LIVE__BEHIND] = TO(LOADING) | TO(LIVE) | TO(JOINING) | TO(ENDED),
    [KL_LIVE__ENDED] = 0,
};

void kl_live__sub_set_state(struct kl_live__sub *s, enum kl_live__state to) {
    KL_ASSERT(allowed[s->state] & 1u << to);
    KL_ASSERT(to != KL_LIVE__LIVE || s->flags & KL_LIVE__SUB_MEMBER);
    s->state = (uint8_t)to;
    if (to == KL_LIVE__LIVE && s->group->policy_sets != NULL) {
        s->group->policy_sets->is_live = true;
    }
    if (s->client->syncs != NULL) {
        kl_live__hub_wake(s->client->hub, s->client);
    }
}

/* ---- sending ---- */

void kl_live__sub_send(struct kl_live__sub *s, struct kl_frame *f) {
    kl_live__output_append(s->client, f, false);
    kl_live__sub_count_change(s);
}

void kl_live__sub_count_change(struct kl_live__sub *s) {
    struct kl_live__hub *h = s->client->hub;
    kl_count(&s->changes, 1);
    kl_count(&h->delivered, 1);
    atomic_store_explicit(&s->updated_cs, kl_live__now_cs(h->live), memory_order_relaxed);
}

void kl_live__sub_send_ack(struct kl_live__sub *s, const struct kl_live__ack *ack) {
    struct kl_buf *text = &s->client->hub->text;
    kl_buf_clear(text);
    kl_live__encode_ack(text, kl_live__sub_id(s), ack);
    kl_live__output_append(s->client, kl_live__frame_of(text), true);
}

/* ---- groups, per-user limits and the list for flush events ---- */

void kl_live__sub_set_group(struct kl_live__sub *s, struct kl_live__group *g) {
    struct kl_live__hub *h = s->client->hub;
    struct kl_live__group *old = s->group;
    KL_ASSERT(!(s->flags & KL_LIVE__SUB_MEMBER) || kl_live__group_sub(g, s->link.tag) == s);
    kl_live__group_hold(g);
    pthread_mutex_lock(&h->lock); /* other threads read the group's query for system.live */
    s->group = g;
    pthread_mutex_unlock(&h->lock);
    if (old != NULL) {
        kl_live__memory_set_query(s, g->query);
        kl_live__group_unhold(old);
    }
}

bool kl_live_count(struct kl_live *l, struct kl_slice key, int64_t amount, size_t limit) {
    pthread_mutex_lock(&l->lock);
    uintptr_t sum = (uintptr_t)kl_map_get(&l->per_user, key) + (uintptr_t)amount;
    bool fits = amount <= 0 || limit == 0 || sum <= limit;
    if (sum == 0) {
        kl_map_del(&l->per_user, key);
    } else if (fits) {
        kl_map_put(&l->per_user, key, (void *)sum);
    }
    pthread_mutex_unlock(&l->lock);
    return fits;
}

bool kl_live__sub_count(struct kl_live__sub *s) {
    struct kl_live *l = s->client->hub->live;
    struct kl_slice payer = kl_live__client_payer(s->client);
    if (l->options.max_per_user == 0 || kl_slice_eq(payer, KL_SERVICE_ROLE_USER)) { /* it serves many users */
        return true;
    }
    if (!kl_live_count(l, payer, 1, l->options.max_per_user)) {
        return false;
    }
    s->flags |= KL_LIVE__SUB_COUNTED;
    return true;
}

/* Removes the subscription from its user's subscription count. */
static void uncount_sub(struct kl_live__sub *s) {
    if (s->flags & KL_LIVE__SUB_COUNTED) {
        kl_live_count(s->client->hub->live, kl_live__client_payer(s->client), -1, 0);
    }
}

void kl_live__sub_watch_flushes(struct kl_live__sub *s) {
    struct kl_live__hub *h = s->client->hub;
    KL_GROW(h->flush_subs, h->cap_flush_subs, h->n_flush_subs + 1);
    h->flush_subs[h->n_flush_subs++] = s;
    s->flags |= KL_LIVE__SUB_FLUSHES;
    h->live->n_flush_subs++;
}

static void unwatch_flushes(struct kl_live__sub *s) {
    struct kl_live__hub *h = s->client->hub;
    size_t i = 0;
    if (!(s->flags & KL_LIVE__SUB_FLUSHES)) {
        return;
    }
    while (h->flush_subs[i] != s) {
        i++;
    }
    h->flush_subs[i] = h->flush_subs[--h->n_flush_subs];
    h->live->n_flush_subs--;
}

/* ---- termination ---- */

void kl_live__sub_free(struct kl_live__sub *s) {
    kl_live__query_free(s->next_query);
    kl_live__query_free(s->policies);
    free(s->options);
    free(s->remainder);
    free(s);
}

void kl_live__sub_release(struct kl_live__sub *s) {
    KL_ASSERT(s->tasks > 0);
    if (--s->tasks == 0 && s->state == KL_LIVE__ENDED) {
        kl_live__sub_free(s);
    }
}

void kl_live__sub_end(struct kl_live__sub *s, const char *code, struct kl_slice text) {
    struct kl_live_client *c = s->client;
    struct kl_live__hub *h = c->hub;
    kl_live__sub_set_state(s, KL_LIVE__ENDED);
    pthread_mutex_lock(&h->lock);
    kl_live__map_remove(&c->subs, &s->link);
    pthread_mutex_unlock(&h->lock);
    h->live->n_subs--;
    kl_live__output_reserve(s, false);
    uncount_sub(s);
    unwatch_flushes(s);
    if (s->as_len > 0) {
        kl_live__acting_remove(s);
    }
    if (code != NULL) {
        kl_live_client_error(c, kl_live__sub_id(s), code, text);
    }
    if (s->flags & KL_LIVE__SUB_MEMBER) {
        kl_live__group_leave(s->group, s);
    }
    kl_live__memory_release(s);
    kl_live__group_unhold(s->group);
    s->group = NULL;
    s->tasks++; /* keeps the subscription alive until this function returns */
    if (s->load != NULL) {
        kl_live__load_cancel(s->load);
    }
    kl_live__sub_release(s);
}

void kl_live__sub_end_retryable(struct kl_live__sub *s, const char *code, struct kl_slice text) {
    kl_live_client_retryable_error(s->client, kl_live__sub_id(s), code, text);
    kl_live__sub_end(s, NULL, KL_SLICE_NONE);
}

void kl_live__sub_fail_as(struct kl_live__sub *s, const char *code, const struct kl_err *err) {
    kl_live_client_failure(s->client, kl_live__sub_id(s), code, err);
    kl_live__sub_end(s, NULL, KL_SLICE_NONE);
}

void kl_live__sub_fail(struct kl_live__sub *s, const struct kl_err *err) {
    if (err->rc == KL_E_WRONG_GROUP && s->as_len == 0) {
        kl_live__output_set_moved(s->client);
    }
    kl_log_if_internal("live", "subscription", err->rc, err);
    kl_live__sub_fail_as(s, kl_live__error_code(err->rc), err);
}

void kl_live__subs_end_evicted(struct kl_task *t) {
    struct kl_live__hub *h = KL_CONTAINER_OF(t, struct kl_live__hub, end_evicted);
    struct kl_err err = {0};
    kl_live__hub_begin(h);
    for (struct kl_live__sub *s; (s = kl_live__memory_next_evicted(h, &err)) != NULL;) {
        kl_live__sub_fail(s, &err);
    }
    kl_live__hub_end(h);
}

struct kl_live__sub *kl_live__sub_find(const struct kl_live_client *c, struct kl_slice id) {
    struct kl_live__map_link *at = kl_live__map_first(&c->subs, (uint32_t)kl_slice_hash(id));
    while (at != NULL && !kl_slice_eq(kl_live__sub_id(kl_live__sub_of(at)), id)) {
        at = at->next;
    }
    return at != NULL ? kl_live__sub_of(at) : NULL;
}
