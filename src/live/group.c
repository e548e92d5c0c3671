/* A group is one query together with its subscriptions on one event loop. Everything here runs on that loop.
 *
 * A group stays alive while a subscription, a sync point or a load holds it, or while a writer thread refers to it
 * through its registry. When the last hold on the loop is released, `on_unused` is called to
 * unregister the group from the writer threads. */
#include "live/member.h"
#include "live/memory.h"

#include <stdlib.h>

struct kl_live__group *kl_live__group_new(const struct kl_live__sub *s, struct kl_live__query *q) {
    struct kl_live__hub *h = s->client->hub;
    struct kl_live__group *g = kl_xcalloc(1, sizeof(*g));
    g->hub = h;
    g->lane = s->lane;
    g->query = q;
    size_t n = q->plan->n_subqueries;
    if (n > 0) {
        g->policy_sets = kl_xcalloc(1, sizeof(*g->policy_sets) + n * sizeof(*g));
        g->policy_sets->group = g;
    }
    for (size_t i = 0; i < n; i++) {
        g->policy_sets->watchers[i] =
            (struct kl_live__group){.hub = h, .query = q, .policy_sets = g->policy_sets, .subquery = (uint16_t)(i + 1)};
    }
    return g;
}

void kl_live__group_free(struct kl_live__group *g) {
    KL_ASSERT(g->n_subs == 0);
    if (g->policy_sets != NULL) {
        kl_sets_unref(g->policy_sets->active);
        kl_sets_unref(g->policy_sets->read);
        kl_sets_unref(g->policy_sets->sent);
        kl_live__changes_clear(&g->policy_sets->undecided);
        free(g->policy_sets);
    }
    kl_live__query_free(g->query);
    free(g);
}

void kl_live__group_hold(struct kl_live__group *g) { g->holds++; }

void kl_live__group_unhold(struct kl_live__group *g) {
    KL_ASSERT(g->holds > 0);
    if (--g->holds > 0 || g->leaving) {
        return;
    }
    if (g->on_unused != NULL) {
        g->on_unused(g);
    } else {
        kl_live__group_free(g);
    }
}

void kl_live__group_enter(struct kl_live__group *g, struct kl_live__sub *s) {
    KL_ASSERT(!(s->flags & KL_LIVE__SUB_MEMBER));
    if (g->n_subs > 0 && (g->n_subs & (g->n_subs - 1)) == 0) {
        /* the capacity is a power of two, so the array is full whenever n_subs is one too */
        struct kl_live__sub *one = g->subs.one;
        struct kl_live__sub **many = g->n_subs == 1 ? NULL : g->subs.many;
        many = kl_xrealloc(many, 2 * g->n_subs * sizeof(*many));
        if (g->n_subs == 1) {
            many[0] = one;
        }
        g->subs.many = many;
    }
    s->link.tag = g->n_subs++;
    *(g->n_subs == 1 ? &g->subs.one : &g->subs.many[s->link.tag]) = s;
    s->flags |= KL_LIVE__SUB_MEMBER;
}

void kl_live__group_leave(struct kl_live__group *g, struct kl_live__sub *s) {
    struct kl_live__sub *last = kl_live__group_sub(g, g->n_subs - 1);
    KL_ASSERT(kl_live__group_sub(g, s->link.tag) == s);
    kl_live__memory_drop_state(s);
    if (g->n_subs > 1) {
        g->subs.many[s->link.tag] = last;
        last->link.tag = s->link.tag;
    }
    if (--g->n_subs == 1) {
        struct kl_live__sub **many = g->subs.many;
        g->subs.one = many[0];
        free(many);
    }
    if (s->member != NULL) {
        kl_live__member_leave(s);
    }
    g->left++;
    s->flags &= (uint8_t)~KL_LIVE__SUB_MEMBER;
}
