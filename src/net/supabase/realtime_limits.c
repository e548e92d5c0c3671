/* Finds the payer of a Realtime channel, and counts its usage across all connections of this node. */
#include "auth/api_key.h"
#include "net/supabase/realtime.h"

#include <stdlib.h>

#define BYTES_PER_QUERY 1024

struct kl_session kl_net__caller_session(const struct kl_net__caller *caller) {
    return caller->login != NULL ? kl_net__login_session(caller->login) : kl_net__supabase_key_session(caller->key);
}

char *kl_net__caller_payer(const struct kl_net__socket *s, const struct kl_net__caller *caller) {
    if (caller->key != KL_NET__PUBLISHABLE_KEY) {
        const struct kl_slice user = kl_net__caller_session(caller).user;
        return kl_xprintf("%.*s", KL_FMT(user));
    }
    const struct kl_slice prefix = kl_ip_limit_key(&s->base.ws.ip);
    struct kl_ip network = {0};
    char text[KL_IP_TEXT_MAX];
    memcpy(network.bytes, prefix.ptr, prefix.len);
    kl_ip_format(&network, text);
    return kl_xprintf(KL_KEY_USER_PREFIX "%s", text);
}

bool kl_net__usage_set(
    struct kl_net__usage *u, const struct kl_net__channel *c, const char *counter, size_t amount, size_t limit) {
    struct kl_net__loop *l = c->socket->base.ws.transport.loop;
    kl_autofree char *payer = kl_net__caller_payer(c->socket, &c->caller);
    char *key = kl_xprintf("%s..%s", counter, payer); /* no user's id contains ".." */
    size_t counted = u->key != NULL && strcmp(u->key, key) == 0 ? u->amount : 0;
    if (!kl_live_count(l->net->options.live, kl_slice_str(key), (int64_t)amount - (int64_t)counted, limit)) {
        free(key);
        return false;
    }

    u->amount -= counted; /* the rest belongs to a previous payer */
    kl_net__usage_reduce(u, l, 0);
    *u = (struct kl_net__usage){key, amount};
    return true;
}

void kl_net__usage_reduce(struct kl_net__usage *u, struct kl_net__loop *l, size_t amount) {
    if (amount < u->amount) {
        kl_live_count(l->net->options.live, kl_slice_str(u->key), -(int64_t)(u->amount - amount), 0);
        u->amount = amount;
    }
    if (amount == 0) {
        free(u->key);
        u->key = NULL;
    }
}

static struct kl_slice rate_key(const struct kl_session *session, const struct kl_ip *ip) {
    return session->role == KL_ROLE_ANONYMOUS ? kl_ip_limit_key(ip) : session->user;
}

void kl_net__charge_messages(
    struct kl_net *n, const struct kl_session *session, const struct kl_ip *ip, size_t n_messages, size_t bytes) {
    kl_limiter_charge(kl_net__rates_of(n, session)->queries, rate_key(session, ip),
        (uint32_t)(n_messages - 1 + bytes / BYTES_PER_QUERY), kl_clock_mono_ns());
}

enum kl_rc kl_net__channel_check_rate(const struct kl_net__channel *c, size_t bytes, struct kl_err *err) {
    const struct kl_net__ws *ws = &c->socket->base.ws;
    struct kl_net *n = ws->transport.loop->net;
    const struct kl_session session = kl_net__caller_session(&c->caller);
    if (!kl_limiter_take(kl_net__rates_of(n, &session)->queries, rate_key(&session, &ws->ip), kl_clock_mono_ns())) {
        return kl_fail(err, KL_E_RATE_LIMIT, "the caller has exceeded its rate limit for queries");
    }
    kl_net__charge_messages(n, &session, &ws->ip, 1, bytes);
    return KL_OK;
}
