/* Sends the messages of Realtime channels, and ends channels. All messages pass through one queue, in order. */
#include "net/supabase/realtime.h"

static void send_message(
    struct kl_net__socket *s, struct kl_phoenix_message m, const char *event, struct kl_slice payload) {
    kl_auto_buf text = {0};
    m.event = kl_slice_str(event);
    m.payload = payload;
    kl_phoenix_encode(s->version, &m, &text);
    if (s->base.ws.client != NULL) {
        kl_live_client_push(s->base.ws.client, kl_buf_view(&text));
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

void kl_net__socket_request_rejoin(
    struct kl_net__socket *s, const struct kl_phoenix_message *join, const char *reason) {
    kl_auto_buf payload = {0};
    put_reason(&payload, reason);
    send_message(s, *join, "phx_error", kl_buf_view(&payload));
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
    kl_json_str(&payload, kl_slice_from(m.topic, KL_PHOENIX_TOPIC_PREFIX.len));
    kl_buf_putc(&payload, '}');
    send_message(c->socket, m, "system", kl_buf_view(&payload));
}

void kl_net__channel_end(struct kl_net__channel *c) {
    c->state = KL_NET__CHANNEL_ENDED;
    c->socket->has_ended_channels = true;
}

void kl_net__channel_fail(struct kl_net__channel *c, const char *reason) {
    const struct kl_phoenix_message join = kl_net__channel_join_message(c);
    if (c->state == KL_NET__CHANNEL_JOINING) {
        kl_net__socket_reject(c->socket, &join, reason);
    } else if (c->state == KL_NET__CHANNEL_JOINED) {
        kl_net__socket_request_rejoin(c->socket, &join, reason);
    }
    kl_net__channel_end(c);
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

struct kl_session kl_net__caller_session(const struct kl_net__caller *caller) {
    if (caller->login == NULL) {
        return kl_net__supabase_key_session(caller->key);
    }
    return (struct kl_session){
        .user = kl_net__login_user(caller->login), .role = KL_ROLE_USER, .claims = kl_net__login_claims(caller->login)};
}

bool kl_net__channel_check(struct kl_net__channel *c) {
    struct kl_net__login *login = c->caller.login;
    if (login != NULL && c->state != KL_NET__CHANNEL_ENDED) {
        enum kl_grant_state state = kl_net__login_check(c->socket->base.ws.transport.loop, login);
        if (kl_clock_wall_us() / KL_US_PER_SEC >= login->expires_s) {
            kl_net__channel_close(c, "the access token has expired");
        } else if (state == KL_GRANT_ENDED) {
            kl_net__channel_close(c, "the access token was revoked");
        } else if (state != KL_GRANT_VALID) {
            kl_net__channel_fail(c, "the access token must be verified again");
        }
    }
    return c->state != KL_NET__CHANNEL_ENDED;
}

void kl_net__channel_deliver(struct kl_net__channel *c, const struct kl_buf *message) {
    struct kl_live_client *queue = c->socket->base.ws.client;
    if (queue == NULL || c->state != KL_NET__CHANNEL_JOINED || !kl_net__channel_check(c)) {
        return;
    }
    if (message->failed || !kl_live_client_offer(queue, kl_buf_view(message))) {
        kl_net__channel_fail(c, "the client has fallen behind, and has missed messages");
    }
}
