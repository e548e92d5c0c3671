/* HTTPS client for requests to other nodes of the cluster. A connection carries one request at a time and is then kept
 * for reuse.
 *
 *     resolving the host -> connecting and TLS handshake -> busy <-> idle
 *
 * Only a few connections are established at a time, so most requests of a burst wait for a connection to become idle.
 * Such a connection first takes over the oldest request that waits for a handshake, because a busy node or proxy can
 * be slow to accept connections while it still responds on others. An idle connection that receives data or is closed
 * by the peer is discarded. Everything runs on the event loop that started the call. */
#include "net/core/internal.h"

#include <netdb.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <sys/socket.h>

#define IDLE_MS 10000 /* shorter than the keepalive timeout of any server */
#define CONNECT_MS 3000
#define CONNECTING_MAX 16
#define STREAMED_BYTES ((size_t)1 << 46) /* limit of a response that is relayed in parts */

struct kl_net__upstream {
    struct kl_net__link link; /* entry in loop->upstreams while connecting or idle */
    struct kl_net__loop *loop;
    /* HTTP request in progress; NULL if the connection is idle, or if the request was canceled or taken over */
    struct kl_net__call *call;
    struct kl_net__transport transport;
    bool is_open;           /* the transport is open */
    struct iovec unsent[2]; /* borrowed from the call */
    struct kl_url url;
    uv_getaddrinfo_t lookup; /* DNS lookup; it cannot be canceled, so a stopping loop waits for it */
    bool looking_up, connecting;
    struct addrinfo *addresses, *next;
    struct kl_delayed timer;
    struct kl_http http;
};

static struct kl_net__upstream *upstream_of(struct kl_net__transport *w) {
    return KL_CONTAINER_OF(w, struct kl_net__upstream, transport);
}

static bool has_unsent(const struct kl_net__upstream *u) { return u->unsent[0].iov_len + u->unsent[1].iov_len > 0; }

static void end_connecting(struct kl_net__upstream *u) {
    u->loop->connecting -= u->connecting;
    u->connecting = false;
    kl_net__list_del(&u->link);
}

static void destroy(struct kl_net__upstream *u) {
    end_connecting(u);
    kl_loop_cancel(u->loop->loop, &u->timer);
    u->call = NULL;
    if (u->looking_up) {
        return;
    }
    if (u->is_open) {
        kl_net__transport_close(&u->transport);
    }
    uv_freeaddrinfo(u->addresses);
    kl_http_deinit(&u->http);
    free(u);
}

static void assign_connections(struct kl_net__loop *l);
static void begin(struct kl_net__upstream *u);

/* Fails all queued requests to `url`, so that an unreachable node is not tried once for each of them. */
static void fail_waiting(struct kl_net__loop *l, const struct kl_url *url, enum kl_rc rc, const struct kl_err *err) {
    for (struct kl_net__link *at = l->calls.next, *next; at != &l->calls; at = next) {
        struct kl_net__call *c = KL_CONTAINER_OF(at, struct kl_net__call, link);
        next = at->next;
        if (strcmp(c->url.authority, url->authority) == 0) {
            kl_net__list_del(&c->link);
            c->done(c, rc, err);
        }
    }
}

static void fail(struct kl_net__upstream *u, enum kl_rc rc, const struct kl_err *err) {
    struct kl_net__loop *l = u->loop;
    struct kl_net__call *c = u->call;
    const struct kl_url url = u->url;
    bool unreachable = u->connecting && c != NULL;
    destroy(u);
    if (c != NULL) {
        c->upstream = NULL;
        c->done(c, rc, err);
    }
    if (unreachable) {
        fail_waiting(l, &url, rc, err);
    }
    assign_connections(l);
}

/* ---- the response ---- */

static void on_idle_timeout(struct kl_task *t) { destroy(KL_CONTAINER_OF(t, struct kl_net__upstream, timer.task)); }

/* Moves the oldest request that waits for a handshake with the same node to `u`, and returns true if there is one. That
 * handshake continues. */
static bool take_over_call(struct kl_net__upstream *u) {
    struct kl_net__loop *l = u->loop;
    for (struct kl_net__link *at = l->upstreams.next; l->connecting > 0 && at != &l->upstreams; at = at->next) {
        struct kl_net__upstream *other = KL_CONTAINER_OF(at, struct kl_net__upstream, link);
        if (other->call != NULL && strcmp(other->url.authority, u->url.authority) == 0) {
            u->call = other->call;
            u->call->upstream = u;
            other->call = NULL;
            return true;
        }
    }
    return false;
}

/* Finds the next request for an established connection that has none, or keeps it for a while. */
static void reuse(struct kl_net__upstream *u) {
    struct kl_net__loop *l = u->loop;
    if (l->phase != KL_NET_SERVING && l->calls.next == &l->calls) {
        destroy(u);
    } else if (l->phase == KL_NET_SERVING && take_over_call(u)) {
        begin(u);
    } else {
        kl_net__list_add(&l->upstreams, &u->link);
        u->timer.task.run = on_idle_timeout;
        kl_loop_post_later(l->loop, &u->timer, IDLE_MS);
    }
}

/* Passes the complete response to the requester, and then keeps the connection for reuse or closes it. */
static void finish(struct kl_net__upstream *u, bool is_reusable) {
    struct kl_net__call *c = u->call;
    bool keep = is_reusable && u->http.keep_alive && c->body_sent && !has_unsent(u);
    u->call = NULL;
    c->upstream = NULL;
    c->response = &u->http;
    c->done(c, KL_OK, NULL);
    struct kl_net__loop *l = u->loop;
    if (keep) {
        reuse(u);
    } else {
        destroy(u);
    }
    assign_connections(l);
}

/* Feeds received bytes to the response parser. Discards the connection if it has no request in progress. */
static void on_input(struct kl_net__transport *w, const char *bytes, size_t n) {
    struct kl_net__upstream *u = upstream_of(w);
    struct kl_err err = {0};
    struct kl_net__call *c = u->call;
    size_t used = 0;
    if (!c) {
        fail(u, KL_E_IO, &err);
        return;
    }
    enum kl_rc rc = kl_http_feed(&u->http, kl_slice(bytes, n), &used, &err);
    if (rc != KL_OK) {
        fail(u, rc, &err);
    } else if (u->http.state == KL_HTTP_HEAD) {
        if (c->expects_continue && u->http.head.len == 0) { /* the parser has skipped status 100 */
            c->expects_continue = false;
            kl_net__transport_wait(w, true);
        }
    } else if (u->http.status == 101 && c->upgraded != NULL) {
        c->upstream = NULL;
        u->is_open = false;
        c->upgraded(c, w, kl_slice(bytes + used, n - used));
        destroy(u);
    } else if (u->http.state == KL_HTTP_DONE || c->is_head) {
        finish(u, used == n);
    } else if (c->part != NULL && u->http.status < 300) {
        kl_net__transport_read(w, false);
        c->response = &u->http;
        c->part(c);
    }
}

void kl_net__call_resume(struct kl_net__call *c) {
    kl_buf_clear(&c->upstream->http.body);
    kl_net__transport_read(&c->upstream->transport, true);
}

/* ---- the request ---- */

/* Sends what the socket accepts, and waits for space if more of the request follows. A write error is ignored here: the
 * next read reports it, after any response that has already arrived. */
static void flush(struct kl_net__upstream *u) {
    ssize_t left = kl_net__transport_drain(&u->transport, u->unsent, KL_LEN(u->unsent));
    kl_net__transport_wait(&u->transport, left > 0 || (left == 0 && !u->call->body_sent && !u->call->expects_continue));
}

static void write_to(struct kl_net__upstream *u, struct kl_slice head, struct kl_slice body) {
    u->unsent[0] = (struct iovec){(char *)head.ptr, head.len};
    u->unsent[1] = (struct iovec){(char *)body.ptr, body.len};
    flush(u);
}

void kl_net__call_send(struct kl_net__call *c, struct kl_slice bytes, bool last) {
    c->body_sent = last;
    write_to(c->upstream, KL_SLICE_NONE, bytes);
}

static void begin(struct kl_net__upstream *u) {
    struct kl_net__call *c = u->call;
    kl_http_reset(&u->http);
    u->http.body.limit = c->part != NULL ? STREAMED_BYTES : u->loop->net->options.max_result_bytes;
    c->sent = true;
    c->body_sent = c->more == NULL;
    write_to(u, c->head, c->body);
}

/* Starts the request after the handshake, continues a write, or requests more of the body. */
static void on_writable(struct kl_net__transport *w) {
    struct kl_net__upstream *u = upstream_of(w);
    if (u->connecting) {
        struct kl_net__loop *l = u->loop;
        kl_loop_cancel(l->loop, &u->timer);
        end_connecting(u);
        if (u->call != NULL) {
            begin(u);
        } else {
            kl_net__transport_wait(w, false);
            reuse(u);
        }
        assign_connections(l);
    } else if (w->waiting && has_unsent(u)) {
        flush(u);
    } else if (w->waiting) {
        kl_net__transport_wait(w, false);
        u->call->more(u->call);
    }
}

/* ---- connecting ---- */

static void on_connect_timeout(struct kl_task *t) {
    struct kl_net__upstream *u = KL_CONTAINER_OF(t, struct kl_net__upstream, timer.task);
    struct kl_err err = {0};
    kl_fail(&err, KL_E_TIMEOUT, "timed out connecting to %s", u->url.authority);
    fail(u, KL_E_TIMEOUT, &err);
}

static void connect_next(struct kl_net__upstream *u);

/* Tries the host's next address if this one did not accept the connection. Fails the call if the handshake failed. */
static void on_connect_failed(struct kl_net__upstream *u) {
    const SSL *tls = u->transport.tls;
    if (BIO_number_read(SSL_get_rbio(tls)) == 0) {
        kl_net__transport_close(&u->transport);
        u->is_open = false;
        connect_next(u);
        return;
    }

    struct kl_err err = {0};
    const char *reason = "the peer is an HTTP proxy, or is not a node with the same auth.jwt_secret";
    if (u->url.tls && SSL_get_verify_result(tls) != X509_V_OK) {
        reason = X509_verify_cert_error_string(SSL_get_verify_result(tls));
    }
    kl_fail(&err, KL_E_IO, "could not establish a TLS connection to %s: %s", u->url.authority, reason);
    fail(u, KL_E_IO, &err);
}

static void on_gone(struct kl_net__transport *w) {
    struct kl_net__upstream *u = upstream_of(w);
    struct kl_err err = {0};
    if (u->connecting) {
        on_connect_failed(u);
    } else if (u->call == NULL || kl_http_end(&u->http, &err) != KL_OK) {
        fail(u, KL_E_IO, &err);
    } else {
        finish(u, false);
    }
}

/* Starts to connect to the host's next address, or fails the call if none is left. */
static void connect_next(struct kl_net__upstream *u) {
    static const struct kl_net__transport_ops ops = {
        .input = on_input, .writable = on_writable, .gone = on_gone, .request_response = true, .half_close = true};
    for (; u->next && !u->is_open; u->next = u->next->ai_next) {
        u->transport = (struct kl_net__transport){.loop = u->loop, .ops = &ops};
        u->is_open = kl_net__transport_connect(&u->transport, u->next, kl_net__tls_connect(u->loop->net, &u->url));
    }
    if (!u->is_open) {
        struct kl_err err = {0};
        kl_fail(&err, KL_E_IO, "cannot connect to %s", u->url.authority);
        fail(u, KL_E_IO, &err);
    }
}

static void on_looked_up(uv_getaddrinfo_t *lookup, int status, struct addrinfo *addresses) {
    struct kl_net__upstream *u = KL_CONTAINER_OF(lookup, struct kl_net__upstream, lookup);
    struct kl_net__loop *l = u->loop;
    u->addresses = u->next = status == 0 ? addresses : NULL;
    u->looking_up = false;
    if (u->connecting) {
        connect_next(u);
    } else {
        destroy(u);
    }
    kl_net__loop_release(l);
}

static void on_lookup_failed(struct kl_task *t) {
    struct kl_net__upstream *u = KL_CONTAINER_OF(t, struct kl_net__upstream, timer.task);
    struct kl_err err = {0};
    kl_fail(&err, KL_E_IO, "cannot resolve the host name of %s", u->url.authority);
    fail(u, KL_E_IO, &err);
}

/* Opens a new connection for a request. A failure is always reported later, never from inside this function. */
static void open_connection(struct kl_net__call *c) {
    struct kl_net__loop *l = c->loop;
    struct kl_net__upstream *u = kl_xcalloc(1, sizeof *u);
    const struct addrinfo hints = {.ai_socktype = SOCK_STREAM, .ai_flags = AI_NUMERICSERV};
    char port[8];
    snprintf(port, sizeof port, "%u", c->url.port);
    *u = (struct kl_net__upstream){
        .loop = l, .call = c, .url = c->url, .connecting = true, .timer.task.run = on_connect_timeout};
    kl_net__list_add(&l->upstreams, &u->link);
    kl_http_init(&u->http, l->net->options.max_result_bytes);
    l->connecting++;
    c->upstream = u;
    if (kl_fault("net.lookup") || uv_getaddrinfo(l->uv, &u->lookup, on_looked_up, u->url.host, port, &hints) != 0) {
        u->timer.task.run = on_lookup_failed;
        kl_loop_post_later(l->loop, &u->timer, 0);
        return;
    }
    u->looking_up = true;
    kl_net__loop_hold(l);
    kl_loop_post_later(l->loop, &u->timer, CONNECT_MS);
}

/* ---- calls ---- */

/* Starts a request on an idle or a new connection. Returns false if the request has to wait for a connection. */
static bool assign_connection(struct kl_net__call *c) {
    struct kl_net__loop *l = c->loop;
    for (struct kl_net__link *at = l->upstreams.prev; at != &l->upstreams; at = at->prev) {
        /* try the most recently used idle connection first */
        struct kl_net__upstream *u = KL_CONTAINER_OF(at, struct kl_net__upstream, link);
        if (!u->connecting && strcmp(u->url.authority, c->url.authority) == 0) {
            kl_net__list_del(&u->link);
            kl_loop_cancel(l->loop, &u->timer);
            u->call = c;
            c->upstream = u;
            begin(u);
            return true;
        }
    }
    if (l->connecting < CONNECTING_MAX) {
        open_connection(c);
        return true;
    }
    return false;
}

static void assign_connections(struct kl_net__loop *l) {
    for (struct kl_net__link *at = l->calls.next, *next; at != &l->calls; at = next) {
        struct kl_net__call *c = KL_CONTAINER_OF(at, struct kl_net__call, link);
        next = at->next;
        if (!assign_connection(c)) {
            return;
        }
        kl_net__list_del(&c->link);
    }
}

void kl_net__call(struct kl_net__call *c) {
    c->sent = c->body_sent = false;
    kl_net__list_init(&c->link);
    if (!assign_connection(c)) {
        kl_net__list_add(&c->loop->calls, &c->link);
    }
}

void kl_net__call_cancel(struct kl_net__call *c) {
    if (c->link.next) {
        kl_net__list_del(&c->link);
    }
    if (c->upstream) {
        destroy(c->upstream);
        c->upstream = NULL;
        assign_connections(c->loop);
    }
}

void kl_net__upstreams_close(struct kl_net__loop *l) {
    for (struct kl_net__link *at = l->upstreams.next, *next; at != &l->upstreams; at = next) {
        struct kl_net__upstream *u = KL_CONTAINER_OF(at, struct kl_net__upstream, link);
        next = at->next;
        if (u->call == NULL) {
            destroy(u);
        }
    }
}
