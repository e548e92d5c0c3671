/* Relays the messages of a WebSocket to and from a node of another Raft group. Runs on the WebSocket's event loop.
 *
 * The proxy is a WebSocket client of that node, which checks the login and holds all subscriptions. Pings apply to each
 * connection separately. The proxy stops reading while the client has unsent output, so the other node handles a slow
 * client as usual. If its connection fails, the client must reconnect and resume. So must a client whose
 * messages do not fit into its user's memory budget on this node. */
#include "net/core/routing.h"
#include "net/ws/ws.h"

#include <stdlib.h>

#define QUEUED_MESSAGES 4 /* limit of the unsent messages, in multiples of the maximum message size */
#define MESSAGE_BYTES ((size_t)256 << 20)

struct proxy {
    struct kl_net__ws *ws;
    const struct kl_net__proxy_ops *ops;
    struct kl_net__call call;
    struct kl_net__transport transport;
    bool is_open; /* the handshake has completed */
    struct kl_buf head, unsent;
    struct kl_ws_parser parser;
    struct kl_charge charge; /* for `unsent` and the parser's incomplete message */
    char *user;              /* the name in `charge`; owned */
    struct kl_delayed again;
    uint16_t group;
    size_t turn, n_attempts;
};

static struct proxy *proxy_of(const struct kl_net__ws *ws) {
    const uintptr_t key = (uintptr_t)ws;
    return kl_map_get(&ws->transport.loop->proxies, kl_slice(&key, sizeof key));
}

static void fail(struct proxy *p) { p->ops->close(p->ws, 1013, "the user's group is unavailable; try again"); }

/* ---- messages to the other node ---- */

/* Sends what the socket accepts. A write error is ignored, because the next read reports it. */
static void flush(struct proxy *p) {
    ssize_t sent = 0;
    if (p->unsent.len > 0) {
        sent = kl_net__transport_send(&p->transport, &(struct iovec){p->unsent.data, p->unsent.len}, 1);
    }
    if (sent < 0 || (size_t)sent == p->unsent.len) {
        kl_buf_deinit(&p->unsent);
    } else {
        p->unsent.len -= (size_t)sent;
        memmove(p->unsent.data, p->unsent.data + sent, p->unsent.len);
    }
    kl_net__transport_wait(&p->transport, p->unsent.len > 0);
}

static void send_frame(struct proxy *p, enum kl_ws_opcode opcode, struct kl_slice payload) {
    static const uint8_t mask[4]; /* masks protect HTTP proxies, which cannot read this connection */
    kl_ws_put_masked(&p->unsent, opcode, payload, mask);
    if (p->unsent.failed || p->unsent.len > QUEUED_MESSAGES * p->call.loop->net->options.ws_max_message_bytes) {
        fail(p);
    } else if (p->is_open) {
        flush(p);
    }
}

void kl_net__ws_proxy_send(struct kl_net__ws *ws, struct kl_slice text) { send_frame(proxy_of(ws), KL_WS_TEXT, text); }

static void on_writable(struct kl_net__transport *w) { flush(KL_CONTAINER_OF(w, struct proxy, transport)); }

/* ---- messages from the other node ---- */

/* Relays the complete messages to the client. May free the proxy. */
static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct proxy *p = KL_CONTAINER_OF(w, struct proxy, transport);
    struct kl_net__ws *ws = p->ws;
    for (struct kl_slice in = kl_slice(bytes, n); in.len > 0 && !ws->closing && !ws->dead;) {
        p->parser.message.charge = &p->charge;
        enum kl_ws_event event = kl_ws_feed(&p->parser, &in);
        const struct kl_slice payload = kl_ws_payload(&p->parser, event);
        if (event == KL_WS_ON_TEXT || event == KL_WS_ON_BINARY) {
            kl_net__ws_put_relayed(ws, event == KL_WS_ON_TEXT ? KL_WS_TEXT : KL_WS_BINARY, payload);
        } else if (event == KL_WS_ON_PING) {
            send_frame(p, KL_WS_PONG, payload);
        } else if (event == KL_WS_ON_CLOSE && p->parser.control.len >= sizeof(uint16_t)) {
            const struct kl_slice text = kl_slice_from(kl_buf_view(&p->parser.control), sizeof(uint16_t));
            kl_autofree char *reason = kl_xprintf("%.*s", KL_FMT(text));
            p->ops->close(ws, p->parser.close_code, reason);
        } else if (p->charge.refused > 0) {
            p->ops->close(ws, 1013, "the unread messages exceed the user's memory limit; try again");
        } else if (event != KL_WS_NEED_MORE && event != KL_WS_ON_PONG) {
            fail(p);
        }
    }
    kl_ws_release_buffers(&p->parser);
    p->ops->finish_event(ws);
}

static void on_gone(struct kl_net__transport *w) {
    struct proxy *p = KL_CONTAINER_OF(w, struct proxy, transport);
    fail(p);
    p->ops->finish_event(p->ws);
}

void kl_net__ws_proxy_pace(struct kl_net__ws *ws) {
    struct proxy *p = proxy_of(ws);
    if (p->is_open) {
        kl_net__transport_read(&p->transport, ws->out == NULL);
    }
}

/* ---- connecting ---- */

static void on_upgraded(struct kl_net__call *c, struct kl_net__transport *from, struct kl_slice input) {
    static const struct kl_net__transport_ops ops = {
        .input = on_input, .writable = on_writable, .gone = on_gone, .half_close = true};
    struct proxy *p = KL_CONTAINER_OF(c, struct proxy, call);
    p->transport = (struct kl_net__transport){.loop = c->loop, .ops = &ops};
    kl_net__transport_move(&p->transport, from);
    p->is_open = true;
    c->loop->counts.piped++;
    kl_buf_deinit(&p->head);
    flush(p);
    on_input(&p->transport, input.ptr, input.len);
}

/* Sends the handshake to the group's next online node. Returns false if all have been tried. */
static bool connect_next(struct proxy *p) {
    struct kl__group_status status;
    kl__group_status(p->call.loop->net->options.engine, p->group, &status);
    while (p->n_attempts < status.n_nodes) {
        const struct kl__group_node *node = &status.nodes[(p->turn + p->n_attempts++) % status.n_nodes];
        if (node->is_online && kl_url_parse(kl_slice_str(node->api_addr), &p->call.url, NULL) == KL_OK) {
            kl_net__call(&p->call);
            return true;
        }
    }
    return false;
}

static void retry(struct kl_task *t) {
    struct proxy *p = KL_CONTAINER_OF(t, struct proxy, again.task);
    if (!connect_next(p)) {
        on_gone(&p->transport);
    }
}

/* Retries from a timer, because the caller may be iterating over the loop's calls. */
static void on_rejected(struct kl_net__call *c, enum kl_rc rc, const struct kl_err *err) {
    kl_loop_post_later(c->loop->loop, &KL_CONTAINER_OF(c, struct proxy, call)->again, 0);
}

/* Writes the handshake as a forwarded request, so that the other node knows the client's address. */
static void put_handshake(struct proxy *p, struct kl_slice token) {
    const struct kl_net__ws *ws = p->ws;
    kl_autofree char *prefix = kl_xprintf("/g/%u", p->group);
    kl_autofree char *target =
        ws->has_protocol ? kl_xprintf("%s", ((const struct kl_net__protocol_ws *)ws)->target)
                         : kl_xprintf("%s/v1/ws?compress=%s", ws->is_pinned ? prefix : "", ws->gzip ? "true" : "false");
    kl_autofree char *authorization = kl_xprintf("Bearer %.*s", KL_FMT(token));
    struct kl_net__request r = {.loop = p->call.loop,
        .head = {.method = KL_S("GET"), .target = kl_slice_str(target), .host = KL_S("kalamdb")},
        .headers.authorization = kl_slice_str(authorization),
        .local = ws->local};
    kl_ip_format(&ws->ip, r.ip_text);
    kl_net__put_forwarded_head(&r, p->group, true, &p->head);
    if (!kl_net__is_root_token(r.loop->net, token)) {
        kl_buf_printf(&p->head, "\r\nauthorization: %s", authorization);
    }
    kl_buf_puts(&p->head, "\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n"
                          "sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n");
    p->head.failed |= strpbrk(authorization, "\r\n") != NULL;
    p->call.head = kl_buf_view(&p->head);
}

void kl_net__ws_proxy_start(
    struct kl_net__ws *ws, uint16_t group, struct kl_slice token, const struct kl_net__proxy_ops *ops) {
    const uintptr_t key = (uintptr_t)ws;
    struct proxy *p = kl_xmalloc(sizeof *p);
    *p = (struct proxy){.ws = ws,
        .ops = ops,
        .call = {.loop = ws->transport.loop, .done = on_rejected, .upgraded = on_upgraded},
        .again.task.run = retry,
        .user = kl_xprintf("%.*s", KL_FMT(kl_net__login_user(ws->login))),
        .group = group,
        .turn = kl_random_below(UINT16_MAX)};
    kl_ws_parser_init(&p->parser, MESSAGE_BYTES);
    p->parser.from_server = true;
    kl_charge_begin(&p->charge, p->call.loop->net->options.budget, kl_slice_str(p->user));
    p->unsent.charge = &p->charge;
    kl_map_put(&p->call.loop->proxies, kl_slice(&key, sizeof key), p);
    ws->has_proxy = true;
    put_handshake(p, token);
    if (p->head.failed || !connect_next(p)) {
        fail(p);
    }
}

void kl_net__ws_proxy_stop(struct kl_net__ws *ws) {
    const uintptr_t key = (uintptr_t)ws;
    struct proxy *p = proxy_of(ws);
    struct kl_net__loop *l = ws->transport.loop;
    kl_map_del(&l->proxies, kl_slice(&key, sizeof key));
    if (l->proxies.count == 0) {
        kl_map_deinit(&l->proxies);
        kl_map_init(&l->proxies);
    }
    ws->has_proxy = false;

    kl_loop_cancel(l->loop, &p->again);
    kl_net__call_cancel(&p->call);
    if (p->is_open) {
        kl_net__transport_close(&p->transport);
        l->counts.piped--;
    }
    kl_ws_parser_deinit(&p->parser);
    kl_buf_deinit(&p->unsent);
    kl_charge_end(&p->charge);
    free(p->user);
    kl_buf_deinit(&p->head);
    free(p);
}
