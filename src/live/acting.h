/* A hub's index of subscriptions and clients by the user whose claims they have, which act_as.c checks.
 * Used on the hub's event loop. */
#ifndef KL_LIVE_ACTING_H
#define KL_LIVE_ACTING_H

#include "auth/changes.h"
#include "live/internal.h"

struct kl_live__acting {
    struct kl_live__hub *hub;
    uint64_t generation; /* value of kl_tokens_generation at the latest check */
    size_t n;            /* number of subscriptions in all slots */
    struct kl_delayed timer;
    bool has_timer;
    struct acting_slot {
        struct kl_live__sub **subs;
        size_t n, cap;
    } slots[KL_USER_SLOTS];
    /* the clients that have subscribed as themselves, and have the callback renew_claims */
    LIST_HEAD(client_list, kl_live_client) clients[KL_USER_SLOTS];
    struct client_list added; /* those that enter `clients` at the next check */
};

/* Removes a subscription from the index. */
static inline void kl_live__acting_remove(struct kl_live__sub *s) {
    struct kl_live__acting *a = s->client->hub->acting;
    struct acting_slot *slot = &a->slots[kl_user_slot(kl_live__sub_as(s))];
    size_t i = slot->n - 1;
    while (slot->subs[i] != s) {
        KL_ASSERT(i > 0);
        i--;
    }
    slot->subs[i] = slot->subs[--slot->n];
    a->n--;
    if (slot->n == 0) {
        free(slot->subs);
        *slot = (struct acting_slot){0};
    }
}

#endif
