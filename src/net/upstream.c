/* HTTP client for requests to other nodes of the cluster. A connection carries one request at a time and is then kept
 * for reuse.
 *
 *     resolving the host -> connecting -> busy <-> idle
 *
 * Only a few connections are established at a time, so most requests of a burst wait for a connection to become idle.
 * An idle connection that receives data or is closed by the peer is discarded. Everything runs on the event loop that
 * started the call. */
#include "net/internal.h"

#include <netdb.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>

#define IDLE_MS 10000 /* shorter than the keepalive timeout of any server */
#define CONNECT_MS 3000
#define CONNECTING_MAX 16
#define SILENT_MS 10000 /* a peer that sends no TCP acknowledgment for this long is considered dead */

struct kl_net__upstream {
    struct kl_net__link link; /* entry in loop->upstreams while idle */
    struct kl_net__loop *loop;
    /* HTTP request in progress; NULL if the connection is idle or the request was canceled */
    struct kl_net__call *call;
    h2o_socket_t *sock;
    struct kl_url url;
    uv_getaddrinfo_t lookup; /* DNS lookup; it cannot be canceled, so a stopping loop waits for it */
    bool looking_up, connecting;
    struct addrinfo *addresses, *next;
    struct kl_delayed timer;
    struct kl_http http;
};

static void end_connecting(struct kl_net__upstream *u) {
    u->loop->connecting -= u->connecting;
    u->connecting = false;
}

static void destroy(struct kl_net__upstream *u) {
    end_connecting(u);
    kl_net__list_del(&u->link);
    kl_loop_cancel(u->loop->loop, &u->timer);
    u->call = NULL;
    if (u->looking_up) {
        return;
    }
    if (u->sock) {
        h2o_socket_close(u->sock);
    }
    uv_freeaddrinfo(u->addresses);
    kl_http_deinit(&u->http);
    free(u);
}

static void assign_connections(struct kl_net__loop *l);

/* Fails all queued requests to `url`, so that an unreachable node is not tried once for each of them. */
static void fail_waiting(struct kl_net__loop *l, const struct kl_url *url, enum kl_rc rc, const struct kl_err *err) {
    for (struct kl_net__link *at = l->calls.next, *next; at != &l->calls; at = next) {
        struct kl_net__call *c = H2O_STRUCT_FROM_MEMBER(struct kl_net__call, link, at);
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
    bool unreachable = u->connecting;
    c->upstream = NULL;
    destroy(u);
    c->done(c, rc, err);
    if (unreachable) {
        fail_waiting(l, &url, rc, err);
    }
    assign_connections(l);
}

/* ---- the response ---- */

static void on_idle_timeout(struct kl_task *t) {
    destroy(H2O_STRUCT_FROM_MEMBER(struct kl_net__upstream, timer.task, t));
}

/* Passes the complete response to the requester, and then keeps the connection for reuse or closes it. */
static void finish(struct kl_net__upstream *u) {
    struct kl_net__call *c = u->call;
    bool keep = u->http.keep_alive && c->body_sent && !h2o_socket_is_writing(u->sock) && u->sock->input->size == 0;
    u->call = NULL;
    c->upstream = NULL;
    c->response = &u->http;
    c->done(c, KL_OK, NULL);
    struct kl_net__loop *l = u->loop;
    if (!keep || (l->phase != KL_NET_SERVING && l->calls.next == &l->calls)) {
        destroy(u);
    } else {
        kl_net__list_add(&l->upstreams, &u->link);
        u->timer.task.run = on_idle_timeout;
        kl_loop_post_later(l->loop, &u->timer, IDLE_MS);
    }
    assign_connections(l);
}

/* Feeds received bytes to the response parser. Discards the connection if it has no request in progress. */
static void on_read(h2o_socket_t *sock, const char *problem) {
    struct kl_net__upstream *u = sock->data;
    struct kl_err err = {0};
    size_t used = 0;
    if (!u->call) {
        destroy(u);
        return;
    }
    enum kl_rc rc = problem ? kl_http_end(&u->http, &err)
                            : kl_http_feed(&u->http, kl_slice(sock->input->bytes, sock->input->size), &used, &err);
    h2o_buffer_consume(&sock->input, used);
    if (rc != KL_OK) {
        fail(u, rc, &err);
    } else if (u->http.state == KL_HTTP_DONE) {
        finish(u);
    }
}

/* ---- the request ---- */

/* Requests more of the body after a write. A write error is ignored here: the next read reports it, after any response
 * that has already arrived. */
static void on_written(h2o_socket_t *sock, const char *problem) {
    struct kl_net__upstream *u = sock->data;
    if (!problem && u->call && !u->call->body_sent) {
        u->call->more(u->call);
    }
}

static void write_to(struct kl_net__upstream *u, struct kl_slice a, struct kl_slice b) {
    h2o_iovec_t parts[] = {h2o_iovec_init(a.ptr, a.len), h2o_iovec_init(b.ptr, b.len)};
    h2o_socket_write(u->sock, parts, b.len > 0 ? 2 : 1, on_written);
}

void kl_net__call_send(struct kl_net__call *c, struct kl_slice bytes, bool last) {
    c->body_sent = last;
    write_to(c->upstream, bytes, KL_SLICE_NONE);
}

static void begin(struct kl_net__upstream *u) {
    struct kl_net__call *c = u->call;
    kl_http_reset(&u->http);
    c->sent = true;
    c->body_sent = c->more == NULL;
    write_to(u, c->head, c->body);
    h2o_socket_read_start(u->sock, on_read);
}

/* ---- connecting ---- */

static void on_connect_timeout(struct kl_task *t) {
    struct kl_net__upstream *u = H2O_STRUCT_FROM_MEMBER(struct kl_net__upstream, timer.task, t);
    struct kl_err err = {0};
    kl_fail(&err, KL_E_TIMEOUT, "timed out connecting to %s", u->url.authority);
    fail(u, KL_E_TIMEOUT, &err);
}

static void set_options(int fd) {
    int one = 1, silent_ms = SILENT_MS, idle_s = 5, every_s = 2, n = 3;
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &one, sizeof one);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle_s, sizeof idle_s);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &every_s, sizeof every_s);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &n, sizeof n);
    (void)setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &silent_ms, sizeof silent_ms);
}

static void on_ready(h2o_socket_t *sock, const char *problem) {
    struct kl_net__upstream *u = sock->data;
    struct kl_err err = {0};
    if (problem) {
        kl_fail(&err, KL_E_IO, "could not establish a TLS connection to %s: %s", u->url.authority, problem);
        fail(u, KL_E_IO, &err);
        return;
    }
    kl_loop_cancel(u->loop->loop, &u->timer);
    end_connecting(u);
    begin(u);
    assign_connections(u->loop);
}

static void connect_next(struct kl_net__upstream *u);

static void on_connected(h2o_socket_t *sock, const char *problem) {
    struct kl_net__upstream *u = sock->data;
    if (problem) {
        h2o_socket_close(sock);
        u->sock = NULL;
        connect_next(u);
        return;
    }
    set_options(h2o_socket_get_fd(sock));
    if (u->url.tls) {
        h2o_socket_ssl_handshake(sock, u->loop->net->tls, u->url.host, on_ready);
    } else {
        on_ready(sock, NULL);
    }
}

static void connect_next(struct kl_net__upstream *u) {
    while (u->next && !u->sock) {
        struct addrinfo *ai = u->next;
        u->next = ai->ai_next;
        u->sock = h2o_socket_connect(u->loop->uv, ai->ai_addr, ai->ai_addrlen, on_connected);
    }
    if (u->sock) {
        u->sock->data = u;
    } else {
        struct kl_err err = {0};
        kl_fail(&err, KL_E_IO, "cannot connect to %s", u->url.authority);
        fail(u, KL_E_IO, &err);
    }
}

static void on_looked_up(uv_getaddrinfo_t *lookup, int status, struct addrinfo *addresses) {
    struct kl_net__upstream *u = H2O_STRUCT_FROM_MEMBER(struct kl_net__upstream, lookup, lookup);
    struct kl_net__loop *l = u->loop;
    u->addresses = u->next = status == 0 ? addresses : NULL;
    u->looking_up = false;
    if (u->call) {
        connect_next(u);
    } else {
        destroy(u);
    }
    kl_net__loop_release(l);
}

static void on_lookup_failed(struct kl_task *t) {
    struct kl_net__upstream *u = H2O_STRUCT_FROM_MEMBER(struct kl_net__upstream, timer.task, t);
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
    kl_net__list_init(&u->link);
    kl_http_init(&u->http, l->net->o.max_result_bytes);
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
        struct kl_net__upstream *u = H2O_STRUCT_FROM_MEMBER(struct kl_net__upstream, link, at);
        if (strcmp(u->url.authority, c->url.authority) == 0) {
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
        struct kl_net__call *c = H2O_STRUCT_FROM_MEMBER(struct kl_net__call, link, at);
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
    }
}

void kl_net__upstreams_close(struct kl_net__loop *l) {
    while (l->upstreams.next != &l->upstreams) {
        destroy(H2O_STRUCT_FROM_MEMBER(struct kl_net__upstream, link, l->upstreams.next));
    }
}
