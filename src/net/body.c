/* Incremental reading of request bodies. It is used for uploads, which must not be held in memory as a whole, and for
 * all other long bodies, so that only authenticated clients can make the server buffer them.
 *
 * h2o dispatches a request only after it has buffered the whole body, so this file inspects the input before h2o does.
 * When a request with a long body begins, the header that declares the body is renamed in the buffer. h2o then sees a
 * request without a body, dispatches it immediately, and stops reading until the response has been sent. Meanwhile this
 * file reads the body from the socket in pieces. It uses a separate buffer, because the request headers stay in h2o's
 * buffer.
 *
 *     POST with a long body -> body hidden -> h2o -> route, authenticate -> kl_net__body_next .. -> response
 *
 * After each response, h2o restarts reading with its own callback. The loop reinstalls this file's callback before it
 * polls again.
 *
 * If a response is sent while the body is still arriving, the connection ends with a lingering close: the socket stays
 * open until the client stops sending or a timeout expires. An immediate close would reset the connection, and the
 * client could lose the response. */
#include "net/internal.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <unistd.h>

#define HEAD_MAX ((size_t)16 << 10)
#define PIECE_BYTES ((size_t)256 << 10)
#define LINGER_MS 10000
#define LINGER_STEP_MS 20
#define PACE_BYTES ((size_t)64 << 10) /* minimum number of bytes that must arrive per keepalive timeout */
#define ENOUGH_BYTES ((size_t)256 << 10)

/* ---- request headers ---- */

struct head {
    size_t len;
    char *framing; /* points to the name of the Content-Length or Transfer-Encoding header in the input buffer */
    size_t n_framing;
    struct kl_slice length;
    bool chunked, multipart, encoded, expects;
    bool has_bare_lf; /* a line contains a bare LF, so h2o would split the lines differently */
};

static bool is_name(struct kl_slice line, const char *name) {
    size_t n = strlen(name);
    return line.len > n && line.ptr[n] == ':' && kl_slice_ieq_str(kl_slice(line.ptr, n), name);
}

/* Records in `h` what one header line declares about the body. */
static void read_line(struct head *h, struct kl_slice line) {
    const char *colon = memchr(line.ptr, ':', line.len);
    h->has_bare_lf = h->has_bare_lf || memchr(line.ptr, '\n', line.len);
    struct kl_slice value = colon ? kl_slice_trim(kl_slice_from(line, (size_t)(colon + 1 - line.ptr))) : KL_SLICE_NONE;
    if (is_name(line, "content-length") || is_name(line, "transfer-encoding")) {
        h->framing = (char *)line.ptr;
        h->n_framing++;
        h->length = is_name(line, "content-length") ? value : KL_SLICE_NONE;
        h->chunked = !h->length.ptr && kl_slice_ieq_str(value, "chunked");
    } else if (is_name(line, "content-type")) {
        h->multipart = kl_media_type_is(value, "multipart/form-data");
    } else if (is_name(line, "content-encoding")) {
        h->encoded = !kl_slice_ieq_str(value, "identity");
    } else if (is_name(line, "expect")) {
        h->expects = kl_slice_ieq_str(value, "100-continue");
    }
}

/* Parses the header lines of a request. `end` points to the end of the last line. */
static struct head read_head(struct kl_slice in, const char *end) {
    struct head h = {.len = (size_t)(end + 4 - in.ptr)};
    for (const char *at = in.ptr, *eol; at < end; at = eol + 2) {
        eol = memmem(at, (size_t)(end + 2 - at), "\r\n", 2);
        if (at != in.ptr) {
            read_line(&h, kl_slice(at, (size_t)(eol - at)));
        }
    }
    return h;
}

static bool is_copy(struct kl_slice in) { return kl_slice_starts_with(in, KL_S("POST /v1/api/copy?")); }

static bool is_stream(struct kl_slice in) {
    return kl_slice_starts_with(in, KL_S("POST /v1/streams/")) || kl_slice_starts_with(in, KL_S("PUT /v1/streams/"));
}

static bool is_sql(struct kl_slice in) {
    static const char *const paths[] = {"POST /v1/api/sql", "POST /api/sql", "POST /api/v1/query"};
    bool found = false;
    for (size_t i = 0; i < KL_LEN(paths); i++) {
        size_t n = strlen(paths[i]); /* the input is longer than each path, so in.ptr[n] is valid */
        found = found || (kl_slice_starts_with(in, kl_slice_str(paths[i])) && (in.ptr[n] == ' ' || in.ptr[n] == '?'));
    }
    return found;
}

/* Returns true if reading the body is deferred until after authentication; *ret then describes the body. h2o rejects
 * all other long bodies. */
static bool is_deferred(struct kl_slice in, const struct head *h, struct kl_net__body *ret) {
    bool sql = is_sql(in), in_pieces = !h->encoded && (is_copy(in) || (sql && h->multipart));
    *ret = (struct kl_net__body){.has_more = true,
        .whole = !in_pieces,
        .chunked = h->chunked,
        .expects_continue = h->expects,
        .head_len = h->len};
    bool mcp = kl_slice_starts_with(in, KL_S("POST /mcp ")) || kl_slice_starts_with(in, KL_S("POST /mcp/ "));
    return (sql || mcp || is_stream(in) || is_copy(in) || kl_slice_starts_with(in, KL_S("POST /v1/api/topics/"))) &&
           !h->has_bare_lf && h->n_framing == 1 &&
           (h->chunked || (kl_parse_u64(h->length, &ret->left) && ret->left > KL_NET__SHORT_BODY));
}

/* Returns true if the headers declare a short body in a common spelling. This fast path spares most requests the full
 * parse. If the result is wrong, h2o rejects the long body. */
static bool declares_short_body(struct kl_slice head) {
    static const char usual[] = "\r\nContent-Length: ", lower[] = "\r\ncontent-length: ";
    size_t n = sizeof usual - 1;
    const char *at = memmem(head.ptr, head.len, usual, n), *end = head.ptr + head.len;
    uint64_t length = 0;
    at = at ? at : memmem(head.ptr, head.len, lower, n);
    for (at = at ? at + n : end; at < end && *at >= '0' && *at <= '9' && length <= KL_NET__SHORT_BODY; at++) {
        length = length * 10 + (uint64_t)(*at - '0');
    }
    return at < end && *at == '\r' && length <= KL_NET__SHORT_BODY;
}

/* Inspects the start of a request, and hides its body from h2o if the body is to be deferred. Returns false if more
 * input is needed to decide. */
static bool inspect_request(struct kl_net__conn *c, h2o_buffer_t *input) {
    struct kl_slice in = kl_slice(input->bytes, input->size);
    size_t skipped = kl_net__empty_line_len(in);
    struct kl_net__body body;
    in = kl_slice_from(in, skipped);
    if (in.len < 5 || (memcmp(in.ptr, "POST ", 5) != 0 && memcmp(in.ptr, "PUT ", 4) != 0)) {
        return in.len >= 5;
    }
    const char *end = memmem(in.ptr, KL_MIN(in.len, HEAD_MAX), "\r\n\r\n", 4);
    if (!end) {
        return in.len >= HEAD_MAX;
    }
    if (declares_short_body(kl_slice(in.ptr, (size_t)(end + 2 - in.ptr)))) {
        return true;
    }
    struct head h = read_head(in, end);
    if (is_deferred(in, &h, &body)) {
        memcpy(h.framing, h.chunked ? "x-kalam-transfers" : "x-kalam-length", h.chunked ? 17 : 14);
        c->body = body;
        c->body.head_len += skipped;
    }
    return true;
}

/* ---- intercepting h2o's reads ---- */

static struct kl_net__conn *conn_of(h2o_socket_t *sock) { return sock->on_close.data; }

struct kl_net__conn *kl_net__conn_of(const struct kl_net__request *r) {
    h2o_conn_t *conn = r->req->conn;
    return conn_of(conn->callbacks->get_socket(conn));
}

static void on_read(h2o_socket_t *sock, const char *err) {
    struct kl_net__conn *c = conn_of(sock);
    h2o_socket_cb read = c->read;
    if (err || inspect_request(c, sock->input)) {
        sock->_cb.read = read;
    }
    read(sock, err); /* h2o's read callback may free the connection `c` */
}

void kl_net__body_watch(struct kl_net__conn *c) {
    c->read = c->sock->_cb.read;
    c->sock->_cb.read = on_read;
}

/* Reinstalls this file's read callback on connections that have sent a response. If h2o has already read bytes of the
 * next request, that request is not checked for a long body. */
static void on_prepare(uv_prepare_t *prepare) {
    struct kl_net__loop *l = prepare->data;
    while (l->responded.next != &l->responded) {
        struct kl_net__conn *c = H2O_STRUCT_FROM_MEMBER(struct kl_net__conn, responded, l->responded.next);
        kl_net__list_del(&c->responded);
        if (c->sock->_cb.read == c->read && c->sock->input->size == 0) {
            c->sock->_cb.read = on_read;
        }
    }
}

void kl_net__body_init(struct kl_net__loop *l) {
    kl_net__list_init(&l->responded);
    kl_net__list_init(&l->lingering);
    uv_prepare_init(l->uv, &l->prepare);
    l->prepare.data = l;
    uv_prepare_start(&l->prepare, on_prepare);
}

void kl_net__body_rearm(struct kl_net__conn *c) {
    kl_net__list_del(&c->responded);
    kl_net__list_add(&c->loop->responded, &c->responded);
}

/* ---- the body ---- */

/* Switches the socket to a new input buffer for the body, because the request headers must stay in h2o's buffer. */
static void open_body(struct kl_net__conn *c) {
    h2o_buffer_t *head = c->sock->input;
    size_t rest = head->size - c->body.head_len;
    h2o_buffer_init(&c->sock->input, &h2o_socket_buffer_prototype);
    h2o_buffer_reserve(&c->sock->input, KL_MAX(rest, PIECE_BYTES));
    memcpy(c->sock->input->bytes, head->bytes + c->body.head_len, rest);
    c->sock->input->size = rest;
    head->size = c->body.head_len;
    c->body.head = head;
}

static void close_body(struct kl_net__conn *c) {
    if (!c->body.head) {
        return;
    }
    /* any bytes left in the body's buffer belong to a pipelined request that h2o has not seen */
    c->body.has_more = c->body.has_more || c->sock->input->size > 0;
    h2o_buffer_dispose(&c->sock->input);
    c->sock->input = c->body.head;
    c->body.head = NULL;
}

/* Moves the buffered bytes of the body to `out`, decoding the chunked encoding if necessary. */
static enum kl_rc copy_piece(struct kl_net__conn *c, struct kl_buf *out) {
    struct kl_net__body *b = &c->body;
    h2o_buffer_t *in = c->sock->input;
    size_t taken = (size_t)KL_MIN(b->left, (uint64_t)in->size), len = taken;
    if (b->chunked && !kl_chunked_decode(&b->chunks, in->bytes, in->size, &taken, &len)) {
        return KL_E_INVALID_INPUT;
    }
    kl_buf_append(out, in->bytes, len);
    h2o_buffer_consume(&c->sock->input, taken);
    b->left -= b->chunked ? 0 : taken;
    b->has_more = b->chunked ? b->chunks.state != KL_CHUNKED_ENDED : b->left > 0;
    return out->failed ? KL_E_NOMEM : KL_OK;
}

static void end_piece(struct kl_net__request *r, enum kl_rc rc) {
    struct kl_net__conn *c = kl_net__conn_of(r);
    h2o_socket_read_stop(c->sock);
    kl_loop_cancel(r->loop->loop, &r->later);
    c->body.reader = NULL;
    r->body_next(r, rc);
}

static void on_piece(h2o_socket_t *sock, const char *err) {
    struct kl_net__conn *c = conn_of(sock);
    struct kl_net__request *r = c->body.reader;
    enum kl_rc rc = err ? KL_E_CANCELLED : copy_piece(c, r->body_out);
    if (rc != KL_OK || !c->body.has_more || r->body_out->len - c->body.piece_start >= ENOUGH_BYTES) {
        end_piece(r, rc);
    }
}

static void on_read_timeout(struct kl_task *t) {
    struct kl_net__request *r = H2O_STRUCT_FROM_MEMBER(struct kl_net__request, later.task, t);
    end_piece(r, r->body_out->len - kl_net__conn_of(r)->body.piece_start >= PACE_BYTES ? KL_OK : KL_E_TIMEOUT);
}

static void read_piece(struct kl_net__request *r) {
    struct kl_net__conn *c = kl_net__conn_of(r);
    r->later.task.run = on_read_timeout;
    kl_loop_post_later(r->loop->loop, &r->later, (int64_t)r->loop->net->o.keepalive_s * 1000);
    h2o_socket_read_start(c->sock, on_piece);
    if (c->sock->input->size > 0) {
        on_piece(c->sock, NULL);
    }
}

static void on_continued(h2o_socket_t *sock, const char *err) {
    struct kl_net__request *r = conn_of(sock)->body.reader;
    if (!r) { /* no request is waiting for the body, because the read was stopped before this callback ran */
        return;
    }
    if (err) {
        conn_of(sock)->body.reader = NULL;
        r->body_next(r, KL_E_CANCELLED);
    } else {
        read_piece(r);
    }
}

void kl_net__body_next(
    struct kl_net__request *r, struct kl_buf *out, void (*next)(struct kl_net__request *r, enum kl_rc rc)) {
    static h2o_iovec_t continue_response = {H2O_STRLIT("HTTP/1.1 100 Continue\r\n\r\n")};
    struct kl_net__conn *c = kl_net__conn_of(r);
    bool first = !c->body.head;
    if (first) {
        open_body(c);
    }
    c->body.piece_start = out->len;
    r->body_out = out;
    r->body_next = next;
    c->body.reader = r;
    if (first && c->body.expects_continue && c->sock->input->size == 0) {
        h2o_socket_write(c->sock, &continue_response, 1, on_continued);
    } else {
        read_piece(r);
    }
}

void kl_net__body_stop(struct kl_net__request *r) {
    struct kl_net__conn *c = kl_net__conn_of(r);
    if (c->body.reader == r) {
        h2o_socket_read_stop(c->sock);
        kl_loop_cancel(r->loop->loop, &r->later);
        c->body.reader = NULL;
    }
}

void kl_net__body_cancel(struct kl_net__request *r) {
    struct kl_net__conn *c = r->req ? kl_net__conn_of(r) : NULL;
    if (c && c->body.reader == r) {
        shutdown(h2o_socket_get_fd(c->sock), SHUT_RD); /* makes the pending read see a premature end of file */
    }
}

enum kl_rc kl_net__body_error(enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_E_TIMEOUT) {
        return kl_fail(err, rc, "timed out reading the request body");
    }
    if (rc == KL_E_INVALID_INPUT) {
        return kl_fail(err, rc, "invalid chunked encoding in the request body");
    }
    return kl_fail(err, rc, "the request body is incomplete");
}

/* ---- lingering close, for responses that are sent before the body has ended ---- */

struct lingering {
    struct kl_delayed due;
    struct kl_net__loop *loop;
    struct kl_net__link link;
    int fd;
    int64_t until_ms;
};

static void end_lingering(struct lingering *g) {
    kl_net__list_del(&g->link);
    close(g->fd);
    free(g);
}

/* Discards the input that has arrived, and closes the socket at end of file, on an error or after the timeout. */
static void on_linger(struct kl_task *t) {
    struct lingering *g = H2O_STRUCT_FROM_MEMBER(struct lingering, due.task, t);
    ssize_t n;
    do {
        n = recv(g->fd, NULL, PIECE_BYTES, MSG_DONTWAIT | MSG_TRUNC);
    } while (n > 0);
    if (n == 0 || errno != EAGAIN || kl_clock_mono_ms() > g->until_ms) {
        end_lingering(g);
    } else {
        kl_loop_post_later(g->loop->loop, &g->due, LINGER_STEP_MS);
    }
}

void kl_net__linger(struct kl_net__loop *l, int fd) {
    struct lingering *g = kl_xcalloc(1, sizeof *g);
    *g = (struct lingering){.due.task.run = on_linger, .loop = l, .fd = fd, .until_ms = kl_clock_mono_ms() + LINGER_MS};
    kl_net__list_add(&l->lingering, &g->link);
    shutdown(fd, SHUT_WR);
    kl_loop_post_later(l->loop, &g->due, 0);
}

void kl_net__linger_end(struct kl_net__loop *l) {
    while (l->lingering.next != &l->lingering) {
        struct lingering *g = H2O_STRUCT_FROM_MEMBER(struct lingering, link, l->lingering.next);
        /* the timer must not fire, because the loop runs once more when it is freed */
        kl_loop_cancel(l->loop, &g->due);
        end_lingering(g);
    }
}

void kl_net__body_abandon(struct kl_net__request *r) {
    struct kl_net__conn *c = kl_net__conn_of(r);
    close_body(c);
    if (c->body.has_more) {
        r->req->http1_is_persistent = 0;
        c->linger = c->linger < 0 ? fcntl(h2o_socket_get_fd(c->sock), F_DUPFD_CLOEXEC, 0) : c->linger;
        if (kl_process_fd_is_reserved(c->linger)) {
            close(c->linger);
            c->linger = -1;
        }
    }
}
