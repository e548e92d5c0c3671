/* Byte transport for connections that no longer use HTTP, independent of their protocol.
 *
 * h2o and libuv need 600 bytes and an 8 KiB input buffer per socket. A connection may be idle for days, so the
 * transport takes over its descriptor. An epoll instance of the loop watches the descriptor, and libuv watches that
 * instance like any other socket. Each connection then costs one struct kl_net__transport, and all connections of a
 * loop share one read buffer.
 *
 *     h2o --open--> direct: recv, sendmsg
 *             \---> relay: h2o_socket_read, h2o_socket_write
 *
 * A relay serves a connection that cannot be taken over, because it uses TLS or because no second descriptor is
 * available. It copies the bytes that it writes.
 *
 * A callback may close any transport. Events that were fetched for that transport but not yet handled are dropped. */
#include "net/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#define EVENTS_MAX 64
#define INPUT_BYTES (16u << 10) /* maximum read from one connection before the others are served */
#define PEER_TIMEOUT_S 120      /* a peer that sends no TCP acknowledgment for this long is considered dead */

struct kl_net__transports {
    uv_poll_t poll;
    int epoll;
    struct epoll_event *at, *end; /* epoll events that remain to be handled, starting with the current one */
    char input[INPUT_BYTES];
};

struct kl_net__relay {
    h2o_socket_t *sock;
    char *writing; /* copy of the output, kept until h2o has written it */
};

/* ---- direct ---- */

/* Sends a TCP acknowledgment immediately. The kernel would delay it by 40 ms, and a client without TCP_NODELAY holds
 * back its next bytes until it arrives. */
static void acknowledge(int fd) {
    int on = 1;
    setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &on, sizeof on);
}

static void read_some(struct kl_net__transport *w) {
    struct kl_net__transports *all = w->loop->transports;
    /* while reading is paused, an event means that the peer has disconnected */
    ssize_t n = w->paused ? 0 : recv(w->fd, all->input, sizeof all->input, 0);
    if (n > 0) {
        if (!w->ops->request_response) {
            acknowledge(w->fd);
        }
        w->ops->input(w, all->input, (size_t)n);
    } else if (n == 0 || (errno != EAGAIN && errno != EINTR)) {
        w->ops->gone(w);
    }
}

/* Fetches a batch of events from the loop's epoll instance and calls the transports' callbacks. */
static void on_events(uv_poll_t *poll, int status, int events) {
    struct kl_net__transports *all = poll->data;
    struct epoll_event batch[EVENTS_MAX];
    int n = epoll_wait(all->epoll, batch, EVENTS_MAX, 0);
    (void)status;
    (void)events;
    all->end = batch + KL_MAX(n, 0);
    for (all->at = batch; all->at < all->end; all->at++) {
        struct kl_net__transport *from = all->at->data.ptr;
        if (from && (all->at->events & ~(uint32_t)(from->paused ? EPOLLOUT | EPOLLIN : EPOLLOUT))) {
            read_some(from);
        }
        if (all->at->data.ptr && (all->at->events & EPOLLOUT)) {
            struct kl_net__transport *w = all->at->data.ptr;
            w->ops->writable(w);
        }
    }
    all->at = all->end = NULL;
}

static bool watch(struct kl_net__transport *w, int op) {
    struct epoll_event e = {.events = (w->paused ? EPOLLRDHUP : EPOLLIN) | (w->waiting ? EPOLLOUT : 0u), .data.ptr = w};
    return epoll_ctl(w->loop->transports->epoll, op, w->fd, &e) == 0;
}

static bool share(struct kl_net__transport *w, h2o_socket_t *sock) {
    w->fd = fcntl(h2o_socket_get_fd(sock), F_DUPFD_CLOEXEC, 0);
    if (w->fd < 0) {
        return false;
    }
    if (!watch(w, EPOLL_CTL_ADD)) {
        close(w->fd);
        return false;
    }
    /* The connection remains open, so compensate for the decrement of the connection count when h2o closes its
     * socket. */
    atomic_fetch_add_explicit(&w->loop->net->connections, 1, memory_order_relaxed);
    return true;
}

/* ---- relays ---- */

static void on_relay_read(h2o_socket_t *sock, const char *err) {
    struct kl_net__transport *w = sock->data;
    if (err) {
        w->ops->gone(w);
        return;
    }
    h2o_buffer_t *input = sock->input;
    h2o_buffer_init(&sock->input, &h2o_socket_buffer_prototype);
    acknowledge(h2o_socket_get_fd(sock));
    if (input->size) {
        w->ops->input(w, input->bytes, input->size);
    }
    h2o_buffer_dispose(&input);
}

static void on_relay_written(h2o_socket_t *sock, const char *err) {
    struct kl_net__transport *w = sock->data;
    free(w->relay->writing);
    w->relay->writing = NULL;
    if (err) {
        w->ops->gone(w);
    } else {
        w->ops->writable(w);
    }
}

/* Copies the output and starts writing it through h2o. Returns the number of bytes, 0 if a write is already in
 * progress, or -1 if memory runs out. */
static ssize_t relay(struct kl_net__relay *r, const struct iovec *iov, size_t n) {
    size_t bytes = 0;
    if (r->writing) {
        return 0;
    }
    for (size_t i = 0; i < n; i++) {
        bytes += iov[i].iov_len;
    }
    r->writing = malloc(bytes); /* the size depends on user data, so the allocation may fail */
    if (!r->writing) {
        return -1;
    }
    char *to = r->writing;
    for (size_t i = 0; i < n; i++) {
        memcpy(to, iov[i].iov_base, iov[i].iov_len);
        to += iov[i].iov_len;
    }
    h2o_iovec_t all = h2o_iovec_init(r->writing, bytes);
    h2o_socket_write(r->sock, &all, 1, on_relay_written);
    return (ssize_t)bytes;
}

/* ---- direct and relayed transports ---- */

/* Enables TCP keepalive and a user timeout, so that the kernel probes a silent peer and drops one that acknowledges
 * nothing. The probes also keep routers from expiring the connection. */
static void watch_peer(int fd) {
    int on = 1, idle = PEER_TIMEOUT_S / 2, every = PEER_TIMEOUT_S / 12, count = 6;
    unsigned gone_ms = PEER_TIMEOUT_S * 1000;
    setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPIDLE, &idle, sizeof idle);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPINTVL, &every, sizeof every);
    setsockopt(fd, IPPROTO_TCP, TCP_KEEPCNT, &count, sizeof count);
    setsockopt(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &gone_ms, sizeof gone_ms);
}

void kl_net__transport_open(struct kl_net__transport *w, h2o_socket_t *sock) {
    w->fd = -1;
    w->waiting = w->paused = false;
    w->relay = NULL;
    watch_peer(h2o_socket_get_fd(sock));
    if (!sock->ssl && !kl_fault("net.take_over") && share(w, sock)) {
        h2o_socket_close(sock);
    } else {
        w->relay = kl_xmalloc(sizeof *w->relay);
        *w->relay = (struct kl_net__relay){.sock = sock};
        sock->data = w;
        h2o_socket_read_start(sock, on_relay_read);
    }
}

bool kl_net__transport_share(struct kl_net__transport *w, h2o_socket_t *sock) {
    watch_peer(h2o_socket_get_fd(sock));
    return share(w, sock);
}

void kl_net__transport_read(struct kl_net__transport *w, bool read) {
    if (w->paused == read) {
        w->paused = !read;
        KL_ASSERT(!w->relay && watch(w, EPOLL_CTL_MOD));
    }
}

ssize_t kl_net__transport_send(struct kl_net__transport *w, struct iovec *iov, size_t n) {
    if (w->relay) {
        return relay(w->relay, iov, n);
    }
    struct msghdr m = {.msg_iov = iov, .msg_iovlen = n};
    ssize_t sent = sendmsg(w->fd, &m, MSG_DONTWAIT | MSG_NOSIGNAL);
    return sent >= 0 || (errno != EAGAIN && errno != EINTR) ? sent : 0;
}

void kl_net__transport_wait(struct kl_net__transport *w, bool wait) {
    if (w->waiting != wait) {
        w->waiting = wait;
        if (!w->relay) {
            KL_ASSERT(watch(w, EPOLL_CTL_MOD));
        }
    }
}

bool kl_net__transport_end(struct kl_net__transport *w) { return !w->relay && shutdown(w->fd, SHUT_WR) == 0; }

bool kl_net__transport_busy(const struct kl_net__transport *w) { return w->waiting || (w->relay && w->relay->writing); }

void kl_net__transport_close(struct kl_net__transport *w) {
    struct kl_net__transports *all = w->loop->transports;
    for (struct epoll_event *e = all->at; e < all->end; e++) {
        if (e->data.ptr == w) {
            e->data.ptr = NULL;
        }
    }
    if (w->relay) {
        h2o_socket_close(w->relay->sock); /* after this, h2o no longer reads the buffer that it was writing */
        free(w->relay->writing);
        free(w->relay);
    } else {
        close(w->fd);
        atomic_fetch_sub_explicit(&w->loop->net->connections, 1, memory_order_relaxed);
    }
}

/* ---- per-loop state ---- */

enum kl_rc kl_net__transports_new(struct kl_net__loop *l, struct kl_err *err) {
    struct kl_net__transports *all = kl_xmalloc(sizeof *all);
    all->at = all->end = NULL;
    all->epoll = epoll_create1(EPOLL_CLOEXEC);
    if (all->epoll < 0 || uv_poll_init(l->uv, &all->poll, all->epoll) != 0) {
        if (all->epoll >= 0) {
            close(all->epoll);
        }
        free(all);
        return kl_fail(err, KL_E_NOMEM, "not enough resources to create an event loop");
    }
    all->poll.data = all;
    uv_poll_start(&all->poll, UV_READABLE, on_events);
    l->transports = all;
    return KL_OK;
}

void kl_net__transports_close(struct kl_net__loop *l) {
    if (l->transports) {
        uv_close((uv_handle_t *)&l->transports->poll, NULL);
        close(l->transports->epoll);
    }
}
