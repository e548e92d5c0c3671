/* WebSocket connections: upgrade, input and closing. Output is in ws_send.c, message handling in ws_messages.c, and
 * periodic checks in ws_timer.c.
 *
 *     OPEN --close frame queued--> CLOSING --sent, peer's close received--> ENDED --peer disconnects--> destroyed
 *
 * A connection that stays in CLOSING or ENDED for several seconds is dropped. It is destroyed immediately if the peer
 * disconnects.
 *
 * An idle connection consists of struct kl_net__ws and its login, less than 200 bytes in total. A parser exists only
 * while a message is incomplete, and an output buffer only while data is waiting to be sent.
 *
 * All code runs in an event loop callback that ends with kl_net__ws_finish_event(), which sends the queued output and
 * destroys a dead connection. Other functions only set `closing` or `dead` and return. */
#include "net/ws/ws.h"
#include "live/client.h"
#include "live/moves.h"
#include "net/core/transport_ack.h"

#include <stdio.h>
#include <stdlib.h>

static_assert(sizeof(struct kl_net__ws) <= 128, "keep struct kl_net__ws small: a server has many idle connections");

#define CLOSE_REASON_BYTES 123
#define ANONYMOUS_BYTES ((size_t)16 << 10) /* maximum message size before authentication */

/* ---- closing ---- */

/* A partly received message, whose memory is charged to the user who sends it. */
struct partial_message {
    struct kl_ws_parser parser;
    struct kl_charge charge;
    char user[KL_USER_ID_MAX]; /* copy of the user id, to which the memory accounting (kl_charge) points */
};

static void drop_parser(struct kl_net__ws *ws) {
    if (ws->parser) {
        struct partial_message *b = KL_CONTAINER_OF(ws->parser, struct partial_message, parser);
        kl_ws_parser_deinit(&b->parser);
        kl_charge_end(&b->charge);
        free(b);
        ws->parser = NULL;
    }
}

bool kl_net__ws_holds_memory(const struct kl_net__ws *ws) {
    return ws->parser && KL_CONTAINER_OF(ws->parser, struct partial_message, parser)->charge.taken > 0;
}

bool kl_net__ws_is_evicted(struct kl_net__ws *ws) {
    return ws->parser && kl_charge_is_evicted(&KL_CONTAINER_OF(ws->parser, struct partial_message, parser)->charge);
}

/* Closes the connection and frees it. */
static void destroy(struct kl_net__ws *ws) {
    struct kl_net__loop *l = ws->transport.loop;
    if (ws->has_proxy) {
        kl_net__ws_proxy_stop(ws);
    }
    kl_net__ws_drop_client(ws);
    if (ws->has_protocol) {
        kl_net__ws_protocol(ws)->clean_up(ws);
    }
    kl_net__ws_drop_output(ws);
    kl_net__ws_drop_queue(ws);
    drop_parser(ws);
    kl_net__list_del(&ws->link);
    l->n_websockets--;
    atomic_fetch_sub_explicit(&l->net->n_moving, ws->moves, memory_order_relaxed);
    atomic_fetch_sub_explicit(&l->net->n_websockets, 1, memory_order_relaxed);
    kl_net__transport_close(&ws->transport);
    kl_net__ws_replace_login(ws, NULL);
    free(ws);
}

void kl_net__ws_finish_event(struct kl_net__ws *ws) {
    if (ws->has_protocol) {
        kl_net__ws_protocol(ws)->clean_up(ws);
    }
    kl_net__ws_flush(ws);
    kl_net__ws_feed_consumers(ws);
    kl_net__ws_feed_reads(ws);
    if (ws->has_proxy && ws->closing) {
        kl_net__ws_proxy_stop(ws);
    } else if (ws->has_proxy) {
        kl_net__ws_proxy_pace(ws);
    }
    bool is_finished = ws->closing && ws->peer_closed && !ws->out && !ws->transport.waiting;
    if (is_finished && !ws->ended && !ws->dead) {
        /* Only shut down the output, because closing the socket could reset the connection and lose the last frame. */
        ws->ended = true;
        ws->dead = !kl_net__transport_end(&ws->transport);
    }
    if (ws->dead) {
        destroy(ws);
    }
}

void kl_net__ws_close(struct kl_net__ws *ws, uint16_t code, const char *reason) {
    if (!ws->closing) {
        ws->closing = true;
        ws->since_s = kl_net__now_s(ws->transport.loop);
        kl_net__ws_drop_client(ws);
        kl_net__ws_put_close(ws, code, reason);
        kl_net__transport_read(&ws->transport, true); /* planning may have paused the input */
        kl_net__ws_schedule(ws);
    }
}

bool kl_net__ws_admit(struct kl_net__ws *ws, const struct kl_session *caller) {
    struct kl_err err = {0};
    if (kl_net__holder_set(&ws->transport, kl_net__caller_id(ws->transport.loop->net, caller, &ws->ip), &err) !=
        KL_OK) {
        kl_net__ws_close(ws, 1013, err.msg);
        return false;
    }
    return true;
}

bool kl_net__ws_check_rejections(struct kl_net__ws *ws) {
    struct kl_limiter *limiter = ws->transport.loop->net->invalid_tokens;
    if (!ws->local && kl_clock_mono_ns() < kl_limiter_ready_ns(limiter, kl_ip_limit_key(&ws->ip))) {
        kl_net__ws_close(ws, 1013, "too many invalid tokens from this address");
        return false;
    }
    return true;
}

void kl_net__ws_count_rejection(struct kl_net__ws *ws, enum kl_rc rc) {
    if (rc == KL_E_INVALID_CREDENTIALS) {
        kl_net__ws_check_rejections(ws);
        kl_limiter_charge(ws->transport.loop->net->invalid_tokens, kl_ip_limit_key(&ws->ip), 1, kl_clock_mono_ns());
    }
}

/* ---- reading ---- */

/* Returns the maximum message size, which is lower before authentication. */
static size_t message_limit(const struct kl_net__ws *ws) {
    size_t max_bytes = ws->transport.loop->net->options.ws_max_message_bytes;
    return ws->login ? max_bytes : KL_MIN(max_bytes, ANONYMOUS_BYTES);
}

/* Writes the error for an oversized message to `text`, logs it if the client has logged in, and returns it. */
static const char *explain_too_large(const struct kl_net__ws *ws, char text[static CLOSE_REASON_BYTES]) {
    snprintf(text, CLOSE_REASON_BYTES, "message exceeds the maximum size of %zu bytes%s", message_limit(ws),
        ws->login != NULL ? " (security.max_ws_message_size)" : " before a login");
    if (ws->login != NULL && ws->login->grant.role != KL_ROLE_ANONYMOUS) {
        kl_log_warn(
            "net", "rejected a WebSocket message from user \"%.*s\": %s", KL_FMT(kl_net__login_user(ws->login)), text);
    }
    return text;
}

static void on_binary(struct kl_net__ws *ws, struct kl_slice bytes) {
    kl_auto_buf text = {0};
    if (!ws->has_protocol) {
        kl_net__ws_error(ws, KL_S("protocol"), "UNSUPPORTED_DATA", "binary messages are not supported; send JSON text");
    } else if (kl_net__ws_protocol(ws)->binary_to_text(bytes, &text)) {
        kl_net__ws_handle_message(ws, kl_buf_view(&text), message_limit(ws));
    } else {
        kl_net__ws_close(ws, 1007, "invalid binary message");
    }
}

/* Handles one event of the frame parser: a message, a control frame or a protocol error. */
static void on_event(struct kl_net__ws *ws, const struct kl_ws_parser *parser, enum kl_ws_event event) {
    struct kl_slice payload = kl_ws_payload(parser, event);
    char text[CLOSE_REASON_BYTES];
    switch (event) {
    case KL_WS_ON_TEXT:
        kl_net__ws_handle_message(ws, payload, message_limit(ws));
        break;
    case KL_WS_ON_BINARY:
        on_binary(ws, payload);
        break;
    case KL_WS_ON_TOO_LARGE:
        kl_net__ws_error(ws, KL_S("protocol"), "MESSAGE_TOO_LARGE", explain_too_large(ws, text));
        break;
    case KL_WS_ON_PING:
        kl_net__ws_put(ws, KL_WS_PONG, payload);
        break;
    case KL_WS_ON_CLOSE:
        ws->peer_closed = true;
        kl_net__ws_close(ws, parser->close_code == 1005 ? 1000 : parser->close_code, "");
        break;
    case KL_WS_ON_BAD:
        /* Do not wait for the peer's close frame, because frame boundaries are lost after a framing error. */
        ws->peer_closed = true;
        kl_net__ws_close(
            ws, parser->close_code, parser->close_code == 1009 ? explain_too_large(ws, text) : parser->reason);
        break;
    case KL_WS_ON_PONG:
    case KL_WS_NEED_MORE:
        break;
    }
}

static void charge_message(struct kl_net__ws *ws) {
    struct partial_message *b = KL_CONTAINER_OF(ws->parser, struct partial_message, parser);
    if (!b->charge.budget) {
        struct kl_slice user = kl_net__login_user(ws->login);
        memcpy(b->user, user.ptr, user.len);
        kl_charge_begin(&b->charge, ws->transport.loop->net->options.budget, kl_slice(b->user, user.len));
    }
    b->parser.message.charge = &b->charge;
}

/* Keeps the parser in ws->parser if a message is incomplete, and frees it otherwise. */
static void keep_parser(struct kl_net__ws *ws, struct kl_ws_parser *used) {
    bool idle = kl_ws_release_buffers(used) || ws->peer_closed;
    if (used == ws->parser) {
        if (idle) {
            drop_parser(ws);
        }
    } else if (idle) {
        kl_ws_parser_deinit(used);
    } else {
        struct partial_message *b = kl_xcalloc(1, sizeof *b);
        b->parser = *used;
        ws->parser = &b->parser;
    }
    if (ws->parser && ws->login) {
        charge_message(ws);
    }
}

/* Parses received bytes and handles the resulting events. Uses a parser on the stack unless an earlier message is
 * incomplete. */
static void consume(struct kl_net__ws *ws, struct kl_slice in) {
    struct kl_ws_parser new_parser, *parser = ws->parser;
    bool held_memory = kl_net__ws_holds_memory(ws);
    ws->received_s = kl_net__now_s(ws->transport.loop);
    if (!parser) {
        parser = &new_parser;
        kl_ws_parser_init(parser, message_limit(ws));
    }
    while (in.len && !ws->peer_closed && !ws->dead) {
        enum kl_ws_event event = kl_ws_feed(parser, &in);
        if (!ws->closing || event == KL_WS_ON_CLOSE || event == KL_WS_ON_BAD) {
            on_event(ws, parser, event);
        }
        if (parser->limit < message_limit(ws)) {
            parser->limit = message_limit(ws);
            kl_ws_release_buffers(parser);
        }
    }
    keep_parser(ws, parser);
    if (!held_memory && kl_net__ws_holds_memory(ws)) {
        kl_net__ws_schedule(ws);
    }
}

static struct kl_net__ws *ws_of(struct kl_net__transport *w) {
    return KL_CONTAINER_OF(w, struct kl_net__ws, transport);
}

/* Checks the login before an event can send the rows of a subscription. If a change of the user has ended the
 * subscriptions, their errors are sent before the timer checks it. The channels of Realtime have their own logins. */
static void check_before_sending(struct kl_net__ws *ws) {
    if (ws->client && !ws->has_protocol && !ws->closing && kl_live_client_has_subscriptions(ws->client)) {
        kl_net__ws_recheck(ws);
    }
}

static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct kl_net__ws *ws = ws_of(w);
    check_before_sending(ws);
    ws->was_pinged = false;
    consume(ws, kl_slice(bytes, n));
    /* Most input is a ping, whose response carries the acknowledgment. Other input may get no prompt response. */
    if (!ws->was_pinged) {
        kl_net__transport_ack(w);
    }
    kl_net__ws_finish_event(ws);
}

static void on_writable(struct kl_net__transport *w) {
    check_before_sending(ws_of(w));
    kl_net__ws_resume_send(ws_of(w));
    kl_net__ws_finish_event(ws_of(w));
}

static void on_gone(struct kl_net__transport *w) { destroy(ws_of(w)); }

static const struct kl_net__transport_ops transport_ops = {
    .input = on_input, .writable = on_writable, .gone = on_gone, .request_response = true};

/* Sends the queued output, unless the login has ended or the connection must close. */
static void on_frames_ready(void *ctx) {
    struct kl_net__ws *ws = ctx;
    check_before_sending(ws);
    if (ws->client && kl_live_client_has_moved(ws->client)) {
        kl_net__ws_close(ws, 1001, "the user's shard is moving to another group");
    } else if (ws->client && kl_live_client_is_evicted(ws->client)) {
        kl_net__ws_close(ws, 1013, KL_BUDGET_EVICTED);
        kl_net__ws_flush(ws);
        ws->dead = true;
    } else if (ws->client && kl_live_client_overrun(ws->client)) {
        kl_net__ws_close(ws, 1008, "the client is not reading the data that it requested");
    }
    kl_net__ws_finish_event(ws);
}

static void on_user_changed(void *ctx) {
    struct kl_net__ws *ws = ctx;
    if (!ws->closing && kl_net__ws_renew_claims(ws)) {
        kl_net__ws_finish_event(ws);
    }
}

const struct kl_live_client_ops kl_net__ws_ops = {.ready = on_frames_ready, .renew_claims = on_user_changed};

/* ---- moving clients and server shutdown ---- */

static void send_move_request(struct kl_net__ws *ws) {
    struct kl_net__loop *l = ws->transport.loop;
    if (ws->moves && !ws->closing && l->move_skip-- == 0) {
        struct kl_buf b = {0};
        l->move_skip = l->move.stride - 1;
        kl_count(&l->counts.moved, 1);
        kl_msg_put_moving(&b, &(struct kl_msg_moving){.within_ms = l->move.within_ms});
        kl_net__ws_put(ws, KL_WS_TEXT, kl_buf_view(&b));
        kl_buf_deinit(&b);
        kl_net__ws_finish_event(ws);
    }
}

void kl_net__ws_move(struct kl_net__loop *l, struct kl_net__move move) {
    if (move.stride > 0) {
        l->move = move;
        l->move_skip = (int64_t)kl_random_below((uint64_t)move.stride);
        kl_net__ws_each(l, send_move_request);
    }
}

static void close_stale(struct kl_net__ws *ws) {
    kl_net__ws_close(ws, 1013, KL_NET__STALE);
    kl_net__ws_finish_event(ws);
}

void kl_net__ws_close_if_stale(struct kl_net__loop *l) {
    if (kl_net__must_end_subscriptions(l)) {
        kl_net__ws_each(l, close_stale);
    }
}

static void close_for_shutdown(struct kl_net__ws *ws) {
    kl_net__ws_close(ws, 1001, "Server shutting down");
    kl_net__ws_finish_event(ws);
}

void kl_net__ws_stop_all(struct kl_net__loop *l) { kl_net__ws_each(l, close_for_shutdown); }

static void hang_up(struct kl_net__ws *ws) {
    ws->dead = ws->dead || !ws->transport.waiting;
    kl_net__ws_finish_event(ws);
}

void kl_net__ws_hang_up(struct kl_net__loop *l) { kl_net__ws_each(l, hang_up); }

void kl_net__ws_free_all(struct kl_net__loop *l) { kl_net__ws_each(l, destroy); }

/* ---- upgrade ---- */

/* Copies the token from the Authorization header or the `token` parameter into *ret. Returns true if the request has
 * either. A header with a scheme other than Bearer yields an empty token, which fails authentication. */
static bool find_token(const struct kl_net__request *r, struct kl_buf *ret) {
    struct kl_slice header = r->headers.authorization;
    struct kl_slice raw = kl_query_get(r->query, "token");
    if (header.len) {
        kl_buf_slice(ret, kl_auth_scheme(header, "Bearer"));
    } else if (raw.ptr && !kl_percent_decode(raw, ret)) {
        kl_buf_clear(ret);
    }
    return header.len || raw.ptr;
}

/* Copies the client details and options of the handshake request to a WebSocket, and schedules its first check. */
static void init_ws(struct kl_net__ws *ws, const struct kl_net__request *r) {
    struct kl_net__loop *l = r->loop;
    struct kl_slice compress = kl_query_get(r->query, "compress"), compression = kl_query_get(r->query, "compression");
    ws->transport.loop = l;
    ws->transport.ops = &transport_ops;
    ws->ip = r->ip;
    ws->local = r->local;
    ws->forwarded = r->forwarded;
    ws->is_pinned = r->prefix_group >= 0;
    ws->group = (uint8_t)KL_MAX(r->prefix_group, 0);
    ws->gzip = kl_slice_eq_str(compress, "true") || kl_slice_eq_str(compression, "gzip");
    ws->no_gzip = kl_slice_eq_str(compress, "false") || kl_slice_eq_str(compression, "none");
    ws->proxied = r->headers.forwarded_for.len || r->headers.real_ip.len || r->headers.forwarded.len;
    ws->since_s = ws->received_s = ws->pinged_s = kl_net__now_s(l);

    l->n_websockets++;
    kl_net__count_up(&l->net->n_websockets, &l->net->websockets_peak);
    kl_net__list_init(&ws->link);
    kl_net__ws_start_timer(l);
    kl_net__ws_schedule(ws);
}

void kl_net__ws_start(struct kl_net__ws *ws, struct kl_net__request *r) {
    struct kl_buf token = {0}, early_frames = {0};
    bool has_token = !ws->has_protocol && find_token(r, &token);
    init_ws(ws, r);
    kl_net__conn_hand_over(r->conn, &ws->transport, &early_frames);
    ws->dead = early_frames.failed;
    if (ws->has_protocol && ((struct kl_net__protocol_ws *)ws)->is_admitted) {
        KL_MUST(kl_net__holder_set(&ws->transport, KL_NET__TRUSTED, NULL) == KL_OK);
    } else {
        kl_net__holder_reset(&ws->transport, &ws->ip);
    }

    if (ws->transport.loop->phase != KL_NET_SERVING) {
        kl_net__ws_close(ws, 1001, "Server shutting down");
    } else if (has_token) {
        kl_net__ws_authenticate(ws, token.len > 0 ? kl_buf_view(&token) : KL_S(""));
    }
    consume(ws, kl_buf_view(&early_frames));
    kl_buf_deinit(&early_frames);
    kl_buf_deinit(&token);
    kl_net__ws_finish_event(ws);
}

/* Returns the value of a header, or an absent slice if the header is repeated. */
static struct kl_slice unique_header(const struct kl_net__request *r, const char *name) {
    unsigned count = 0;
    for (size_t i = 0; i < r->head.n_headers; i++) {
        count += kl_slice_eq_str(r->head.headers[i].name, name);
    }
    return count == 1 ? kl_net__header(r, name) : KL_SLICE_NONE;
}

/* Validates the handshake and computes the `accept` key. Returns NULL if it is valid, and otherwise an error message,
 * with the HTTP status in *status. */
static const char *handshake_problem(const struct kl_net__request *r, char accept[29], int *status) {
    *status = 400;
    if (!r->head.is_http_1_1 || !kl_slice_eq(r->head.method, KL_S("GET"))) {
        return "a WebSocket handshake requires GET and HTTP/1.1";
    }
    if (!r->head.upgrade || !kl_header_has_token(kl_net__header(r, "upgrade"), "websocket")) {
        *status = 426;
        return "this path requires a WebSocket upgrade; send Upgrade: websocket and Connection: Upgrade";
    }
    if (!kl_slice_eq_str(unique_header(r, "sec-websocket-version"), "13")) {
        *status = 426;
        return "WebSocket version 13 is required";
    }
    return kl_ws_accept_key(unique_header(r, "sec-websocket-key"), accept)
               ? NULL
               : "Sec-WebSocket-Key is missing or malformed";
}

/* Returns true for a page that this server has served, such as the console. */
static bool is_same_origin(const struct kl_net__request *r) {
    struct kl_slice origin = r->headers.origin, host = unique_header(r, "host");
    size_t scheme = kl_slice_starts_with(origin, KL_S("https://")) ? strlen("https://") : strlen("http://");
    return host.len > 0 && origin.len > scheme && kl_slice_ieq(kl_slice_from(origin, scheme), host);
}

static bool origin_ok(const struct kl_net__request *r) {
    const struct kl_net *n = r->loop->net;
    if (r->headers.origin.len == 0) {
        /* A migration needs the Authorization header, which a page cannot send with a handshake. */
        return !n->options.strict_ws_origin || kl_slice_eq_str(r->path, "/v1/ws/migration");
    }
    return is_same_origin(r) || kl_net__origin_allowed(n, r->headers.origin);
}

void kl_net__ws_accept(struct kl_net__request *r, void (*upgraded)(struct kl_net__request *r)) {
    char accept[29];
    int status;
    if (r->loop->phase != KL_NET_SERVING) {
        kl_net__respond_error(r, 503, "shutting_down", "Server shutting down");
        return;
    }
    if (kl_net__is_stale(r->loop->net)) {
        kl_net__respond_error(r, 503, "cluster_unavailable", KL_NET__STALE);
        return;
    }
    if (!r->forwarded && !origin_ok(r)) {
        kl_net__respond_error(r, 403, "forbidden", "Origin not allowed");
        return;
    }
    const char *problem = handshake_problem(r, accept, &status);
    if (problem) {
        kl_net__add_header(r, "upgrade", KL_S("websocket"));
        kl_net__add_header(r, "sec-websocket-version", KL_S("13"));
        kl_net__respond_error(r, status, "bad_handshake", problem);
        return;
    }
    kl_net__add_header(r, "upgrade", KL_S("websocket"));
    kl_net__add_header(r, "sec-websocket-accept", kl_slice(accept, 28));
    r->response.on_sent = upgraded;
    kl_net__start_response(r, 101, NULL, 0);
    kl_net__send(r, KL_SLICE_NONE, false);
}

static void on_upgraded(struct kl_net__request *r) { kl_net__ws_start(kl_xcalloc(1, sizeof(struct kl_net__ws)), r); }

void kl_net__ws_upgrade(struct kl_net__request *r) { kl_net__ws_accept(r, on_upgraded); }
