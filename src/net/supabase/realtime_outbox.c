/* Sends the broadcasts and the presence of one channel, in order.
 *
 * Each write is a request of KL_NET__REALTIME_WRITE_PATH in a tunnel, so it reaches the leader like any other request.
 * The outbox renews the presence, which therefore expires if this node fails. It outlives its channel until it has
 * deleted that presence. */
#include "base/json.h"
#include "net/supabase/realtime.h"

#include <inttypes.h>
#include <stdlib.h>

#define RENEWAL_MS 10000 /* a third of the table's TTL_SECONDS */
#define PRESENCE_BYTES_MAX 8192
#define PAYER_PRESENCE_BYTES (128 << 10)
#define TOPIC_PRESENCE_BYTES (2 << 20)

/* Limits on queued writes, including those of closed channels. */
#define WRITE_OVERHEAD_BYTES 1024
#define PAYER_BYTES_MAX ((size_t)4 << 20)
#define LOOP_BYTES_MAX ((size_t)64 << 20)
#define PAYER_BYTES_MIN ((size_t)64 << 10) /* the limit of each payer while the event loop exceeds its own */

struct write {
    STAILQ_ENTRY(write) link;
    struct kl_buf request;
    struct kl_net__usage usage; /* empty for a renewal or an untrack, which are never rejected */
    char *ref;                  /* the message to respond to, or NULL; owned */
};

struct kl_net__outbox {
    struct kl_net__loop *loop;
    struct kl_net__channel *channel; /* NULL once it has been freed */
    struct kl_ip ip;
    uint64_t sender; /* the caller of the first write; it stays the same, so that the writes keep their order */
    STAILQ_HEAD(, write) writes; /* owned; the first one is in the tunnel, or waits for `start` */
    size_t bytes;
    struct kl_net__tunnel tunnel;
    bool has_succeeded; /* the response in the tunnel reports success */
    bool is_denied;     /* it reports that the policies do not allow the write */
    struct kl_task start;
    struct kl_delayed renewal;
    char *presence;               /* the tracked JSON object, or NULL; owned */
    size_t presence_bytes;        /* its size, with the key and the topic */
    struct kl_net__usage tracked; /* the largest such size since the queue was last empty */
};

/* ---- the queue ---- */

static bool read_response(struct kl_net__tunnel *t, struct iovec *head, struct iovec *content, bool is_last) {
    struct kl_net__outbox *o = KL_CONTAINER_OF(t, struct kl_net__outbox, tunnel);
    const struct kl_slice text = kl_slice(head->iov_base, head->iov_len);
    o->has_succeeded |= kl_slice_starts_with(text, KL_S("HTTP/1.1 202"));
    o->is_denied |=
        kl_slice_starts_with(text, KL_S("HTTP/1.1 401")) || kl_slice_starts_with(text, KL_S("HTTP/1.1 403"));
    return true;
}

static void respond(const struct kl_net__outbox *o, const char *ref) {
    struct kl_net__channel *c = o->channel;
    struct kl_phoenix_message to = kl_net__channel_join_message(c);
    to.ref = kl_slice_str(ref);
    if (o->has_succeeded) {
        kl_net__socket_reply(c->socket, &to, KL_S("{}"));
    } else if (o->is_denied) {
        kl_net__socket_reject(c->socket, &to, "permission denied: no policy of realtime.messages allows this message");
    } else {
        kl_net__socket_reject(c->socket, &to, "the message could not be sent; try again");
    }
}

/* Completes the first write, and schedules the next one. If the leader is unavailable, a closed channel abandons the
 * others. */
static void finish_write(struct kl_net__tunnel *t) {
    struct kl_net__outbox *o = KL_CONTAINER_OF(t, struct kl_net__outbox, tunnel);
    bool abandons = o->loop->phase != KL_NET_SERVING || (o->channel == NULL && !o->has_succeeded && !o->is_denied);
    do {
        struct write *w = STAILQ_FIRST(&o->writes);
        STAILQ_REMOVE_HEAD(&o->writes, link);
        if (o->channel != NULL && w->ref != NULL) {
            respond(o, w->ref);
        }
        o->has_succeeded = o->is_denied = false;
        o->bytes -= w->request.len;
        o->loop->outbox_bytes -= w->request.len;
        kl_net__usage_reduce(&w->usage, o->loop, 0);
        kl_buf_deinit(&w->request);
        free(w->ref);
        free(w);
    } while (abandons && !STAILQ_EMPTY(&o->writes));

    if (!STAILQ_EMPTY(&o->writes)) {
        kl_loop_post(o->loop->loop, &o->start);
        return;
    }
    kl_net__usage_reduce(&o->tracked, o->loop, o->presence_bytes);
    if (o->channel == NULL) {
        free(o);
    }
}

/* Opens the tunnel. It counts as local, because the limits of the WebSocket replace those of its address. */
static void start_write(struct kl_task *t) {
    struct kl_net__outbox *o = KL_CONTAINER_OF(t, struct kl_net__outbox, start);
    const struct kl_buf *request = &STAILQ_FIRST(&o->writes)->request;
    const struct kl_net__transport no_carrier = {.loop = o->loop, .fd = -1};
    if (o->loop->phase == KL_NET_SERVING && !request->failed) {
        kl_net__tunnel_open(&o->tunnel, &no_carrier, &o->ip, true, kl_buf_view(request));
    } else {
        finish_write(&o->tunnel);
    }
}

/* Applies the payer's limits to a write of `bytes`, and counts it in *ret. */
static enum kl_rc reserve(const struct kl_net__outbox *o, size_t bytes, struct kl_net__usage *ret, struct kl_err *err) {
    KL_TRY(kl_net__channel_check_rate(o->channel, bytes, err));
    size_t limit = o->channel->caller.key == KL_NET__SECRET_KEY ? LOOP_BYTES_MAX : PAYER_BYTES_MAX;
    limit = o->loop->outbox_bytes > LOOP_BYTES_MAX ? PAYER_BYTES_MIN : limit;
    if (!kl_net__usage_set(ret, o->channel, "writes", bytes + WRITE_OVERHEAD_BYTES, limit)) {
        return kl_fail(err, KL_E_RATE_LIMIT, "too many messages are waiting to be sent");
    }
    return KL_OK;
}

/* Appends the headers with which the leader identifies the caller again, and so notices a revocation at once. */
static void put_credentials(const struct kl_net__channel *c, struct kl_buf *out) {
    const struct kl_net_options *o = &c->socket->base.ws.transport.loop->net->options;
    const struct kl_slice key =
        c->socket->key == KL_NET__SECRET_KEY ? o->supabase.secret_key : o->supabase.publishable_key;
    kl_buf_printf(out, "apikey: %.*s\r\n", KL_FMT(key));
    if (c->token[0] != '\0') {
        kl_buf_printf(out, "authorization: Bearer %.*s\r\n", (int)strcspn(c->token, "\r\n"), c->token);
    }
}

/* Queues a write, after which the client receives a response unless `ref` is empty. `kind` is one of the public kinds.
 * Takes ownership of `usage`. */
static void enqueue(struct kl_net__outbox *o, enum kl_net__realtime_write kind, struct kl_slice payload,
    struct kl_slice ref, struct kl_net__usage usage) {
    const struct kl_net__channel *c = o->channel;
    if (o->loop->phase != KL_NET_SERVING) {
        kl_net__usage_reduce(&usage, o->loop, 0);
        return;
    }
    kl_autofree char *channel = kl_xprintf(KL_NET__SENDER_FORMAT "%s", o->sender, c->id);
    kl_auto_buf body = {0};
    kl_buf_putc(&body, (char)(c->is_private ? kind + KL_NET__PRIVATE_BROADCAST : kind));
    kl_buf_lstr(&body, kl_net__caller_session(&c->caller).user);
    kl_buf_lstr(&body, kl_slice_str(channel));
    kl_buf_lstr(&body, kl_net__channel_name(c));
    kl_buf_lstr(&body, payload);
    kl_buf_lstr(&body, kl_slice_str(c->presence_key[0] != '\0' ? c->presence_key : c->id));

    struct write *w = kl_xcalloc(1, sizeof(*w));
    w->usage = usage;
    w->ref = ref.len > 0 ? kl_xprintf("%.*s", KL_FMT(ref)) : NULL;
    kl_buf_puts(&w->request, "POST " KL_NET__REALTIME_WRITE_PATH " HTTP/1.0\r\nhost: kalamdb\r\n");
    if (c->is_private && kind != KL_NET__UNTRACK) { /* a presence must also be deleted after a revocation */
        put_credentials(c, &w->request);
    }
    kl_buf_printf(&w->request, "content-length: %zu\r\n\r\n", body.len);
    kl_buf_slice(&w->request, kl_buf_view(&body));
    o->bytes += w->request.len;
    o->loop->outbox_bytes += w->request.len;
    if (STAILQ_EMPTY(&o->writes)) {
        kl_loop_post(o->loop->loop, &o->start);
    }
    STAILQ_INSERT_TAIL(&o->writes, w, link);
}

/* ---- presence ---- */

static void renew(struct kl_task *t) {
    struct kl_net__outbox *o = KL_CONTAINER_OF(t, struct kl_net__outbox, renewal.task);
    if (o->bytes <= PAYER_BYTES_MAX && kl_net__channel_check(o->channel)) {
        enqueue(o, KL_NET__TRACK, kl_slice_str(o->presence), KL_SLICE_NONE, (struct kl_net__usage){0});
    }
    kl_loop_post_later(o->loop->loop, &o->renewal, RENEWAL_MS);
}

static void forget_presence(struct kl_net__outbox *o) {
    kl_loop_cancel(o->loop->loop, &o->renewal);
    free(o->presence);
    o->presence = NULL;
    o->presence_bytes = 0;
}

/* Applies the limits of the topic and of the payer to a presence that replaces the current one, and counts it. */
static enum kl_rc count_presence(
    struct kl_net__outbox *o, struct kl_slice state, size_t *ret_bytes, struct kl_err *err) {
    const struct kl_net__channel *c = o->channel;
    kl_auto_buf key = {0};
    kl_json_str(&key, kl_slice_str(c->presence_key));
    size_t bytes = state.len + key.len + strlen(c->topic) + sizeof(c->id);
    if (bytes > o->presence_bytes && kl_net__room_presence_bytes(c->room) > TOPIC_PRESENCE_BYTES) {
        return kl_fail(err, KL_E_TOO_LARGE, "the presences of this topic exceed %d bytes", TOPIC_PRESENCE_BYTES);
    }
    size_t limit = c->caller.key == KL_NET__SECRET_KEY ? 0 : PAYER_PRESENCE_BYTES;
    if (!kl_net__usage_set(&o->tracked, c, "presences", KL_MAX(bytes, o->tracked.amount), limit)) {
        return kl_fail(err, KL_E_TOO_LARGE, "the presences of this user exceed %d bytes", PAYER_PRESENCE_BYTES);
    }
    *ret_bytes = bytes;
    return KL_OK;
}

/* Queues a track or an untrack. Clients distinguish the versions of a presence by its member phx_ref. */
static enum kl_rc update_presence(struct kl_net__outbox *o, const struct kl_phoenix_message *m, struct kl_err *err) {
    const struct kl_slice event = kl_json_member(m->payload, KL_S("event")),
                          state = kl_json_member(m->payload, KL_S("payload"));
    if (kl_slice_ieq_str(event, "\"untrack\"")) {
        if (o->presence != NULL) {
            forget_presence(o);
            enqueue(o, KL_NET__UNTRACK, KL_S(""), m->ref, (struct kl_net__usage){0});
        } else {
            kl_net__socket_reply(o->channel->socket, m, KL_S("{}"));
        }
        return KL_OK;
    }
    struct kl_json_walk walk;
    if (!kl_slice_ieq_str(event, "\"track\"") || state.len > PRESENCE_BYTES_MAX || !kl_json_walk(&walk, state, true)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "a presence must track an object of at most %d bytes", PRESENCE_BYTES_MAX);
    }

    struct kl_net__usage usage = {0};
    size_t bytes = 0;
    KL_TRY(reserve(o, state.len, &usage, err));
    enum kl_rc rc = count_presence(o, state, &bytes, err);
    if (rc != KL_OK) {
        kl_net__usage_reduce(&usage, o->loop, 0);
        return rc;
    }

    kl_auto_buf members = {0};
    for (struct kl_slice key, value; kl_json_next(&walk, &key, &value);) {
        if (!kl_json_string_is(key, KL_S("phx_ref"))) {
            kl_buf_printf(&members, ",%.*s:%.*s", KL_FMT(key), KL_FMT(value));
        }
    }
    forget_presence(o);
    o->presence = kl_xprintf("{\"phx_ref\":\"%016" PRIx64 "\"%.*s}", kl_random_u64(), KL_FMT(kl_buf_view(&members)));
    o->presence_bytes = bytes;
    enqueue(o, KL_NET__TRACK, kl_slice_str(o->presence), m->ref, usage);
    kl_loop_post_later(o->loop->loop, &o->renewal, RENEWAL_MS);

    o->channel->wants_presence = true;
    kl_net__room_send_state(o->channel);
    return KL_OK;
}

/* ---- interface ---- */

enum kl_rc kl_net__outbox_send(struct kl_net__channel *c, const struct kl_phoenix_message *m, struct kl_err *err) {
    const struct kl_net__ws *ws = &c->socket->base.ws;
    if (c->outbox == NULL) {
        const struct kl_session session = kl_net__caller_session(&c->caller);
        c->outbox = kl_xmalloc(sizeof(*c->outbox));
        *c->outbox = (struct kl_net__outbox){.loop = ws->transport.loop,
            .channel = c,
            .ip = ws->ip,
            .sender = kl_net__caller_id(ws->transport.loop->net, &session, &ws->ip),
            .tunnel = {.write = read_response, .closed = finish_write},
            .start.run = start_write,
            .renewal.task.run = renew};
        STAILQ_INIT(&c->outbox->writes);
    }

    if (kl_slice_eq_str(m->event, "presence")) {
        return update_presence(c->outbox, m, err);
    }
    if (kl_net__room_is_sender_behind(c->room, c->outbox->sender)) {
        return kl_fail(err, KL_E_RATE_LIMIT, "too many broadcasts of this caller are waiting to be delivered");
    }
    KL_TRY(kl_phoenix_check_broadcast(m->payload, err));
    struct kl_net__usage usage = {0};
    KL_TRY(reserve(c->outbox, m->payload.len, &usage, err));
    enqueue(c->outbox, KL_NET__BROADCAST, m->payload, c->wants_ack ? m->ref : KL_SLICE_NONE, usage);
    return KL_OK;
}

void kl_net__outbox_close(struct kl_net__outbox *o) {
    if (o == NULL) {
        return;
    }
    if (o->presence != NULL) {
        enqueue(o, KL_NET__UNTRACK, KL_S(""), KL_SLICE_NONE, (struct kl_net__usage){0});
    }
    forget_presence(o);
    o->channel = NULL;
    if (STAILQ_EMPTY(&o->writes)) {
        kl_net__usage_reduce(&o->tracked, o->loop, 0);
        free(o);
    }
}
