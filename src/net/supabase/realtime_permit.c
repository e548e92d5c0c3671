/* Enforces the policies of realtime.messages for the receivers of a private channel.
 *
 * A channel's *permit* is a live query of kalam_channel_access(), so it runs again only if a row that the policies have
 * read changes. The rights of a channel never change: if the result does, the client must join again.
 *
 * That result lags behind the commits. Each message is therefore held until a `sync` request confirms that the result
 * includes all commits before it (live/sync.c), which needs no query. One request covers all messages that have arrived
 * during the previous one. A slow permit delays only its own channel.
 *
 * A burst of commits can exceed a socket's queue, so their messages stay here until the client reads. Those of
 * untrusted senders wait only briefly, and are then limited to their share of that queue.
 *
 * The permit ignores the clock. If a policy reads it, the query is repeated before a message instead.
 *
 *     held message   enum kl_net__message_kind, u8 | sender u64 | payload, with a length prefix */
#include "base/json.h"
#include "net/supabase/realtime.h"

#include <stdlib.h>

#define PERMIT_ID KL_S("realtime-permit")
#define CLOCK_MS 5000
#define HELD_BYTES_MAX ((size_t)20 << 20) /* exceeds the largest transaction */
#define BURST_MS 2000
#define UNSENT_BYTES ((size_t)512 << 10)

struct kl_net__permit {
    unsigned access;    /* enum kl_channel_access; 0 before the first result */
    bool is_loaded;     /* the latest subscription has returned its result */
    bool is_counted;    /* that result is part of the channel's n_unacknowledged */
    int64_t checked_ms; /* time at which that subscription began */

    struct kl_buf held;
    size_t confirming_bytes; /* the start of `held` that the latest `sync` request covers, until it has been sent */
    int64_t requested_ms;    /* the time of that request */
    bool is_confirmed;       /* that request has completed */
    struct kl_charge charge; /* for `held` */
    char *payer;             /* the name in `charge`; owned */
};

struct kl_net__permit *kl_net__permit_new(const struct kl_net__channel *c) {
    struct kl_net__permit *p = kl_xmalloc(sizeof(*p));
    *p = (struct kl_net__permit){
        .held = {.limit = HELD_BYTES_MAX, .charge = &p->charge}, .payer = kl_net__caller_payer(c->socket, &c->caller)};
    kl_charge_begin(&p->charge, c->socket->base.ws.transport.loop->net->options.budget, kl_slice_str(p->payer));
    return p;
}

void kl_net__permit_free(struct kl_net__permit *p) {
    if (p != NULL) {
        kl_buf_deinit(&p->held);
        kl_charge_end(&p->charge);
        free(p->payer);
        free(p);
    }
}

bool kl_net__permit_allows(const struct kl_net__permit *p, enum kl_channel_access right) {
    return p == NULL || p->access & right;
}

/* ---- the live query ---- */

/* Starts the query, or replaces it with a new one, which runs again. */
static void subscribe(struct kl_net__channel *c) {
    const struct kl_val topic = kl_val_text(kl_net__channel_name(c));
    char ip[KL_IP_TEXT_MAX];
    kl_ip_format(&c->socket->base.ws.ip, ip);
    c->permit->is_loaded = false;
    c->permit->checked_ms = kl_clock_mono_ms();
    kl_live_subscribe(c->client, &(struct kl_live_subscribe){.id = PERMIT_ID,
                                     .sql = KL_S("SELECT kalam_channel_access($1) AS access"),
                                     .params = {.vals = &topic, .n = 1},
                                     .snapshot = true,
                                     .from = -1,
                                     .last_rows = -1,
                                     .batch_size = -1,
                                     .client_ip = kl_slice_str(ip),
                                     .is_server_sql = true});
}

void kl_net__permit_suspend(struct kl_net__permit *p) {
    p->is_loaded = p->is_confirmed = false;
    p->confirming_bytes = 0;
}

void kl_net__permit_subscribe(struct kl_net__channel *c) {
    c->permit->is_counted = true;
    c->n_unacknowledged++;
    subscribe(c);
}

/* Requests the confirmation of all held messages, unless a request or a result is pending. */
static void confirm(struct kl_net__channel *c) {
    struct kl_net__permit *p = c->permit;
    if (p->is_loaded && p->confirming_bytes == 0 && p->held.len > 0) {
        p->confirming_bytes = p->held.len;
        p->requested_ms = kl_clock_mono_ms();
        kl_live_client_sync(c->client, 1);
    }
}

/* Confirms the held messages, but first repeats the query if time may have changed its result. */
static void continue_holding(struct kl_net__channel *c) {
    const struct kl_net__permit *p = c->permit;
    bool is_idle = p->is_loaded && p->confirming_bytes == 0;
    bool is_outdated = p->access & KL_ACCESS_READS_CLOCK && kl_clock_mono_ms() - p->checked_ms >= CLOCK_MS;
    if (is_idle && is_outdated && p->held.len > 0) {
        subscribe(c);
    } else {
        confirm(c);
    }
}

/* Applies a complete result. */
static void set_access(struct kl_net__channel *c, struct kl_slice rows) {
    struct kl_net__permit *p = c->permit;
    int64_t access;
    if (!kl_parse_i64(kl_json_member(kl_json_element(rows, 0), KL_S("access")), &access) ||
        !(access & KL_CHANNEL_ACCESS_ALL)) {
        kl_net__channel_fail(c, "permission denied: no policy of realtime.messages admits the caller to this topic");
        return;
    }
    if (p->access != 0 && p->access != access) {
        kl_net__channel_fail(c, "the caller's rights on this topic have changed");
        return;
    }

    p->access = (unsigned)access;
    p->is_loaded = true;
    c->n_unacknowledged -= p->is_counted;
    p->is_counted = false;
    confirm(c);
}

/* ---- held messages ---- */

bool kl_net__permit_hold(
    struct kl_net__channel *c, enum kl_net__message_kind kind, uint64_t sender, struct kl_slice payload) {
    struct kl_buf *held = &c->permit->held;
    const size_t before = held->len;
    kl_buf_u8(held, kind);
    kl_buf_le64(held, sender);
    kl_buf_lstr(held, payload);
    if (held->failed) {
        held->len = before;
        held->failed = false;
        return false;
    }
    continue_holding(c);
    kl_net__permit_resume(c); /* a client that does not read causes no event */
    return true;
}

static bool is_socket_full(const struct kl_net__socket *s) {
    return s->base.ws.client != NULL && kl_live_client_unsent(s->base.ws.client) > UNSENT_BYTES;
}

/* Sends confirmed messages until one must wait for the client. Returns their size in `held`. */
static size_t send_confirmed(struct kl_net__channel *c) {
    const struct kl_slice confirmed = kl_slice(c->permit->held.data, c->permit->confirming_bytes);
    struct kl_reader r;
    const bool is_burst = c->failure_reason == NULL && kl_clock_mono_ms() - c->permit->requested_ms < BURST_MS;
    size_t sent = 0;
    for (kl_reader_init(&r, confirmed); sent < confirmed.len; sent = confirmed.len - (size_t)(r.end - r.ptr)) {
        const enum kl_net__message_kind kind = kl_read_u8(&r);
        const uint64_t sender = kl_read_le64(&r);
        const bool may_wait = kind == KL_NET__COMMITTED_BROADCAST && (sender == KL_NET__TRUSTED || is_burst);
        if (may_wait && is_socket_full(c->socket)) {
            break;
        }
        kl_net__channel_send_admitted(c, kind, sender, kl_read_lstr(&r));
    }
    return sent;
}

void kl_net__permit_resume(struct kl_net__channel *c) {
    struct kl_net__permit *p = c->permit;
    if (p == NULL || !p->is_confirmed || c->state == KL_NET__CHANNEL_ENDED) {
        return;
    }

    /* This is most of the cost of a delivery, so it slows down the room's next ones. */
    const int64_t start_ns = kl_clock_mono_ns();
    const size_t sent = send_confirmed(c);
    kl_net__planning_charge(
        c->socket->base.ws.transport.loop, kl_net__room_caller(c->room), start_ns, kl_clock_mono_ns() - start_ns);

    p->held.len -= sent;
    p->confirming_bytes -= sent;
    if (p->held.len == 0) {
        kl_buf_deinit(&p->held);
    } else if (sent > 0) {
        memmove(p->held.data, p->held.data + sent, p->held.len);
    }
    p->is_confirmed = p->confirming_bytes > 0;
    c->socket->has_paused_permits |= p->is_confirmed;
    continue_holding(c);
}

bool kl_net__permit_read(struct kl_net__channel *c, const struct kl_live_client *from, struct kl_slice json) {
    const struct kl_slice type = kl_json_member(json, KL_S("type"));
    const bool is_synced = kl_json_has(type, KL_S("synced"));
    const bool is_own = is_synced || kl_json_has(kl_json_member(json, KL_S("subscription_id")), PERMIT_ID);
    if (!is_own || kl_json_has(type, KL_S("error"))) {
        return false;
    }
    if (from != c->client || c->state == KL_NET__CHANNEL_ENDED) { /* an earlier caller's permit confirms nothing */
        return true;
    }

    if (is_synced) {
        c->permit->is_confirmed = true;
        kl_net__permit_resume(c);
    } else if (kl_json_has(type, KL_S("initial_data_batch"))) {
        set_access(c, kl_json_member(json, KL_S("rows")));
    } else if (kl_json_has(type, KL_S("change"))) {
        kl_net__channel_fail(c, "the caller's rights on this topic have changed");
    }
    return true;
}
