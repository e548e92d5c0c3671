/* A client is the live query state of one connection. It owns its subscriptions and its output queue (output.c).
 * Everything here runs on the connection's event loop. */
#include "live/client.h"
#include "live/internal.h"

#include <stdlib.h>

struct kl_live_client *kl_live_client_new(
    struct kl_live *l, struct kl_loop *loop, const struct kl_session *session, const struct kl_live_client_ops *ops) {
    struct kl_live__hub *h = kl_live__hub_of(l, loop);
    struct kl_live_client *c = kl_xcalloc(1, sizeof(*c) + session->user.len + kl_live__agent_bytes(session));
    KL_ASSERT(session->user.len <= UINT16_MAX);
    c->hub = h;
    c->ops = *ops;
    c->id = atomic_fetch_add(&l->next_client, 1) + 1;
    c->active_cs = kl_live__now_cs(l);
    c->role = (uint8_t)session->role;
    c->acts_for_all = session->acts_for_all;
    c->by_agent = session->agent != NULL;
    c->by_backend_agent = c->by_agent && session->agent->is_from_backend;
    c->user_len = (uint16_t)session->user.len;
    memcpy(c->user, session->user.ptr, session->user.len);
    c->is_restricted = kl_live__agent_store(session, c->user + c->user_len);
    pthread_mutex_lock(&h->lock);
    c->prev = h->last_client;
    *(c->prev != NULL ? &c->prev->next : &h->clients) = c;
    h->last_client = c;
    pthread_mutex_unlock(&h->lock);
    kl_count(&h->n_clients, 1);
    return c;
}

void kl_live_client_set_session(struct kl_live_client *c, const uint8_t session[16], struct kl_slice claims) {
    pthread_mutex_lock(&c->hub->lock);
    memcpy(c->session, session, sizeof(c->session));
    pthread_mutex_unlock(&c->hub->lock);
    free(c->claims);
    c->claims = kl_xprintf("%.*s", KL_FMT(claims));
    kl_live__update_claims(c, claims);
}

bool kl_live_client_has_subscriptions(const struct kl_live_client *c) { return c->subs.n > 0; }

void kl_live_client_close(struct kl_live_client *c) {
    struct kl_live__hub *h = c->hub;
    KL_ASSERT(!c->closed);
    c->closed = true;
    kl_live__syncs_drop(c);
    if (c->slot_link.le_prev != NULL) {
        LIST_REMOVE(c, slot_link);
    }
    for (struct kl_live__map_link *s; (s = kl_live__map_next(&c->subs, NULL)) != NULL;) {
        kl_live__sub_end(kl_live__sub_of(s), NULL, KL_SLICE_NONE);
    }
    pthread_mutex_lock(&h->lock);
    *(c->prev != NULL ? &c->prev->next : &h->clients) = c->next;
    *(c->next != NULL ? &c->next->prev : &h->last_client) = c->prev;
    pthread_mutex_unlock(&h->lock);
    kl_count(&h->n_clients, (uint64_t)-1);
    kl_live__output_clear(c);
    free(c->claims);
    free(c->payer);
    if (!c->to_wake) { /* a client listed in hub->to_wake is freed when the hub processes that list */
        free(c);
    }
}
