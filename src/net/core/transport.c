/* Byte transport for TCP connections with or without TLS, independent of their protocol.
 *
 * A libuv stream needs several hundred bytes, and a connection may be idle for days. An epoll instance of the loop
 * therefore watches the descriptors, and libuv watches that instance like any other socket. Each connection then costs
 * one struct kl_net__transport, and all connections of a loop share one read buffer.
 *
 * The transport buffers nothing. OpenSSL reads one record at a time from the socket, and a record fits into the read
 * buffer, so epoll reports all unread input. Output counts as sent only when the kernel has accepted its whole record.
 *
 * A callback may close any transport. Events that were fetched for that transport but not yet handled are dropped. */
#include "net/core/internal.h"
#include "net/core/transport_ack.h"
#include "os/connections.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#define EVENTS_MAX 64
#define INPUT_BYTES (16u << 10) /* maximum read from one connection before the others are served */
#define LARGE_INPUT_BYTES (64u << 10)
#define ENCRYPT_BYTES (256u << 10) /* maximum output encrypted for one connection before the others are served */
#define CLIENT_TIMEOUT_S 120       /* a client that sends no TCP acknowledgment for this long is considered dead */
#define NODE_TIMEOUT_S 10          /* the corresponding timeout for another node of the cluster */

static_assert(INPUT_BYTES >= SSL3_RT_MAX_PLAIN_LENGTH, "a TLS record must fit into one read");

struct kl_net__transports {
    uv_poll_t poll;
    int epoll;
    struct epoll_event *at, *end; /* epoll events that remain to be handled, starting with the current one */
    char input[LARGE_INPUT_BYTES];
};

/* ---- sockets ---- */

static void set_option(int fd, int level, int name, int value) {
    (void)setsockopt(fd, level, name, &value, sizeof value);
}

void kl_net__transport_ack(struct kl_net__transport *w) { set_option(w->fd, IPPROTO_TCP, TCP_QUICKACK, 1); }

/* Enables TCP keepalive and a user timeout, so that the kernel probes a silent peer and drops one that acknowledges
 * nothing. The probes also keep routers from expiring the connection. */
static void watch_peer(int fd, int timeout_s) {
    set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
    set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, timeout_s / 2);
    set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, timeout_s / 10);
    set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, 5);
    set_option(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, timeout_s * 1000);
}

/* Returns the epoll events that the transport needs in its current state. */
static uint32_t events_of(const struct kl_net__transport *w) {
    if (w->state != KL_TRANSPORT_OPEN) {
        return w->state == KL_TRANSPORT_HANDSHAKE_WRITE ? EPOLLOUT : EPOLLIN;
    }
    uint32_t events = w->waiting ? EPOLLOUT : 0;
    if (!w->paused) {
        events |= EPOLLIN;
    } else if (!w->ops->half_close) {
        events |= EPOLLRDHUP;
    }
    /* epoll always reports a broken connection, but does so only once in edge-triggered mode. */
    return events != 0 ? events : EPOLLET;
}

static bool watch(struct kl_net__transport *w, int op) {
    struct epoll_event e = {.events = events_of(w), .data.ptr = w};
    return epoll_ctl(w->loop->transports->epoll, op, w->fd, &e) == 0;
}

static void drop_events(struct kl_net__transport *w) {
    struct kl_net__transports *all = w->loop->transports;
    for (struct epoll_event *e = all->at; e < all->end; e++) {
        if (e->data.ptr == w) {
            e->data.ptr = NULL;
        }
    }
}

/* ---- TLS ---- */

/* Returns the reason why a call to OpenSSL returned `result`. The thread's error queue must have been cleared before
 * that call, because an older entry would be taken for a failure of this connection. */
static int tls_error(struct kl_net__transport *w, int result) {
    int error = SSL_get_error(w->tls, result);
    if (error == SSL_ERROR_SSL || error == SSL_ERROR_SYSCALL) {
        SSL_set_quiet_shutdown(w->tls, 1); /* close_notify must not follow a fatal error */
    }
    ERR_clear_error();
    return error;
}

static void accept_tls(struct kl_net__transport *w, bool is_postgres) {
    KL_ASSERT(w->tls == NULL);
    w->tls = kl_net__tls_accept(w->loop->net, is_postgres);
    w->state = KL_TRANSPORT_HANDSHAKE_READ;
    KL_MUST(SSL_set_fd(w->tls, w->fd) == 1 && watch(w, EPOLL_CTL_MOD));
}

void kl_net__transport_start_tls(struct kl_net__transport *w) { accept_tls(w, true); }

/* Starts TLS if the first byte is that of a handshake record. No other protocol of this server begins with it. */
static void detect_tls(struct kl_net__transport *w) {
    char first = 0;
    if (recv(w->fd, &first, 1, MSG_PEEK) < 0 && errno == EAGAIN) {
        return;
    }
    if (first == SSL3_RT_HANDSHAKE) {
        accept_tls(w, false);
    } else {
        w->state = KL_TRANSPORT_OPEN;
    }
}

/* Continues the TLS handshake. Calls `writable` if it has completed, and `gone` if it has failed. */
static void continue_handshake(struct kl_net__transport *w) {
    ERR_clear_error();
    int error = tls_error(w, SSL_do_handshake(w->tls));
    if (error == SSL_ERROR_WANT_READ) {
        w->state = KL_TRANSPORT_HANDSHAKE_READ;
    } else if (error == SSL_ERROR_WANT_WRITE) {
        w->state = KL_TRANSPORT_HANDSHAKE_WRITE;
    } else {
        w->state = KL_TRANSPORT_OPEN;
    }
    KL_MUST(watch(w, EPOLL_CTL_MOD));

    if (error == SSL_ERROR_NONE) {
        /* The last message of a client's handshake gets no response that could carry its acknowledgment. */
        kl_net__transport_ack(w);
        w->ops->writable(w);
    } else if (w->state == KL_TRANSPORT_OPEN) {
        w->ops->gone(w);
    }
}

/* Implements kl_net__transport_send for TLS. Gathers the parts into full records, because each record costs a system
 * call. */
static ssize_t send_encrypted(struct kl_net__transport *w, const struct iovec *iov, size_t n) {
    char record[SSL3_RT_MAX_PLAIN_LENGTH];
    size_t sent = 0, part = 0, offset = 0;
    if (w->state != KL_TRANSPORT_OPEN) {
        return -1;
    }

    ERR_clear_error();
    while (part < n && sent < ENCRYPT_BYTES) {
        size_t len = 0;
        while (part < n && len < sizeof record) {
            size_t bytes = KL_MIN(iov[part].iov_len - offset, sizeof record - len);
            if (bytes > 0) {
                memcpy(record + len, (const char *)iov[part].iov_base + offset, bytes);
            }
            len += bytes;
            offset += bytes;
            if (offset == iov[part].iov_len) {
                part++;
                offset = 0;
            }
        }
        for (size_t at = 0; at < len;) {
            int written = SSL_write(w->tls, record + at, (int)(len - at));
            if (written <= 0) {
                return tls_error(w, written) == SSL_ERROR_WANT_WRITE ? (ssize_t)sent : -1;
            }
            at += (size_t)written;
            sent += (size_t)written;
        }
    }
    return (ssize_t)sent;
}

/* Sends TLS's close_notify alert if the socket accepts it, so that the peer can rule out a truncation. */
static void notify_close(struct kl_net__transport *w) {
    if (w->tls != NULL && SSL_is_init_finished(w->tls) && !(SSL_get_shutdown(w->tls) & SSL_SENT_SHUTDOWN)) {
        (void)SSL_shutdown(w->tls);
        ERR_clear_error();
    }
}

/* ---- events ---- */

/* Reads into `buffer`. Returns the number of bytes, 0 if none are available yet, or -1 if the input has ended. */
static ssize_t receive(struct kl_net__transport *w, char *buffer, size_t size) {
    if (w->tls == NULL) {
        ssize_t n = recv(w->fd, buffer, size, 0);
        if (n > 0) {
            return n;
        }
        return n < 0 && (errno == EAGAIN || errno == EINTR) ? 0 : -1;
    }

    /* A full record suggests that more have arrived. Each needs space for all of its content, because epoll would not
     * report the rest. An error after some input is reported again by the next event. */
    size_t total = 0;
    int n;
    ERR_clear_error();
    do {
        n = SSL_read(w->tls, buffer + total, (int)(size - total));
        total += (size_t)KL_MAX(n, 0);
    } while (n == SSL3_RT_MAX_PLAIN_LENGTH && size - total >= SSL3_RT_MAX_PLAIN_LENGTH);
    bool has_ended = n <= 0 && tls_error(w, n) != SSL_ERROR_WANT_READ;
    if (has_ended && total > 0) {
        (void)shutdown(w->fd, SHUT_RD); /* makes sure that there is such an event */
    }
    return has_ended && total == 0 ? -1 : (ssize_t)total;
}

static void read_some(struct kl_net__transport *w) {
    char *input = w->loop->transports->input;
    ssize_t n = receive(w, input, w->ops->large_reads ? LARGE_INPUT_BYTES : INPUT_BYTES);
    if (n < 0) {
        w->ops->gone(w);
    } else if (n > 0) {
        if (!w->ops->request_response) {
            kl_net__transport_ack(w);
        }
        w->ops->input(w, input, (size_t)n);
    }
}

/* Calls the callbacks for one event. event->data.ptr becomes NULL if one of them closes the transport. */
static void handle_event(const struct epoll_event *event) {
    struct kl_net__transport *w = event->data.ptr;
    const uint32_t broken = EPOLLERR | EPOLLHUP;
    if (w->state == KL_TRANSPORT_DETECTING) {
        detect_tls(w);
    }
    if (w->state != KL_TRANSPORT_OPEN) {
        if (w->tls != NULL) {
            continue_handshake(w);
        }
        return;
    }

    if (!w->paused && event->events & (EPOLLIN | broken)) {
        read_some(w);
    } else if (w->paused && !w->ops->half_close && event->events & (EPOLLRDHUP | broken)) {
        w->ops->gone(w);
    }
    if (event->data.ptr != NULL && event->events & (EPOLLOUT | broken)) {
        w->ops->writable(w);
    }
}

static void on_events(uv_poll_t *poll, int status, int events) {
    struct kl_net__transports *all = poll->data;
    struct epoll_event batch[EVENTS_MAX];
    int n = epoll_wait(all->epoll, batch, EVENTS_MAX, 0);
    all->end = batch + KL_MAX(n, 0);
    for (all->at = batch; all->at < all->end; all->at++) {
        if (all->at->data.ptr != NULL) {
            handle_event(all->at);
        }
    }
    all->at = all->end = NULL;
}

/* ---- opening and closing ---- */

bool kl_net__transport_accept(struct kl_net__transport *w, int fd) {
    struct kl_net *n = w->loop->net;
    w->fd = fd;
    w->state = n->tls != NULL ? KL_TRANSPORT_DETECTING : KL_TRANSPORT_OPEN;
    if (!watch(w, EPOLL_CTL_ADD)) {
        close(fd);
        return false;
    }
    set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
    w->incoming = true;
    kl_process_add_connection(fd);
    kl_net__count_up(&n->connections, &n->connections_peak);
    return true;
}

bool kl_net__transport_connect(struct kl_net__transport *w, const struct addrinfo *address, SSL *tls) {
    w->fd = socket(address->ai_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (w->fd < 0) {
        SSL_free(tls);
        return false;
    }
    kl_process_add_connection(w->fd);
    w->tls = tls;
    w->state = KL_TRANSPORT_HANDSHAKE_WRITE; /* if the connection is refused, the handshake's first write fails */
    set_option(w->fd, IPPROTO_TCP, TCP_NODELAY, 1);
    watch_peer(w->fd, NODE_TIMEOUT_S);
    bool started = connect(w->fd, address->ai_addr, address->ai_addrlen) == 0 || errno == EINPROGRESS;
    if (!started || SSL_set_fd(tls, w->fd) != 1 || !watch(w, EPOLL_CTL_ADD)) {
        kl_net__transport_close(w);
        return false;
    }
    return true;
}

void kl_net__transport_move(struct kl_net__transport *to, struct kl_net__transport *from) {
    KL_ASSERT(from->state == KL_TRANSPORT_OPEN && to->loop == from->loop);
    to->fd = from->fd;
    to->tls = from->tls;
    to->incoming = from->incoming;
    drop_events(from);
    watch_peer(to->fd, CLIENT_TIMEOUT_S);
    KL_MUST(watch(to, EPOLL_CTL_MOD));
}

bool kl_net__transport_end(struct kl_net__transport *w) {
    notify_close(w);
    return shutdown(w->fd, SHUT_WR) == 0;
}

void kl_net__transport_close(struct kl_net__transport *w) {
    drop_events(w);
    notify_close(w);
    SSL_free(w->tls);
    w->tls = NULL;
    /* close() alone would leave the registration in place while any other reference to the socket exists. */
    (void)watch(w, EPOLL_CTL_DEL);
    kl_process_remove_connection(w->fd);
    if (w->incoming) {
        kl_net__holder_remove(w);
    }
    close(w->fd);
}

/* ---- reading and writing ---- */

void kl_net__transport_read(struct kl_net__transport *w, bool read) {
    if (w->paused == read) {
        w->paused = !read;
        KL_MUST(watch(w, EPOLL_CTL_MOD));
    }
}

ssize_t kl_net__transport_send(struct kl_net__transport *w, struct iovec *iov, size_t n) {
    if (w->tls != NULL) {
        return send_encrypted(w, iov, n);
    }
    struct msghdr m = {.msg_iov = iov, .msg_iovlen = n};
    ssize_t sent = sendmsg(w->fd, &m, MSG_DONTWAIT | MSG_NOSIGNAL);
    return sent >= 0 || (errno != EAGAIN && errno != EINTR) ? sent : 0;
}

ssize_t kl_net__transport_drain(struct kl_net__transport *w, struct iovec *iov, size_t n) {
    ssize_t sent = kl_net__transport_send(w, iov, n), left = 0;
    if (sent < 0) {
        return -1;
    }
    for (size_t i = 0; i < n; i++) {
        size_t bytes = KL_MIN(iov[i].iov_len, (size_t)sent);
        if (bytes > 0) {
            iov[i] = (struct iovec){(char *)iov[i].iov_base + bytes, iov[i].iov_len - bytes};
        }
        sent -= (ssize_t)bytes;
        left += (ssize_t)iov[i].iov_len;
    }
    return left;
}

void kl_net__transport_limit_unsent(struct kl_net__transport *w, size_t bytes) {
    set_option(w->fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, (int)bytes);
}

void kl_net__transport_wait(struct kl_net__transport *w, bool wait) {
    if (w->waiting != wait) {
        w->waiting = wait;
        KL_MUST(watch(w, EPOLL_CTL_MOD));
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
