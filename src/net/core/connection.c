/* HTTP/1 connections: reading requests, writing responses, keep-alive and timeouts.
 *
 *     IDLE --first byte--> HEAD --> SHORT_BODY --> HANDLING --response sent--> IDLE, LINGERING or closed
 *                            \------long body------^
 *
 * A connection handles one request at a time. A short body is read before the request is routed. A long body is read
 * only when the endpoint calls kl_net__body_next, so that only authenticated clients can make the server buffer one.
 * Input that is not needed yet, such as a pipelined request, waits in `unread`, and reading pauses meanwhile.
 *
 * Functions that an endpoint calls never free the connection or the request, and never call back. They schedule
 * advance(), which runs in the next iteration of the event loop. That also limits a pipelining client to one request
 * per iteration. A routed request keeps its connection until its response has been sent or a write has failed.
 *
 * If the last response is sent while input is still arriving, the connection ends with a lingering close: input is
 * discarded until the client stops sending or a timeout expires. An immediate close would reset the connection, and the
 * client could lose the response (RFC 9112 section 9.6).
 *
 * A tunnel is a connection without a socket of its own. It starts with its only request, and ends with the response. */
#include "net/core/internal.h"

#include <stdlib.h>
#include <sys/socket.h>

#define LINGER_MS 10000
#define LINGER_BYTES ((uint64_t)4 << 30)
#define PIECE_BYTES ((size_t)256 << 10) /* a piece of a long body is complete once it has this size */
#define PACE_BYTES ((size_t)64 << 10)   /* minimum number of body bytes that must arrive per keepalive timeout */

static struct kl_net__conn *conn_of(struct kl_net__transport *w) {
    return KL_CONTAINER_OF(w, struct kl_net__conn, transport);
}

/* ---- timeouts and scheduling ---- */

static void advance(struct kl_net__conn *c);
static void time_out(struct kl_net__conn *c);

static void on_timer(uv_timer_t *timer) {
    struct kl_net__timeouts *queue = KL_CONTAINER_OF(timer, struct kl_net__timeouts, timer);
    while (queue->conns.next != &queue->conns) {
        struct kl_net__conn *c = KL_CONTAINER_OF(queue->conns.next, struct kl_net__conn, timeout);
        if (c->deadline_ms > uv_now(timer->loop)) {
            uv_timer_start(timer, on_timer, c->deadline_ms - uv_now(timer->loop), 0);
            return;
        }
        kl_net__list_del(&c->timeout);
        time_out(c);
    }
}

/* Restarts the connection's timeout. One that exceeds max_connections always waits in the queue for eviction. */
static void start_timeout(struct kl_net__conn *c, struct kl_net__timeouts *queue) {
    queue = c->is_over_limit ? &c->loop->over_limit : queue;
    c->deadline_ms = uv_now(c->loop->uv) + queue->timeout_ms;
    kl_net__list_del(&c->timeout);
    kl_net__list_add(&queue->conns, &c->timeout);
    if (!uv_is_active((uv_handle_t *)&queue->timer)) {
        uv_timer_start(&queue->timer, on_timer, queue->timeout_ms, 0);
    }
}

/* Advances the scheduled connections. One that is scheduled again waits for the next iteration of the event loop. */
static void on_idle(uv_idle_t *idle) {
    struct kl_net__loop *l = KL_CONTAINER_OF(idle, struct kl_net__loop, scheduler);
    struct kl_net__link *end = &l->scheduled_end;
    uv_idle_stop(idle);
    kl_net__list_add(&l->scheduled, end);
    while (l->scheduled.next != end) {
        struct kl_net__conn *c = KL_CONTAINER_OF(l->scheduled.next, struct kl_net__conn, scheduled);
        kl_net__list_del(&c->scheduled);
        advance(c);
    }
    kl_net__list_del(end);
}

static void schedule(struct kl_net__conn *c) {
    kl_net__list_del(&c->scheduled);
    kl_net__list_add(&c->loop->scheduled, &c->scheduled);
    uv_idle_start(&c->loop->scheduler, on_idle);
}

/* ---- closing ---- */

static void detach_request(struct kl_net__conn *c) {
    struct kl_net__request *r = c->request;
    c->request = NULL;
    if (r != NULL) {
        kl_net__request_detach(r);
    }
}

/* Frees a connection whose transport has been closed or moved. */
static void conn_free(struct kl_net__conn *c) {
    detach_request(c);
    kl_net__uncount_address(c->same_address);
    kl_net__list_del(&c->link);
    kl_net__list_del(&c->timeout);
    kl_net__list_del(&c->scheduled);
    kl_buf_deinit(&c->unread);
    free(c);
}

static void destroy(struct kl_net__conn *c) {
    if (c->request != NULL && c->request->response.on_undelivered != NULL) {
        c->request->response.on_undelivered(c->request);
    }
    struct kl_net__tunnel *tunnel = c->tunnel;
    if (tunnel == NULL) {
        kl_net__transport_close(&c->transport);
    }
    conn_free(c);
    if (tunnel != NULL) {
        tunnel->closed(tunnel);
    }
}

void kl_net__conn_hand_over(struct kl_net__conn *c, struct kl_net__transport *to, struct kl_buf *unread) {
    kl_buf_slice(unread, kl_slice_from(kl_buf_view(&c->unread), c->unread_at));
    kl_net__transport_move(to, &c->transport);
    conn_free(c);
}

/* Ends the request whose response has been sent. Returns false if the connection accepts no further request; it may
 * then have been freed. */
static bool end_response(struct kl_net__conn *c) {
    if (c->tunnel != NULL) {
        if (!c->input_ended) { /* otherwise the tunnel was canceled, and the response is undelivered */
            detach_request(c);
        }
        destroy(c);
        return false;
    }
    bool keep_alive = c->request->head.keep_alive;
    bool has_input = c->request->body.has_more || c->unread.len > 0;
    if (has_input && c->request->session.role != KL_ROLE_ANONYMOUS) {
        c->linger_bytes = c->request->head.chunked ? LINGER_BYTES : KL_MIN(c->request->body.left, LINGER_BYTES);
    }
    detach_request(c);
    c->output = KL_CONN_NO_OUTPUT;

    if (keep_alive) {
        c->state = KL_CONN_IDLE;
        start_timeout(c, &c->loop->reading);
    } else if (has_input && !c->input_ended && kl_net__transport_end(&c->transport)) {
        c->state = KL_CONN_LINGERING;
        kl_buf_deinit(&c->unread);
        kl_net__list_del(&c->scheduled);
        kl_net__transport_read(&c->transport, true);
        start_timeout(c, &c->loop->lingering);
    } else {
        destroy(c);
    }
    return keep_alive;
}

/* ---- output ---- */

static void flush(struct kl_net__conn *c) {
    ssize_t left;
    if (c->tunnel != NULL) {
        KL_ASSERT(!c->request->response.sends_chunks);
        left = c->tunnel->write(c->tunnel, &c->unsent[0], &c->unsent[1], c->is_last_output) ? 0 : 1;
    } else {
        left = kl_net__transport_drain(&c->transport, c->unsent, KL_LEN(c->unsent));
        kl_net__transport_wait(&c->transport, left > 0);
    }
    kl_net__watch_send(c->request, left > 0);
    if (left <= 0) {
        c->output = left == 0 ? KL_CONN_SENT : KL_CONN_SEND_FAILED;
        schedule(c);
    }
}

static void on_writable(struct kl_net__transport *w) {
    if (conn_of(w)->output == KL_CONN_SENDING) {
        flush(conn_of(w));
    }
}

void kl_net__conn_send(struct kl_net__conn *c, const struct kl_slice parts[KL_NET__OUTPUT_PARTS], bool is_last) {
    KL_ASSERT(c->state == KL_CONN_HANDLING && c->output == KL_CONN_NO_OUTPUT);
    for (size_t i = 0; i < KL_NET__OUTPUT_PARTS; i++) {
        c->unsent[i] = (struct iovec){(char *)parts[i].ptr, parts[i].len};
    }
    c->output = KL_CONN_SENDING;
    c->is_last_output = is_last;
    flush(c);
}

void kl_net__conn_abort(struct kl_net__conn *c) {
    c->output = KL_CONN_SEND_FAILED;
    schedule(c);
}

/* Sends status 100. The socket can be full only if the client has not read its earlier responses although it claims to
 * wait for this one. Such a client is disconnected. */
static void send_continue(struct kl_net__conn *c) {
    static char response[] = "HTTP/1.1 100 Continue\r\n\r\n";
    if (kl_net__transport_drain(&c->transport, &(struct iovec){response, sizeof response - 1}, 1) != 0) {
        (void)shutdown(c->transport.fd, SHUT_RDWR);
    }
}

/* ---- bodies ---- */

/* Moves the bytes of the request's body from *in to `out`. */
static enum kl_rc read_body(struct kl_net__request *r, struct kl_slice *in, struct kl_buf *out) {
    if (r->head.expects_continue && in->len == 0) {
        send_continue(r->conn);
    }
    r->head.expects_continue = false;

    size_t before = out->len;
    bool is_complete;
    KL_TRY(kl_http_parse_body(r->parser, in, out, &is_complete));
    r->body.has_more = !is_complete;
    if (!r->head.chunked) {
        r->body.left -= out->len - before;
    }
    return KL_OK;
}

static size_t piece_len(const struct kl_net__request *r) { return r->body.out->len - r->body.piece_start; }

static void end_piece(struct kl_net__request *r, enum kl_rc rc) {
    kl_net__body_stop(r);
    r->body.next(r, rc);
}

/* Continues the pending kl_net__body_next, and calls its callback if the piece is complete or cannot be read. */
static void read_piece(struct kl_net__request *r, struct kl_slice *in) {
    enum kl_rc rc = r->body.canceled ? KL_E_CANCELLED : read_body(r, in, r->body.out);
    /* A forwarded body is passed on as it arrives, because the other node applies the same timeout. */
    size_t enough = r->forward != NULL ? 1 : PIECE_BYTES;
    if (rc != KL_OK || !r->body.has_more || piece_len(r) >= enough) {
        end_piece(r, rc);
    } else if (r->conn->input_ended) {
        end_piece(r, KL_E_CANCELLED);
    }
}

void kl_net__body_next(
    struct kl_net__request *r, struct kl_buf *out, void (*next)(struct kl_net__request *r, enum kl_rc rc)) {
    KL_ASSERT(r->body.has_more && r->body.out == NULL);
    r->body.is_consumed = true;
    r->body.out = out;
    r->body.next = next;
    r->body.piece_start = out->len;
    start_timeout(r->conn, &r->loop->reading);
    schedule(r->conn);
}

void kl_net__body_stop(struct kl_net__request *r) {
    if (r->body.out != NULL) {
        r->body.out = NULL;
        kl_net__list_del(&r->conn->timeout);
    }
}

void kl_net__body_cancel(struct kl_net__request *r) {
    if (r->body.out != NULL) {
        r->body.canceled = true;
        schedule(r->conn);
    }
}

kl_failure kl_net__body_error(enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_E_TIMEOUT) {
        return kl_fail(err, rc, "timed out reading the request body");
    }
    if (rc == KL_E_INVALID_INPUT) {
        return kl_fail(err, rc, "invalid chunked encoding in the request body");
    }
    return kl_fail(err, rc, "the request body is incomplete");
}

/* ---- requests ---- */

/* Stops reading the request, and returns it. The caller must route it or respond to it. */
static struct kl_net__request *start_handling(struct kl_net__conn *c) {
    c->state = KL_CONN_HANDLING;
    kl_net__list_del(&c->timeout);
    kl_net__request_begin(c->request);
    return c->request;
}

/* Parses more of the request line and headers. Once they are complete, decides when the body is read. */
static void read_head(struct kl_net__conn *c, struct kl_slice *in) {
    struct kl_net__request *r = c->request;
    struct kl_err err;
    bool is_complete;
    enum kl_rc rc = kl_http_parse_head(r->parser, in, &r->head, &is_complete, &err);
    if (rc != KL_OK) {
        r->body.has_more = true; /* the end of the request is unknown */
        c->loop->handlers->reject(start_handling(c), rc == KL_E_TOO_LARGE ? 431 : 400, "BAD_REQUEST", err.msg);
        return;
    }
    if (!is_complete) {
        return;
    }

    const uint64_t length = r->head.content_length;
    r->body.left = length;
    r->body.has_more = r->head.chunked || length > 0;
    kl_net__request_read_head(r);

    /* A connection beyond the limit gets one request, which must be the upgrade of another node. */
    if (c->is_over_limit) {
        r->head.keep_alive = false;
        if (r->body.has_more || !kl_slice_eq(r->head.target, KL_S(KL_NET__MUX_PATH))) {
            c->loop->handlers->reject(
                start_handling(c), 503, "TOO_MANY_CONNECTIONS", "the server has reached performance.max_connections");
            return;
        }
    }

    bool may_be_long = r->head.chunked || length > KL_NET__SHORT_BODY;
    if (!r->body.has_more || (may_be_long && c->loop->handlers->accept_long_body(r))) {
        c->loop->handlers->route(start_handling(c));
    } else if (length > r->short_body.limit) {
        c->loop->handlers->reject_body_size(start_handling(c), r->short_body.limit);
    } else {
        c->state = KL_CONN_SHORT_BODY;
    }
}

/* Reads the available bytes of a body that is buffered before routing, and routes the request once it is complete. */
static void read_short_body(struct kl_net__conn *c, struct kl_slice *in) {
    struct kl_net__request *r = c->request;
    enum kl_rc rc = read_body(r, in, &r->short_body);
    if (rc == KL_E_NOMEM) {
        c->loop->handlers->reject_body_size(start_handling(c), r->short_body.limit);
    } else if (rc != KL_OK) {
        struct kl_err err;
        kl_net__body_error(rc, &err);
        c->loop->handlers->reject(start_handling(c), 400, "BAD_REQUEST", err.msg);
    } else if (!r->body.has_more) {
        c->loop->handlers->route(start_handling(c));
    } else if (c->loopback && !c->has_caller && !c->in_process && c->tunnel == NULL) {
        /* A local proxy forwards the unfinished requests of any client, which must not displace other users. */
        kl_net__holder_reset(&c->transport, &r->ip);
    }
}

/* Consumes as much of *in as the current request needs. */
static void consume(struct kl_net__conn *c, struct kl_slice *in) {
    if (c->state == KL_CONN_IDLE && in->len > 0) {
        c->request = kl_net__request_new(c);
        c->state = KL_CONN_HEAD;
        start_timeout(c, &c->loop->reading); /* the idle time does not count against the request */
    }
    if (c->state == KL_CONN_HEAD) {
        read_head(c, in);
    }
    if (c->state == KL_CONN_SHORT_BODY) {
        read_short_body(c, in);
    }
    if (c->state == KL_CONN_HANDLING && c->request->body.out != NULL) {
        read_piece(c->request, in);
    }
}

/* ---- events ---- */

/* Continues after a write has ended, or when the input that was left unread may be needed. May free the connection. */
static void advance(struct kl_net__conn *c) {
    if (c->output == KL_CONN_SEND_FAILED) {
        destroy(c);
        return;
    }
    if (c->output == KL_CONN_SENT && !c->is_last_output) {
        c->output = KL_CONN_NO_OUTPUT;
        c->request->response.on_sent(c->request);
        return;
    }
    if (c->output == KL_CONN_SENT && !end_response(c)) {
        return;
    }

    struct kl_slice in = kl_slice_from(kl_buf_view(&c->unread), c->unread_at);
    consume(c, &in);
    if (in.len == 0) {
        kl_buf_deinit(&c->unread);
    }
    c->unread_at = c->unread.len - in.len;

    if (c->input_ended && c->state != KL_CONN_HANDLING) {
        destroy(c);
    } else {
        kl_net__transport_read(&c->transport, in.len == 0 && !c->input_ended);
    }
}

/* Consumes received bytes, and keeps those that are not needed yet. */
static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct kl_net__conn *c = conn_of(w);
    struct kl_slice in = kl_slice(bytes, n);
    KL_ASSERT(c->unread.len == 0);
    if (c->state == KL_CONN_LINGERING) {
        /* Many clients read the error only after they have sent the whole body, which can outlast LINGER_MS. */
        const uint64_t before = c->linger_bytes;
        c->linger_bytes -= KL_MIN(before, (uint64_t)n);
        if (c->linger_bytes / PACE_BYTES != before / PACE_BYTES) {
            start_timeout(c, &c->loop->lingering);
        }
        return;
    }
    if (c->state == KL_CONN_NEW) {
        /* A PostgreSQL startup message begins with its length, whose first byte is 0. */
        if (bytes[0] == '\0' && c->is_over_limit) {
            destroy(c);
            return;
        }
        if (bytes[0] == '\0' && c->loop->net->options.postgres.enabled) {
            c->loop->handlers->postgres(c, in);
            return;
        }
        c->state = KL_CONN_IDLE;
    }

    consume(c, &in);
    if (in.len > 0) {
        kl_buf_slice(&c->unread, in);
        c->input_ended = c->unread.failed;
        kl_net__transport_read(w, false);
    }
}

/* A client may shut down its sending direction and still wait for the response, so a routed request continues. */
static void on_gone(struct kl_net__transport *w) {
    struct kl_net__conn *c = conn_of(w);
    if (c->state != KL_CONN_HANDLING) {
        destroy(c);
        return;
    }
    c->input_ended = true;
    kl_net__transport_read(w, false);
    schedule(c);
}

/* Returns true if the beginning of a request has arrived, but the event loop has been too busy to read it. */
static bool has_unread_request(const struct kl_net__conn *c) {
    char byte;
    return c->state == KL_CONN_IDLE && recv(c->transport.fd, &byte, 1, MSG_PEEK | MSG_DONTWAIT) > 0;
}

static void time_out(struct kl_net__conn *c) {
    if (c->state == KL_CONN_HANDLING) {
        end_piece(c->request, piece_len(c->request) >= PACE_BYTES ? KL_OK : KL_E_TIMEOUT);
    } else if (has_unread_request(c)) {
        start_timeout(c, &c->loop->reading);
    } else {
        destroy(c);
    }
}

static struct kl_net__conn *conn_new(struct kl_net__loop *l, const struct kl_ip *ip) {
    struct kl_net__conn *c = kl_xmalloc(sizeof *c);
    *c = (struct kl_net__conn){.transport.loop = l, .loop = l, .ip = *ip, .loopback = kl_ip_is_loopback(ip)};
    kl_ip_format(ip, c->ip_text);
    kl_net__list_init(&c->timeout);
    kl_net__list_init(&c->scheduled);
    kl_net__list_add(&l->conns, &c->link);
    return c;
}

struct kl_net__conn *kl_net__conn_open(
    struct kl_net__loop *l, int fd, const struct kl_ip *ip, _Atomic uint32_t *same_address) {
    static const struct kl_net__transport_ops ops = {.input = on_input,
        .writable = on_writable,
        .gone = on_gone,
        .request_response = true,
        .half_close = true,
        .large_reads = true};
    struct kl_net__conn *c = conn_new(l, ip);
    c->transport.ops = &ops;
    c->same_address = same_address;
    if (!kl_net__transport_accept(&c->transport, fd)) {
        conn_free(c);
        return NULL;
    }
    c->is_over_limit = kl_net__open_connections(l->net) > l->net->options.max_connections;
    start_timeout(c, &c->loop->reading);
    return c;
}

/* ---- tunnels ---- */

void kl_net__tunnel_open(struct kl_net__tunnel *t, const struct kl_net__transport *carrier, const struct kl_ip *ip,
    bool local, struct kl_slice request) {
    struct kl_net__conn *c = t->conn = conn_new(carrier->loop, ip);
    c->tunnel = t;
    c->transport.fd = carrier->fd;
    c->loopback = local;
    c->state = KL_CONN_IDLE;
    consume(c, &request);
    if (c->state != KL_CONN_HANDLING) {
        c->loop->handlers->reject(start_handling(c), 400, "BAD_REQUEST", "the request is incomplete");
    }
}

void kl_net__tunnel_resume(struct kl_net__tunnel *t) { on_writable(&t->conn->transport); }

void kl_net__tunnel_cancel(struct kl_net__tunnel *t) {
    struct kl_net__conn *c = t->conn;
    c->transport.fd = -1;
    c->input_ended = true;
    if (c->request->busy) {
        kl_net__cancel(c->request);
    }
    kl_net__tunnel_resume(t);
}

/* ---- per-loop state ---- */

static void timeouts_init(struct kl_net__timeouts *queue, uv_loop_t *uv, uint64_t timeout_ms) {
    kl_net__list_init(&queue->conns);
    uv_timer_init(uv, &queue->timer);
    queue->timeout_ms = timeout_ms;
}

void kl_net__conns_init(struct kl_net__loop *l) {
    kl_net__list_init(&l->conns);
    kl_net__list_init(&l->scheduled);
    uv_idle_init(l->uv, &l->scheduler);
    timeouts_init(&l->reading, l->uv, (uint64_t)l->net->options.keepalive_s * 1000);
    timeouts_init(&l->lingering, l->uv, LINGER_MS);
    timeouts_init(&l->over_limit, l->uv, LINGER_MS);
}

void kl_net__conns_evict(struct kl_net__loop *l) {
    struct kl_net__link *queue = &l->over_limit.conns;
    if (queue->next != queue) {
        destroy(KL_CONTAINER_OF(queue->next, struct kl_net__conn, timeout));
    }
}

void kl_net__conns_hang_up(struct kl_net__loop *l, bool force) {
    for (struct kl_net__link *at = l->conns.next, *next; at != &l->conns; at = next) {
        struct kl_net__conn *c = KL_CONTAINER_OF(at, struct kl_net__conn, link);
        next = at->next;
        if (force) {
            destroy(c);
        } else if (c->tunnel == NULL) {
            (void)shutdown(c->transport.fd, SHUT_RD); /* a request that has already arrived still gets a response */
        }
    }
}

void kl_net__conns_deinit(struct kl_net__loop *l) {
    uv_close((uv_handle_t *)&l->scheduler, NULL);
    uv_close((uv_handle_t *)&l->reading.timer, NULL);
    uv_close((uv_handle_t *)&l->lingering.timer, NULL);
    uv_close((uv_handle_t *)&l->over_limit.timer, NULL);
}
