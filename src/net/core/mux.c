/* A connection begins as a signed HTTP request (upstream.c), which the other node upgrades. Frames follow in both
 * directions:
 *
 *     u8 type | u8 protocol | u16 length | u64 stream | payload
 *
 * The accepting node first sends a random challenge, and the other proves that it knows the cluster's secret. The
 * signature of the request would not suffice, because anyone who has seen it can repeat it for a minute, and the
 * requests on the connection are not signed. The challenge has its sender's node id instead of a stream, because a
 * wrong address, such as a loopback address, can lead to another node.
 *
 * Only the node that has connected opens streams. A stream's first frame names its protocol, and all others have 0.
 *
 * A long message is split into frames, and the streams with pending frames take turns, so a large result delays a short
 * one only by the buffered bytes and one frame. Frames are collected while the loop handles events, and are sent
 * just before it waits for the next ones.
 *
 * Both nodes send heartbeats, because a connection to a machine that has failed stays open for a long time. */
#include "net/core/mux.h"

#include "crypto/hmac.h"
#include "net/core/routing.h"

#include <openssl/crypto.h>
#include <openssl/rand.h>
#include <stdlib.h>

#define UPGRADE "kalamdb-streams-1"
#define HEAD_BYTES 12
#define PROOF_BYTES 32
#define FRAME_BYTES ((size_t)16 << 10)  /* maximum payload of a frame */
#define OUTPUT_BYTES ((size_t)64 << 10) /* streams wait while this much output is unsent */
#define TICK_MS 250
#define IDLE_MS 10000
#define GONE_SILENT_MS 1000 /* silence that ends a connection if the cluster also reports that its node is gone */
#define SILENT_MS 30000     /* silence that ends any connection */
#define STOP_MS 12000       /* time that a stopping node serves streams; requests are canceled after 10 seconds */

enum frame_type {
    FRAME_PART = 1,
    FRAME_LAST_PART,
    FRAME_ABORT,
    FRAME_REJECT, /* the stream was not accepted, so its request has had no effect */
    FRAME_HEARTBEAT,
    FRAME_CHALLENGE,
    FRAME_PROOF,
};

struct kl_net__mux {
    struct kl_net__transport transport;
    struct kl_net__link link; /* entry in loop->muxes */
    uint16_t node;            /* the node to which this node has connected, or 0 for an incoming connection */
    struct kl_ip ip;          /* address of the peer of an incoming connection */
    struct kl_net__call handshake;
    struct kl_buf handshake_head;
    uint8_t challenge[16]; /* sent to the peer of an incoming connection */
    bool is_open;          /* the connection has been upgraded */
    bool is_proven;        /* the proof has been sent or verified, so streams may use the connection */
    bool is_retired;       /* the other node has rejected a stream or has moved, so new streams use a new connection */
    bool needs_flush;      /* the loop calls flush() before it waits */
    struct kl_map streams; /* maps an id to its struct kl_net__mux_stream */
    uint64_t last_id;
    struct kl_net__link blocked; /* streams that wait for space in `output`, in the order of their turns */
    struct kl_buf input;         /* the beginning of a frame */
    struct kl_buf output;
    struct kl_delayed tick;
    /* Both advance by ticks and not by the clock, so that a pause of this process does not count against the peer. */
    int64_t silent_ms, idle_ms;
};

static struct kl_net__mux *mux_of(struct kl_net__transport *w) {
    return KL_CONTAINER_OF(w, struct kl_net__mux, transport);
}

static bool has_blocked(const struct kl_net__mux *m) { return m->blocked.next != &m->blocked; }

/* ---- closing ---- */

void kl_net__mux_close(struct kl_net__mux_stream *s) {
    if (s->mux != NULL) {
        kl_map_del(&s->mux->streams, kl_slice(&s->id, sizeof s->id));
        kl_net__list_del(&s->blocked);
        kl_buf_deinit(&s->input);
        s->mux = NULL;
    }
}

static void lose_stream(struct kl_net__mux_stream *s, enum kl_rc rc, const struct kl_err *err) {
    kl_net__mux_close(s);
    s->ops->lost(s, rc, err);
}

static void mux_free(struct kl_net__mux *m) {
    kl_net__list_del(&m->link);
    kl_loop_cancel(m->transport.loop->loop, &m->tick);
    if (m->is_open) {
        kl_net__transport_close(&m->transport);
    } else {
        kl_net__call_cancel(&m->handshake);
    }
    kl_map_deinit(&m->streams);
    kl_buf_deinit(&m->handshake_head);
    kl_buf_deinit(&m->input);
    kl_buf_deinit(&m->output);
    free(m);
}

/* Notifies all streams, and frees the connection. It leaves the loop's list first, so that it gets no new stream. */
static void fail_mux(struct kl_net__mux *m, enum kl_rc rc, const struct kl_err *err) {
    kl_net__list_del(&m->link);
    size_t position = 0;
    for (const struct kl_map_entry *e; (e = kl_map_next(&m->streams, &position)) != NULL;) {
        struct kl_net__mux_stream *s = e->value;
        s->silent_ms = m->silent_ms;
        lose_stream(s, rc, err);
    }
    mux_free(m);
}

static void close_mux(struct kl_net__mux *m, const char *reason) {
    struct kl_err err;
    fail_mux(m, kl_fail(&err, KL_E_IO, "node %u: %s", m->node, reason), &err);
}

static void on_gone(struct kl_net__transport *w) { close_mux(mux_of(w), "the connection was closed"); }

/* ---- output ---- */

/* Lets the blocked streams write one frame each in turn, until the output is full. */
static void resume_blocked(struct kl_net__mux *m) {
    while (m->is_proven && has_blocked(m) && m->output.len < OUTPUT_BYTES) {
        struct kl_net__mux_stream *s = KL_CONTAINER_OF(m->blocked.next, struct kl_net__mux_stream, blocked);
        kl_net__list_del(&s->blocked);
        s->ops->writable(s);
    }
}

/* Sends what the socket accepts. Blocked streams get the freed space first, and their frames are sent in the next
 * iteration of the loop. May free the connection. */
static void flush(struct kl_net__mux *m) {
    m->needs_flush = true; /* the writes of resume_blocked need not request another flush */
    resume_blocked(m);
    struct iovec rest = {m->output.data, m->output.len};
    if (m->output.failed || (rest.iov_len > 0 && kl_net__transport_drain(&m->transport, &rest, 1) < 0)) {
        on_gone(&m->transport);
        return;
    }
    if (rest.iov_len > 0) {
        memmove(m->output.data, rest.iov_base, rest.iov_len);
    }
    m->output.len = rest.iov_len;

    resume_blocked(m);
    m->needs_flush = false;
    kl_net__transport_wait(&m->transport, m->output.len > 0);
}

static void on_writable(struct kl_net__transport *w) { flush(mux_of(w)); }

/* Flushes the loop's connections. Repeats if a callback has written to another one, because the loop waits next. */
static void flush_all(uv_prepare_t *flusher) {
    struct kl_net__loop *l = KL_CONTAINER_OF(flusher, struct kl_net__loop, mux_flusher);
    while (uv_is_active((uv_handle_t *)flusher)) {
        uv_prepare_stop(flusher);
        for (struct kl_net__link *at = l->muxes.next, *next; at != &l->muxes; at = next) {
            struct kl_net__mux *m = KL_CONTAINER_OF(at, struct kl_net__mux, link);
            next = at->next;
            if (m->needs_flush) {
                flush(m);
            }
        }
    }
}

static void request_flush(struct kl_net__mux *m) {
    if (!m->needs_flush && !m->transport.waiting) {
        m->needs_flush = true;
        uv_prepare_start(&m->transport.loop->mux_flusher, flush_all);
    }
}

/* Appends the header of a frame. The caller appends the payload. */
static void put_head(struct kl_net__mux *m, enum frame_type type, uint8_t protocol, uint64_t id, size_t length) {
    KL_ASSERT(m->is_open && length <= FRAME_BYTES);
    kl_buf_u8(&m->output, (uint8_t)type);
    kl_buf_u8(&m->output, protocol);
    kl_buf_le16(&m->output, (uint16_t)length);
    kl_buf_le64(&m->output, id);
    request_flush(m);
}

bool kl_net__mux_write(struct kl_net__mux_stream *s, struct iovec *iov, size_t n, bool is_last) {
    struct kl_net__mux *m = s->mux;
    kl_net__list_del(&s->blocked);
    if (!m->is_proven || m->output.len >= OUTPUT_BYTES) {
        kl_net__list_add(&m->blocked, &s->blocked);
        return false;
    }

    size_t all = 0;
    for (size_t i = 0; i < n; i++) {
        all += iov[i].iov_len;
    }
    size_t length = KL_MIN(all, FRAME_BYTES);
    bool ends_message = is_last && length == all;
    put_head(m, ends_message ? FRAME_LAST_PART : FRAME_PART, (uint8_t)s->opens, s->id, length);
    s->opens = 0;
    s->is_sent |= ends_message;
    for (size_t i = 0, left = length; left > 0; i++) {
        size_t bytes = KL_MIN(iov[i].iov_len, left);
        if (bytes > 0) {
            kl_buf_append(&m->output, iov[i].iov_base, bytes);
            iov[i] = (struct iovec){(char *)iov[i].iov_base + bytes, iov[i].iov_len - bytes};
        }
        left -= bytes;
    }

    if (length < all) {
        kl_net__list_add(&m->blocked, &s->blocked);
    }
    return length == all;
}

void kl_net__mux_notify(struct kl_net__mux_stream *s, struct kl_slice message) {
    KL_ASSERT(s->is_sent);
    put_head(s->mux, FRAME_LAST_PART, 0, s->id, message.len);
    kl_buf_slice(&s->mux->output, message);
}

void kl_net__mux_abort(struct kl_net__mux_stream *s) {
    if (s->mux != NULL && s->opens == 0) {
        put_head(s->mux, FRAME_ABORT, 0, s->id, 0);
    }
    kl_net__mux_close(s);
}

/* ---- input ---- */

static void add_stream(struct kl_net__mux *m, struct kl_net__mux_stream *s, uint64_t id) {
    s->loop = m->transport.loop;
    s->mux = m;
    s->id = id;
    kl_net__list_init(&s->blocked);
    kl_map_put(&m->streams, kl_slice(&id, sizeof id), s);
    m->idle_ms = 0;
}

/* Returns the state of a stream that the other node has opened, or NULL after rejecting the stream. */
static struct kl_net__mux_stream *accept_stream(struct kl_net__mux *m, uint8_t protocol, uint64_t id) {
    const struct kl_net__loop *l = m->transport.loop;
    if (m->node != 0 || protocol >= KL_NET__MUX_PROTOCOLS || l->phase != KL_NET_SERVING ||
        m->streams.count >= l->net->options.max_connections) {
        put_head(m, FRAME_REJECT, 0, id, 0);
        return NULL;
    }
    struct kl_net__mux_stream *s = l->handlers->accept_stream[protocol]();
    add_stream(m, s, id);
    return s;
}

/* Adds a part to the stream's message, and delivers the message if it is complete. */
static void receive_part(struct kl_net__mux_stream *s, struct kl_slice part, bool is_last) {
    if (is_last && s->input.len == 0) {
        s->ops->message(s, part);
        return;
    }

    kl_buf_slice(&s->input, part);
    if (s->input.failed) {
        struct kl_err err;
        kl_fail(&err, KL_E_TOO_LARGE, "a message from another node exceeds the limit of %zu bytes", s->input.limit);
        kl_net__mux_abort(s);
        s->ops->lost(s, KL_E_TOO_LARGE, &err);
    } else if (is_last) {
        struct kl_buf message = s->input; /* the callback may free the stream */
        s->input = (struct kl_buf){.limit = message.limit};
        s->ops->message(s, kl_buf_view(&message));
        kl_buf_deinit(&message);
    }
}

/* Handles one frame. Frames of an unknown stream are dropped, because this node may have closed it. */
static void receive_frame(struct kl_net__mux *m, uint8_t type, uint8_t protocol, uint64_t id, struct kl_slice payload) {
    struct kl_net__mux_stream *s = kl_map_get(&m->streams, kl_slice(&id, sizeof id));
    if (s == NULL && protocol != 0) {
        s = accept_stream(m, protocol, id);
    }
    if (s == NULL) {
        return;
    }

    struct kl_err err;
    if (type == FRAME_PART || type == FRAME_LAST_PART) {
        receive_part(s, payload, type == FRAME_LAST_PART);
    } else if (type == FRAME_REJECT) {
        m->is_retired = true;
        s->is_sent = false;
        lose_stream(s, kl_fail(&err, KL_E_IO, "node %u is shutting down or overloaded", m->node), &err);
    } else {
        lose_stream(s, kl_fail(&err, KL_E_IO, "node %u has aborted the request", m->node), &err);
    }
}

/* Computes the response to a challenge. Its input cannot be the text of a signed request, which begins with a digit. */
static void prove(const uint8_t key[32], struct kl_slice challenge, uint8_t ret[PROOF_BYTES]) {
    kl_auto_buf text = {0};
    kl_buf_puts(&text, UPGRADE);
    kl_buf_slice(&text, challenge);
    KL_ASSERT(!text.failed);
    kl_hmac_sha256(kl_slice(key, 32), kl_buf_view(&text), ret);
}

/* Handles the first frame, which must be the challenge or its proof. Returns false if it is invalid. */
static bool authenticate(struct kl_net__mux *m, uint8_t type, struct kl_slice payload) {
    const struct kl_net *n = m->transport.loop->net;
    uint8_t proof[PROOF_BYTES];
    if (m->node != 0 && type == FRAME_CHALLENGE) {
        prove(n->member_keys[0], payload, proof);
        put_head(m, FRAME_PROOF, 0, 0, sizeof proof);
        kl_buf_append(&m->output, proof, sizeof proof);
        m->is_proven = true;
    } else if (m->node == 0 && type == FRAME_PROOF && payload.len == sizeof proof) {
        for (size_t i = 0; i < KL_LEN(n->member_keys); i++) {
            prove(n->member_keys[i], kl_slice(m->challenge, sizeof m->challenge), proof);
            m->is_proven |= CRYPTO_memcmp(payload.ptr, proof, sizeof proof) == 0;
        }
    }
    return m->is_proven;
}

/* Handles the complete frames, and keeps the beginning of the next one. */
static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct kl_net__mux *m = mux_of(w);
    kl_buf_append(&m->input, bytes, n);
    if (m->input.failed) {
        close_mux(m, "out of memory");
        return;
    }

    struct kl_slice rest = kl_buf_view(&m->input);
    while (rest.len >= HEAD_BYTES) {
        struct kl_reader r;
        kl_reader_init(&r, rest);
        uint8_t type = kl_read_u8(&r), protocol = kl_read_u8(&r);
        size_t length = kl_read_le16(&r);
        uint64_t id = kl_read_le64(&r);
        struct kl_slice payload = kl_read_bytes(&r, length);
        if (r.failed) {
            break;
        }
        rest = kl_slice_from(rest, HEAD_BYTES + length);
        if (m->is_proven) {
            receive_frame(m, type, protocol, id, payload);
        } else if (m->node != 0 && id != m->node) {
            close_mux(m, "its address leads to another node");
            return;
        } else if (!authenticate(m, type, payload)) {
            close_mux(m, "the connection could not be authenticated");
            return;
        }
    }
    if (rest.len > 0) {
        memmove(m->input.data, rest.ptr, rest.len);
    }
    m->input.len = rest.len;

    /* Bytes do not extend the time for the proof, so an impostor cannot hold the connection beyond SILENT_MS. */
    if (m->is_proven) {
        m->silent_ms = 0;
    }
}

void kl_net__mux_open_tunnel(struct kl_net__mux_stream *s, struct kl_net__tunnel *t, struct kl_slice request) {
    t->is_from_node = true;
    kl_net__tunnel_open(t, &s->mux->transport, &s->mux->ip, false, request);
}

/* ---- timeouts ---- */

static bool is_idle(const struct kl_net__mux *m) { return m->streams.count == 0 && m->output.len == 0; }

/* Returns true if the node of an outgoing connection was removed, or has another address now. */
static bool has_moved(const struct kl_net__mux *m) {
    struct kl_url url;
    return kl_net__node_url(m->transport.loop->net, m->node, &url, &(struct kl_err){0}) != KL_OK ||
           strcmp(url.authority, m->handshake.url.authority) != 0;
}

static bool is_unreachable(const struct kl_net__mux *m) {
    const struct kl_net *n = m->transport.loop->net;
    uint16_t group = kl__group_of_node(n->options.engine, m->node, NULL);
    return kl_net__is_node_gone(n, m->node) || kl_net__unreachable_ms(n, m->node) >= KL_NET__UNREACHABLE_MS ||
           kl_net__has_lost_group0(n->options.engine, group, kl_clock_mono_ms() - m->silent_ms);
}

/* Closes the connection if it is silent or unused, or delays the shutdown. Otherwise sends a heartbeat. */
static void on_tick(struct kl_task *t) {
    struct kl_net__mux *m = KL_CONTAINER_OF(t, struct kl_net__mux, tick.task);
    struct kl_net__loop *l = m->transport.loop;
    bool is_outgoing = m->node != 0;
    m->silent_ms += TICK_MS;
    m->idle_ms = is_idle(m) ? m->idle_ms + TICK_MS : 0;
    m->is_retired |= is_outgoing && has_moved(m);

    if (m->silent_ms > SILENT_MS || (is_outgoing && m->silent_ms > GONE_SILENT_MS && is_unreachable(m))) {
        close_mux(m, "the peer is not responding");
    } else if (is_outgoing && m->idle_ms > (m->is_retired ? 0 : IDLE_MS)) {
        mux_free(m);
    } else if (!is_outgoing && l->phase != KL_NET_SERVING && kl_clock_mono_ms() - l->stopping_ns / 1000000 > STOP_MS) {
        close_mux(m, "the server is shutting down");
    } else {
        if (m->is_proven && m->output.len == 0) {
            put_head(m, FRAME_HEARTBEAT, 0, 0, 0);
        }
        kl_loop_post_later(l->loop, &m->tick, TICK_MS);
    }
}

void kl_net__muxes_hang_up(struct kl_net__loop *l, bool force) {
    for (struct kl_net__link *at = l->muxes.next, *next; at != &l->muxes; at = next) {
        struct kl_net__mux *m = KL_CONTAINER_OF(at, struct kl_net__mux, link);
        next = at->next;
        if (force || is_idle(m)) {
            close_mux(m, "the server is shutting down");
        }
    }
}

void kl_net__muxes_free(struct kl_net__loop *l) {
    while (l->muxes.next != &l->muxes) {
        mux_free(KL_CONTAINER_OF(l->muxes.next, struct kl_net__mux, link));
    }
}

/* ---- connecting ---- */

static struct kl_net__mux *mux_new(struct kl_net__loop *l, uint16_t node) {
    static const struct kl_net__transport_ops ops = {
        .input = on_input, .writable = on_writable, .gone = on_gone, .request_response = true, .large_reads = true};
    struct kl_net__mux *m = kl_xmalloc(sizeof *m);
    *m = (struct kl_net__mux){.transport = {.loop = l, .ops = &ops}, .node = node};
    kl_net__list_init(&m->blocked);
    kl_net__list_add(&l->muxes, &m->link);
    return m;
}

static void start_ticks(struct kl_net__mux *m) {
    m->tick.task.run = on_tick;
    kl_loop_post_later(m->transport.loop->loop, &m->tick, TICK_MS);
}

static void on_handshake_failed(struct kl_net__call *c, enum kl_rc rc, const struct kl_err *problem) {
    struct kl_err err;
    if (rc == KL_OK) {
        rc = kl_fail(&err, KL_E_IO, "%s responded to the request \"Upgrade: " UPGRADE "\" with status %d: %.*s",
            c->url.authority, c->response->status, KL_FMT(kl_utf8_cut(kl_buf_view(&c->response->body), 200)));
        problem = &err;
    }
    fail_mux(KL_CONTAINER_OF(c, struct kl_net__mux, handshake), rc, problem);
}

static void on_connected(struct kl_net__call *c, struct kl_net__transport *from, struct kl_slice input) {
    struct kl_net__mux *m = KL_CONTAINER_OF(c, struct kl_net__mux, handshake);
    kl_net__transport_move(&m->transport, from);
    kl_net__transport_limit_unsent(&m->transport, OUTPUT_BYTES);
    m->is_open = true;
    on_input(&m->transport, input.ptr, input.len);
}

/* Sends the handshake. Runs as a task, because kl_net__mux_open cannot report a failure. */
static void connect_to_node(struct kl_task *t) {
    struct kl_net__mux *m = KL_CONTAINER_OF(t, struct kl_net__mux, tick.task);
    struct kl_net__call *c = &m->handshake;
    struct kl_err err = {0};
    *c = (struct kl_net__call){.loop = m->transport.loop, .done = on_handshake_failed, .upgraded = on_connected};
    enum kl_rc rc = kl_net__node_url(c->loop->net, m->node, &c->url, &err);
    if (rc != KL_OK) {
        fail_mux(m, rc, &err);
        return;
    }

    const struct kl_net__request r = {
        .loop = c->loop, .head = {.method = KL_S("GET"), .target = KL_S(KL_NET__MUX_PATH)}, .ip_text = "0.0.0.0"};
    kl_buf_printf(&m->handshake_head,
        "GET " KL_NET__MUX_PATH " HTTP/1.1\r\nhost: %s\r\nconnection: upgrade\r\nupgrade: " UPGRADE
        "\r\nx-kalam-forwarded: ",
        c->url.authority);
    kl_net__put_claim(&r, true, &m->handshake_head);
    kl_buf_puts(&m->handshake_head, "\r\n\r\n");
    c->head = kl_buf_view(&m->handshake_head);
    start_ticks(m);
    kl_net__call(c);
}

static struct kl_net__mux *mux_to(struct kl_net__loop *l, uint16_t node) {
    for (struct kl_net__link *at = l->muxes.next; at != &l->muxes; at = at->next) {
        struct kl_net__mux *m = KL_CONTAINER_OF(at, struct kl_net__mux, link);
        if (m->node == node && !m->is_retired) {
            return m;
        }
    }
    struct kl_net__mux *m = mux_new(l, node);
    m->tick.task.run = connect_to_node;
    kl_loop_post_later(l->loop, &m->tick, 0);
    return m;
}

void kl_net__mux_open(
    struct kl_net__mux_stream *s, struct kl_net__loop *l, uint16_t node, enum kl_net__mux_protocol protocol) {
    KL_ASSERT(node != 0 && s->mux == NULL);
    struct kl_net__mux *m = mux_to(l, node);
    s->opens = protocol;
    add_stream(m, s, ++m->last_id);
}

/* A connection that has fallen silent is replaced early, because a new one may work. */
bool kl_net__mux_keep_open(struct kl_net__loop *l, uint16_t node) {
    struct kl_net__mux *m = mux_to(l, node);
    m->idle_ms = 0;
    m->is_retired = m->is_proven && m->silent_ms > GONE_SILENT_MS;
    return m->is_proven && m->silent_ms <= 2 * TICK_MS;
}

/* ---- accepting ---- */

/* Takes over the connection, and sends the challenge. Any frame that has already arrived ends the connection. */
static void on_upgraded(struct kl_net__request *r) {
    struct kl_net__mux *m = mux_new(r->loop, 0);
    m->ip = r->conn->ip;
    m->is_open = true;
    kl_net__conn_hand_over(r->conn, &m->transport, &m->input);
    kl_net__transport_limit_unsent(&m->transport, OUTPUT_BYTES);
    KL_MUST(RAND_bytes(m->challenge, sizeof m->challenge) == 1);
    put_head(m, FRAME_CHALLENGE, 0, kl_net__own_node(r->loop->net), sizeof m->challenge);
    kl_buf_append(&m->output, m->challenge, sizeof m->challenge);
    start_ticks(m);
    on_input(&m->transport, "", 0);
}

/* A client cannot make a node sign such a request, because forward.c never forwards the Upgrade header. */
void kl_net__mux_upgrade(struct kl_net__request *r) {
    if (!r->forwarded || r->conn->tunnel != NULL || !kl_slice_eq_str(kl_net__header(r, "upgrade"), UPGRADE)) {
        kl_net__respond_error(r, 403, "forbidden", "this path is reserved for the nodes of a cluster");
    } else if (kl_net__check_serving(r)) {
        r->response.on_sent = on_upgraded;
        kl_net__add_header(r, "upgrade", KL_S(UPGRADE));
        kl_net__start_response(r, 101, NULL, 0);
        kl_net__send(r, KL_SLICE_NONE, false);
    }
}
