/* Sends the messages of Realtime channels, and ends channels. All messages pass through one queue, in order.
 *
 * That queue is charged to the payer's memory budget. Any user can send broadcasts and presences to a client, so they
 * may use only a part of the queue and of the budget.
 *
 * Within that part, a sender can have only as many bytes as remain free. A flood therefore fills at most half of it,
 * and n floods leave 1 / (n + 1) to other senders. The queue does not record senders, so bytes are counted
 * in two generations, and the older one is forgotten when all of its messages have been sent. */
#include "base/json.h"
#include "net/supabase/realtime.h"

#include <stdlib.h>

#define UNSENT_BYTES_MAX ((size_t)4 << 20)
#define BEHIND_BYTES ((size_t)1 << 20)   /* a client with more unread output receives no presence_state */
#define OPTIONAL_BYTES ((size_t)2 << 20) /* the part of the queue that senders share */
#define QUIET_MS 2000
#define REJOIN_INTERVAL_MS 60000
#define FLUSH_BYTES ((size_t)16 << 10)

void kl_net__socket_flush(struct kl_net__socket *s) {
    struct kl_net__ws *ws = &s->base.ws;
    if (ws->client != NULL) {
        kl_net__ws_flush(ws);
    }
    if (ws->client == NULL || kl_live_client_unsent(ws->client) == 0) {
        kl_map_deinit(&s->senders.current);
        kl_map_deinit(&s->senders.previous);
        s->senders = (struct kl_net__senders){0};
    }
}

bool kl_net__socket_reserve(struct kl_net__socket *s, uint64_t sender, size_t bytes) {
    struct kl_net__senders *all = &s->senders;
    size_t unsent = s->base.ws.client != NULL ? kl_live_client_unsent(s->base.ws.client) : 0;
    if (unsent == 0) { /* the usual case, which needs no memory */
        return true;
    }
    if (unsent <= all->queued_since) {
        kl_map_deinit(&all->previous);
        *all = (struct kl_net__senders){.previous = all->current};
    }

    const struct kl_slice key = kl_slice(&sender, sizeof(sender));
    uintptr_t current = (uintptr_t)kl_map_get(&all->current, key) + bytes;
    size_t held = KL_MIN(current + (uintptr_t)kl_map_get(&all->previous, key), unsent + bytes);
    if (unsent + held > OPTIONAL_BYTES) {
        return false;
    }
    kl_map_put(&all->current, key, (void *)current); /* NOLINT(performance-no-int-to-ptr) */
    return true;
}

bool kl_net__socket_accepts(struct kl_net__socket *s, size_t bytes) {
    bool is_behind = s->base.ws.client == NULL || kl_live_client_unsent(s->base.ws.client) > BEHIND_BYTES;
    return !is_behind && kl_live_client_fits(s->base.ws.client, bytes, true);
}

enum message_kind { RESPONSE, CHANGE, OPTIONAL };

/* Queues a message. If the budget rejects it, returns false, and closes the connection unless the message
 * is optional. */
static bool enqueue(struct kl_net__socket *s, struct kl_slice text, enum message_kind kind) {
    struct kl_net__ws *ws = &s->base.ws;
    if (kl_live_client_overrun(ws->client) || !kl_live_client_fits(ws->client, text.len, kind == OPTIONAL)) {
        if (kind != OPTIONAL) {
            kl_live_client_set_overrun(ws->client);
        }
        return false;
    }

    (kind == RESPONSE ? kl_live_client_push : kl_live_client_send)(ws->client, text);
    s->senders.queued_since += text.len;

    /* A large message for many clients must not be charged for all of them at once. */
    if (kl_live_client_unsent(ws->client) > FLUSH_BYTES) {
        kl_net__socket_flush(s);
    }
    return true;
}

static void send_message(
    struct kl_net__socket *s, struct kl_phoenix_message m, const char *event, struct kl_slice payload) {
    kl_auto_buf text = {0};
    m.event = kl_slice_str(event);
    m.payload = payload;
    kl_phoenix_encode(s->version, &m, &text);
    if (s->base.ws.client != NULL) {
        enqueue(s, kl_buf_view(&text), RESPONSE);
    }
}

static void put_reason(struct kl_buf *out, const char *reason) {
    kl_buf_puts(out, "{\"reason\":");
    kl_json_str(out, kl_slice_str(reason));
    kl_buf_putc(out, '}');
}

void kl_net__socket_reply(struct kl_net__socket *s, const struct kl_phoenix_message *to, struct kl_slice response) {
    kl_autofree char *payload = kl_xprintf("{\"status\":\"ok\",\"response\":%.*s}", KL_FMT(response));
    send_message(s, *to, "phx_reply", kl_slice_str(payload));
}

void kl_net__socket_reject(struct kl_net__socket *s, const struct kl_phoenix_message *to, const char *reason) {
    kl_auto_buf payload = {0};
    kl_buf_puts(&payload, "{\"status\":\"error\",\"response\":");
    put_reason(&payload, reason);
    kl_buf_putc(&payload, '}');
    send_message(s, *to, "phx_reply", kl_buf_view(&payload));
}

/* Reports an error for the channel of `join`, after which the client joins again. */
static void request_rejoin(struct kl_net__socket *s, const struct kl_phoenix_message *join, const char *reason) {
    kl_auto_buf payload = {0};
    put_reason(&payload, reason);
    send_message(s, *join, "phx_error", kl_buf_view(&payload));
}

void kl_net__socket_reject_join(struct kl_net__socket *s, const struct kl_phoenix_message *join, const char *reason) {
    (kl_json_has(join->payload, KL_S(KL_NET__CONFIRMED)) ? request_rejoin : kl_net__socket_reject)(s, join, reason);
}

struct kl_phoenix_message kl_net__channel_join_message(const struct kl_net__channel *c) {
    return (struct kl_phoenix_message){
        .join_ref = kl_slice_str(c->join_ref), .ref = kl_slice_str(c->ref), .topic = kl_slice_str(c->topic)};
}

void kl_net__channel_notify(struct kl_net__channel *c, const char *extension, const char *status, const char *text) {
    const struct kl_phoenix_message m = {.join_ref = kl_slice_str(c->join_ref), .topic = kl_slice_str(c->topic)};
    kl_auto_buf payload = {0};
    kl_buf_printf(&payload, "{\"extension\":\"%s\",\"status\":\"%s\",\"message\":", extension, status);
    kl_json_str(&payload, kl_slice_str(text));
    kl_buf_puts(&payload, ",\"channel\":");
    kl_json_str(&payload, kl_net__channel_name(c));
    kl_buf_putc(&payload, '}');
    send_message(c->socket, m, "system", kl_buf_view(&payload));
}

void kl_net__channel_end(struct kl_net__channel *c) {
    c->state = KL_NET__CHANNEL_ENDED;
    c->socket->has_ended_channels = true;
}

void kl_net__channel_fail(struct kl_net__channel *c, const char *reason) {
    const struct kl_phoenix_message join = kl_net__channel_join_message(c);
    if (c->state != KL_NET__CHANNEL_ENDED) {
        (c->is_confirmed ? request_rejoin : kl_net__socket_reject)(c->socket, &join, reason);
    }
    kl_net__channel_end(c);
}

static void on_failure_due(struct kl_task *t) {
    struct kl_net__channel *c = KL_CONTAINER_OF(t, struct kl_net__channel, failure.task);
    const int64_t now_ms = kl_clock_mono_ms();
    if (now_ms < c->failure_ms) {
        kl_loop_post_later(c->socket->base.ws.transport.loop->loop, &c->failure, c->failure_ms - now_ms);
        return;
    }
    if (c->state == KL_NET__CHANNEL_JOINED) {
        c->socket->missed_ms = now_ms;
    }
    kl_net__channel_fail(c, c->failure_reason);
    kl_net__ws_finish_event(&c->socket->base.ws);
}

void kl_net__channel_fail_later(struct kl_net__channel *c, int64_t delay_ms, const char *reason) {
    if (c->failure_reason == NULL) {
        c->failure.task.run = on_failure_due;
        kl_loop_post_later(c->socket->base.ws.transport.loop->loop, &c->failure, delay_ms);
    }
    c->failure_reason = reason;
    c->failure_ms = KL_MAX(c->failure_ms, kl_clock_mono_ms() + delay_ms);
}

void kl_net__channel_close(struct kl_net__channel *c, const char *reason) {
    if (c->state == KL_NET__CHANNEL_ENDED) {
        return;
    }
    if (reason != NULL) {
        kl_net__channel_notify(c, "system", "error", reason);
    }
    send_message(c->socket, kl_net__channel_join_message(c), "phx_close", KL_S("{}"));
    kl_net__channel_end(c);
}

void kl_net__channel_replace_caller(struct kl_net__channel *c, struct kl_net__caller caller) {
    const struct kl_session old = kl_net__caller_session(&c->caller), now = kl_net__caller_session(&caller);
    if (!kl_slice_eq(old.user, now.user) || !kl_claims_same(old.claims, now.claims)) {
        c->has_new_caller = c->socket->has_new_callers = true;
        if (c->handover_until_ms == 0) {
            /* Count from the time at which the old claims were known to be current, however late this check is. */
            c->handover_until_ms = kl_net__ws_users_checked_ms(c->socket->base.ws.transport.loop) + KL_NET__HANDOVER_MS;
        }
    }
    free(c->caller.login);
    c->caller = caller;
}

bool kl_net__channel_check(struct kl_net__channel *c) {
    if (c->caller.login != NULL && c->state != KL_NET__CHANNEL_ENDED) {
        struct kl_net__login *renewed;
        enum kl_net__login_state state =
            kl_net__login_check(c->socket->base.ws.transport.loop, c->caller.login, &renewed);
        if (state == KL_NET__LOGIN_EXPIRED) {
            kl_net__channel_close(c, "the access token has expired");
        } else if (state == KL_NET__LOGIN_ENDED) {
            kl_net__channel_close(c, "the access token was revoked");
        } else if (state != KL_NET__LOGIN_VALID) {
            kl_net__channel_fail(c, "the access token must be verified again");
        } else if (renewed != NULL) {
            kl_net__channel_replace_caller(c, (struct kl_net__caller){.login = renewed, .key = KL_NET__NO_KEY});
        }
    }
    if (c->state == KL_NET__CHANNEL_JOINED && c->handover_until_ms != 0 && kl_clock_mono_ms() > c->handover_until_ms) {
        kl_net__channel_fail(c, "the caller's new claims could not be applied in time");
    }
    return c->state != KL_NET__CHANNEL_ENDED;
}

void kl_net__channel_deliver(struct kl_net__channel *c, const struct kl_buf *message) {
    struct kl_live_client *queue = c->socket->base.ws.client;
    if (queue == NULL || c->state != KL_NET__CHANNEL_JOINED || !kl_net__channel_check(c)) {
        return;
    }
    if (message->failed || kl_live_client_unsent(queue) > UNSENT_BYTES_MAX ||
        !enqueue(c->socket, kl_buf_view(message), CHANGE)) {
        kl_net__channel_fail(c, "the client has fallen behind, and has missed messages");
    }
}

/* An untrusted sender can cause the loss of its own broadcasts at will. The error is therefore limited for each
 * connection, and waits for as long as that sender alone keeps losing some. */
void kl_net__channel_miss(struct kl_net__channel *c, enum kl_net__message_kind kind, uint64_t sender) {
    static const char reason[] = "the client has missed broadcasts";
    struct kl_net__socket *s = c->socket;
    if (kind == KL_NET__PRESENCE_DIFF || kind == KL_NET__PRESENCE_STATE) {
        c->has_presence_state = false;
        s->owes_presence_state = true;
    }
    if (kind != KL_NET__COMMITTED_BROADCAST || c->state != KL_NET__CHANNEL_JOINED) {
        return;
    }

    if (sender == KL_NET__TRUSTED) {
        kl_net__channel_fail(c, reason);
    } else if (c->failure_reason == NULL || c->lossy_sender == sender) {
        const int64_t pause_ms = s->missed_ms != 0 ? s->missed_ms + REJOIN_INTERVAL_MS - kl_clock_mono_ms() : 0;
        c->lossy_sender = sender;
        kl_net__channel_fail_later(c, KL_MAX(pause_ms, (int64_t)QUIET_MS), reason);
    } else {
        c->lossy_sender = KL_NET__TRUSTED;
    }
}

void kl_net__channel_send_admitted(
    struct kl_net__channel *c, enum kl_net__message_kind kind, uint64_t sender, struct kl_slice payload) {
    static const char *const events[] = {[KL_NET__LOSSY_BROADCAST] = "broadcast",
        [KL_NET__COMMITTED_BROADCAST] = "broadcast",
        [KL_NET__PRESENCE_DIFF] = "presence_diff",
        [KL_NET__PRESENCE_STATE] = "presence_state"};
    if (c->socket->base.ws.client == NULL || c->state != KL_NET__CHANNEL_JOINED || !kl_net__channel_check(c)) {
        return;
    }
    const struct kl_phoenix_message m = {
        .topic = kl_slice_str(c->topic), .event = kl_slice_str(events[kind]), .payload = payload};
    kl_auto_buf text = {0};
    kl_phoenix_encode(c->socket->version, &m, &text);

    const bool is_committed = kind == KL_NET__COMMITTED_BROADCAST;
    if (is_committed && sender == KL_NET__TRUSTED) {
        kl_net__channel_deliver(c, &text);
        return;
    }
    bool fits = !text.failed && (!is_committed || kl_net__socket_reserve(c->socket, sender, text.len));
    if (!fits || !enqueue(c->socket, kl_buf_view(&text), OPTIONAL)) {
        kl_net__channel_miss(c, kind, sender);
    }
}
