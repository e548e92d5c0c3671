/* One connection to another node: the handshake, and conversion between socket bytes and frames.
 *
 *     DIALING -> GREETING -> SECURING -> AWAITING_HELLO -> OPEN       any state ends with kl__link_drop()
 *                                                 \------> REFUSING   until the peer has read the reason
 *
 * Buffering for a slow peer is bounded: at most 64 MB of entries, which are shared with other holders, and some small
 * frames. Further messages are dropped, and Raft retransmits them. Large entries are sent in parts, so that small
 * frames can be interleaved.
 *
 * Runs on the event loop's thread. */
#include "raft/conn.h"

#include <errno.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <openssl/err.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#define READ_BYTES (16u << 10)
#define READS_AT_ONCE 64
#define WRITES_AT_ONCE 256
#define OUT_LOW (64u << 10) /* queued entries are copied to the output buffer while it holds less than this */
#define OUT_MAX (4u << 20)
#define APPENDS_MAX 1024
#define APPEND_BYTES_MAX (64u << 20)

/* An AppendEntries message that is queued or partially sent. */
struct append {
    struct append *next;
    uint64_t previous;  /* index that precedes the message's first entry */
    struct kl_buf head; /* encoded message header; empty once it has been sent */
    size_t left;        /* number of entry bytes still to send */
    unsigned n, at;     /* number of entries in the message, and index of the next entry to send */
    size_t at_byte;
    struct kl__entry *entries[];
};

/* ---- send queue ---- */

static void free_append(struct append *a) {
    for (unsigned i = 0; i < a->n; i++) {
        kl__entry_unref(a->entries[i]);
    }
    kl_buf_deinit(&a->head);
    free(a);
}

static void put_entry_bytes(struct kl__conn *c, struct append *a, size_t n) {
    a->left -= n;
    c->append_bytes -= n;
    while (n > 0) {
        struct kl_slice rest = kl_slice_from(a->entries[a->at]->bytes, a->at_byte);
        size_t some = KL_MIN(n, rest.len);
        kl_buf_append(&c->out, rest.ptr, some);
        n -= some;
        a->at_byte += some;
        if (some == rest.len) {
            a->at++;
            a->at_byte = 0;
        }
    }
}

/* Writes the next frame of the first queued AppendEntries message to the output buffer. */
static void put_append_frame(struct kl__conn *c) {
    struct append *a = c->appends;
    size_t n = KL_MIN(a->left, KL__PART_BYTES);
    if (a->head.len > 0) {
        kl__frame_head(&c->out, KL__FRAME_RAFT + RAFT_APPEND_ENTRIES, a->head.len + n);
        kl_buf_slice(&c->out, kl_buf_view(&a->head));
        kl_buf_deinit(&a->head);
    } else {
        kl__frame_head(&c->out, KL__FRAME_PART, sizeof(int64_t) + n);
        kl_buf_le64(&c->out, (uint64_t)c->stamp);
    }
    put_entry_bytes(c, a, n);
    if (a->left == 0) {
        c->appends = a->next;
        c->appends_end = c->appends ? c->appends_end : &c->appends;
        c->n_appends--;
        free_append(a);
    }
}

static void fill_out(struct kl__conn *c) {
    if (c->out_at > 0) {
        c->out.len -= c->out_at;
        memmove(c->out.data, c->out.data + c->out_at, c->out.len);
        c->out_at = 0;
    }
    while (c->appends && c->out.len < OUT_LOW) {
        put_append_frame(c);
    }
}

static void on_ready(uv_poll_t *poll, int status, int events);

static void watch(struct kl__conn *c, int events) {
    if (c->events != events) {
        c->events = events;
        uv_poll_start(&c->poll, events, on_ready);
    }
}

/* Clears errno and OpenSSL's error queue before a TLS call. Checks the queue first, because that is much faster than
 * clearing it. */
static void clear_errors(void) {
    if (ERR_peek_error() != 0) {
        ERR_clear_error();
    }
    errno = 0;
}

static enum kl_rc tls_failed(struct kl_err *err) {
    unsigned long code = ERR_get_error();
    const char *reason = NULL;
    if (code) {
        reason = ERR_reason_error_string(code);
    } else if (errno) {
        reason = strerror(errno);
    }
    return kl_fail(err, KL_E_IO, "%s", reason ? reason : "the peer closed the connection");
}

/* Classifies a TLS call that returned n <= 0. Returns KL_OK if it can be retried once the socket is readable, or
 * writable if *ret_writable was set. */
static enum kl_rc tls_paused(struct kl__conn *c, int n, bool *ret_writable, struct kl_err *err) {
    switch (SSL_get_error(c->ssl, n)) {
    case SSL_ERROR_WANT_READ:
        return KL_OK;
    case SSL_ERROR_WANT_WRITE:
        *ret_writable = true;
        return KL_OK;
    case SSL_ERROR_ZERO_RETURN:
        return kl_fail(err, KL_E_END, "the peer closed the connection");
    default:
        return tls_failed(err);
    }
}

/* Writes buffered frames and queued entries until none remain, the socket would block, or WRITES_AT_ONCE is reached. */
static enum kl_rc write_some(struct kl__conn *c, struct kl_err *err) {
    bool more = false;
    for (int i = 0;; i++) {
        if (c->appends && c->out.len - c->out_at < OUT_LOW) {
            fill_out(c);
        }
        if (c->out.len == c->out_at) {
            kl_buf_clear(&c->out);
            c->out_at = 0;
            break;
        }
        if (i == WRITES_AT_ONCE) { /* yield to other connections */
            more = true;
            break;
        }
        clear_errors();
        int n = SSL_write(c->ssl, c->out.data + c->out_at, (int)(c->out.len - c->out_at));
        if (n <= 0) {
            KL_TRY(tls_paused(c, n, &more, err));
            break;
        }
        c->out_at += (size_t)n;
    }
    watch(c, UV_READABLE | (more ? UV_WRITABLE : 0));
    return KL_OK;
}

/* Starts writing, for callers that must not drop the connection. After an error it shuts the socket down, so that the
 * event loop detects the failure later. */
static void write_soon(struct kl__conn *c) {
    struct kl_err err;
    if (!(c->events & UV_WRITABLE) && write_some(c, &err) != KL_OK) {
        shutdown(c->fd, SHUT_RDWR);
    }
}

void kl__conn_frame(struct kl__conn *c, uint8_t type, struct kl_slice body) {
    if (c->out.len - c->out_at + body.len <= OUT_MAX) {
        kl__frame_head(&c->out, type, body.len);
        kl_buf_slice(&c->out, body);
        write_soon(c);
    }
}

/* While other AppendEntries messages are queued, one without entries is redundant, and one that does not start at a
 * later index than the last queued message is a retransmission. Both are dropped, and the next part carries their
 * stamp, so that the follower confirms reads while it receives a large entry. */
void kl__conn_append(struct kl__conn *c, const struct kl__message *m) {
    const struct raft_append_entries *ae = &m->raft.append_entries;
    c->stamp = m->stamp;
    size_t bytes = 0;
    for (unsigned i = 0; i < ae->n_entries; i++) {
        bytes += m->entries[i]->bytes.len;
    }
    if (c->appends) {
        const struct append *last = KL_CONTAINER_OF(c->appends_end, struct append, next);
        if (ae->n_entries == 0 || ae->prev_log_index <= last->previous || c->n_appends == APPENDS_MAX ||
            c->append_bytes + bytes > APPEND_BYTES_MAX) {
            return;
        }
    }
    struct append *a = kl_xcalloc(1, sizeof *a + ae->n_entries * sizeof *a->entries);
    a->previous = ae->prev_log_index;
    a->left = bytes;
    a->n = ae->n_entries;
    for (unsigned i = 0; i < a->n; i++) {
        a->entries[i] = kl__entry_ref(m->entries[i]);
    }
    kl__message_encode(&a->head, m);
    *c->appends_end = a;
    c->appends_end = &a->next;
    c->n_appends++;
    c->append_bytes += bytes;
    write_soon(c);
}

static enum kl_rc dispatch_frames(struct kl__conn *c, struct kl_err *err) {
    struct kl_slice in = kl_buf_view(&c->in);
    struct kl__frame f;
    enum kl_rc rc;
    while ((rc = kl__frame_next(&in, &f, err)) == KL_OK) {
        if (kl_fault("cluster.link.cut")) {
            return kl_fail(err, KL_E_IO, "fault point cluster.link.cut");
        }
        KL_TRY(kl__link_frame(c, &f, err));
    }
    memmove(c->in.data, in.ptr, in.len);
    c->in.len = in.len;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Reads and dispatches the available frames. Read-ahead reduces a short frame from three system calls to one. Polling
 * does not report data that OpenSSL has buffered, so the loop drains it all, and turns read-ahead off when it must
 * yield to other connections. */
static enum kl_rc read_some(struct kl__conn *c, struct kl_err *err) {
    bool writable = false;
    for (int i = 0; i == 0 || SSL_has_pending(c->ssl); i++) {
        KL_MUST(kl_buf_reserve(&c->in, READ_BYTES)); /* the buffer's limit allows one frame plus one read */
        SSL_set_read_ahead(c->ssl, c->state == OPEN && i < READS_AT_ONCE);
        clear_errors();
        int n = SSL_read(c->ssl, c->in.data + c->in.len, READ_BYTES);
        if (n <= 0) {
            return tls_paused(c, n, &writable, err);
        }
        c->in.len += (size_t)n;
        c->last_received_ms = kl__now_ms();
        KL_TRY(dispatch_frames(c, err));
    }
    return KL_OK;
}

/* ---- connection setup ---- */

/* Advances the TLS handshake. When it completes, verifies that the pre-shared key was used and sends the hello. */
static enum kl_rc handshake(struct kl__conn *c, struct kl_err *err) {
    struct kl_buf b = {0};
    bool writable = false;
    clear_errors();
    int n = SSL_do_handshake(c->ssl);
    if (n != 1) {
        KL_TRY(tls_paused(c, n, &writable, err));
        watch(c, writable ? UV_WRITABLE : UV_READABLE);
        return KL_OK;
    }
    if (!SSL_session_reused(c->ssl)) { /* only the pre-shared key authenticates a peer; a certificate does not */
        return kl_fail(err, KL_E_PERMISSION_DENIED, "the peer did not authenticate with the cluster secret");
    }
    c->state = AWAITING_HELLO;
    watch(c, UV_READABLE);
    kl__hello_encode(&b, c->options->self);
    kl__conn_frame(c, KL__FRAME_HELLO, kl_buf_view(&b));
    kl_buf_deinit(&b);
    return KL_OK;
}

static enum kl_rc start_tls(struct kl__conn *c, const struct kl__key *key, struct kl_err *err) {
    c->ssl = SSL_new(c->tls);
    if (!c->ssl || SSL_set_fd(c->ssl, c->fd) != 1) {
        return tls_failed(err);
    }
    SSL_set_app_data(c->ssl, (void *)key);
    if (c->dialed) {
        SSL_set_connect_state(c->ssl);
    } else {
        SSL_set_accept_state(c->ssl);
    }
    c->state = SECURING;
    return handshake(c, err);
}

/* Sends plaintext and frees the buffer. A new socket always has space for these few bytes, so a short write is an
 * error. */
static enum kl_rc send_plaintext(struct kl__conn *c, struct kl_buf *b, struct kl_err *err) {
    ssize_t n = send(c->fd, b->data, b->len, MSG_NOSIGNAL);
    bool sent = n == (ssize_t)b->len;
    kl_buf_deinit(b);
    if (!sent) {
        return kl_fail(err, KL_E_IO, "%s", n < 0 ? strerror(errno) : "short write on the socket");
    }
    return KL_OK;
}

static enum kl_rc greet(struct kl__conn *c, struct kl_err *err) {
    struct kl_buf b = {0};
    kl__greeting_put(&b, c->options->keys);
    c->state = GREETING;
    watch(c, UV_READABLE);
    return send_plaintext(c, &b, err);
}

/* Reads the peer's greeting or greeting reply, then starts TLS. Never reads past it, because the following bytes belong
 * to TLS. */
static enum kl_rc read_greeting(struct kl__conn *c, struct kl_err *err) {
    size_t wanted = c->dialed ? KL__GREETING_REPLY_BYTES : KL__GREETING_BYTES;
    const struct kl__key *key;
    KL_MUST(kl_buf_reserve(&c->in, wanted));
    ssize_t n = recv(c->fd, c->in.data + c->in.len, wanted - c->in.len, 0);
    if (n <= 0) {
        if (n == 0) {
            return kl_fail(err, KL_E_END, "the peer closed the connection");
        }
        if (errno == EAGAIN || errno == EINTR) {
            return KL_OK;
        }
        return kl_fail(err, KL_E_IO, "%s", strerror(errno));
    }
    c->in.len += (size_t)n;
    if (c->in.len < wanted) {
        return KL_OK;
    }
    if (c->dialed) {
        KL_TRY(kl__greeting_read_reply(c->options->keys, kl_buf_view(&c->in), &key, err));
    } else {
        struct kl_buf b = {0};
        enum kl_rc rc = kl__greeting_reply(c->options->keys, kl_buf_view(&c->in), &b, &key, err);
        KL_TRY(send_plaintext(c, &b, rc == KL_OK ? err : NULL));
        KL_TRY(rc);
    }
    kl_buf_clear(&c->in);
    return start_tls(c, key, err);
}

/* Handles socket readiness according to the connection's state. */
static enum kl_rc advance(struct kl__conn *c, int events, struct kl_err *err) {
    switch (c->state) {
    case DIALING:
        return greet(c, err);
    case GREETING:
        return read_greeting(c, err);
    case SECURING:
        return handshake(c, err);
    default:
        if (events & UV_READABLE) {
            KL_TRY(read_some(c, err));
        }
        return c->out.len > c->out_at ? write_some(c, err) : KL_OK;
    }
}

/* Handles a poll event on the socket, and drops the connection after an error. */
static void on_ready(uv_poll_t *poll, int status, int events) {
    struct kl__conn *c = poll->data;
    struct kl_err err;
    enum kl_rc rc;
    if (status < 0) { /* libuv reports only that an error occurred, so get the cause from the socket */
        int problem = 0;
        socklen_t len = sizeof problem;
        getsockopt(c->fd, SOL_SOCKET, SO_ERROR, &problem, &len);
        rc = kl_fail(&err, KL_E_IO, "%s", problem ? strerror(problem) : "the peer closed the connection");
    } else {
        rc = advance(c, events, &err);
    }
    if (rc != KL_OK) {
        kl__link_drop(c, rc, err.msg);
    }
}

static socklen_t address_len(const struct sockaddr *a) {
    return a->sa_family == AF_INET6 ? sizeof(struct sockaddr_in6) : sizeof(struct sockaddr_in);
}

/* Creates a connection for a socket and starts polling it. Closes the socket and returns NULL on failure. */
static struct kl__conn *create_conn(
    const struct kl__links_options *o, SSL_CTX *tls, int fd, const struct sockaddr *a, bool dialed) {
    struct kl__conn *c = kl_xcalloc(1, sizeof *c);
    char host[64] = "?", port[8] = "?";
    int one = 1;
    if (uv_poll_init(kl_loop_uv(o->loop), &c->poll, fd) != 0) {
        close(fd);
        free(c);
        return NULL;
    }
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof one);
    getnameinfo(a, address_len(a), host, sizeof host, port, sizeof port, NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(c->address, sizeof c->address, strchr(host, ':') ? "[%s]:%s" : "%s:%s", host, port);
    c->options = o;
    c->tls = tls;
    c->fd = fd;
    c->dialed = dialed;
    c->state = dialed ? DIALING : GREETING;
    c->poll.data = c;
    c->appends_end = &c->appends;
    c->last_received_ms = kl__now_ms();
    watch(c, dialed ? UV_WRITABLE : UV_READABLE);
    return c;
}

struct kl__conn *kl__conn_new(const struct kl__links_options *o, SSL_CTX *tls, int fd, const struct sockaddr *a) {
    return create_conn(o, tls, fd, a, false);
}

struct kl__conn *kl__conn_dial(const struct kl__links_options *o, SSL_CTX *tls, const struct sockaddr *a) {
    int fd = socket(a->sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
    if (fd >= 0 && (connect(fd, a, address_len(a)) == 0 || errno == EINPROGRESS)) {
        return create_conn(o, tls, fd, a, true);
    }
    if (fd >= 0) {
        int problem = errno;
        close(fd);
        errno = problem;
    }
    return NULL;
}

void kl__conn_free(struct kl__conn *c) {
    SSL_free(c->ssl);
    if (c->fd >= 0) {
        close(c->fd);
    }
    kl_buf_deinit(&c->in);
    kl_buf_deinit(&c->out);
    kl__arrival_end(&c->arrival);
    while (c->appends) {
        struct append *a = c->appends;
        c->appends = a->next;
        free_append(a);
    }
    free(c);
}
