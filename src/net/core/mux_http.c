/* Forwarded HTTP requests on a multiplexed connection (mux.h). The request is one message, and the response is another.
 * The receiving node runs the request in a tunnel, so its endpoint treats it like any other forwarded request. */
#include "net/core/mux.h"

#include <stdlib.h>

#define REQUEST_BYTES (4 * KL_NET__SHORT_BODY) /* leaves space for the headers */

/* ---- at the forwarding node ---- */

static struct kl_net__mux_call *call_of(struct kl_net__mux_stream *s) {
    return KL_CONTAINER_OF(s, struct kl_net__mux_call, stream);
}

static void send_request(struct kl_net__mux_stream *s) {
    struct kl_net__mux_call *m = call_of(s);
    m->call->sent = kl_net__mux_write(s, m->unsent, KL_LEN(m->unsent), true);
}

/* Parses the response and completes the call. The end of the message delimits a body of unknown length. */
static void on_response(struct kl_net__mux_stream *s, struct kl_slice bytes) {
    struct kl_net__call *c = call_of(s)->call;
    struct kl_http response;
    struct kl_err err;
    size_t used;
    kl_net__mux_close(s);
    kl_http_init(&response, s->loop->net->options.max_result_bytes);
    enum kl_rc rc = kl_http_feed(&response, bytes, &used, &err);
    if (rc == KL_OK && response.state != KL_HTTP_DONE) {
        rc = kl_http_end(&response, &err);
    }

    c->response = &response;
    c->done(c, rc, &err);
    kl_http_deinit(&response);
}

static void on_call_lost(struct kl_net__mux_stream *s, enum kl_rc rc, const struct kl_err *err) {
    struct kl_net__call *c = call_of(s)->call;
    c->sent = s->is_sent;
    c->done(c, rc, err);
}

bool kl_net__can_multiplex(const struct kl_net__call *c) {
    return c->more == NULL && c->part == NULL && c->body.len <= KL_NET__SHORT_BODY;
}

void kl_net__mux_call(struct kl_net__mux_call *m, struct kl_net__call *c, uint16_t node) {
    static const struct kl_net__mux_ops ops = {.message = on_response, .writable = send_request, .lost = on_call_lost};
    KL_ASSERT(kl_net__can_multiplex(c) && c->upgraded == NULL && !c->is_head);
    *m = (struct kl_net__mux_call){
        .stream = {.ops = &ops, .input.limit = c->loop->net->options.max_result_bytes + KL_HTTP_MAX_HEAD},
        .call = c,
        .unsent = {{(char *)c->head.ptr, c->head.len}, {(char *)c->body.ptr, c->body.len}}};
    kl_net__mux_open(&m->stream, c->loop, node, KL_NET__MUX_HTTP);
    send_request(&m->stream);
}

/* ---- at the receiving node ---- */

/* Freed when its tunnel closes, or when its stream ends before the tunnel has been opened. */
struct served_request {
    struct kl_net__mux_stream stream;
    struct kl_net__tunnel tunnel;
};

static struct served_request *served_of(struct kl_net__mux_stream *s) {
    return KL_CONTAINER_OF(s, struct served_request, stream);
}

static bool write_response(struct kl_net__tunnel *t, struct iovec *head, struct iovec *content, bool is_last) {
    struct kl_net__mux_stream *s = &KL_CONTAINER_OF(t, struct served_request, tunnel)->stream;
    if (s->mux == NULL) {
        return true;
    }
    struct iovec parts[] = {*head, *content};
    bool is_written = kl_net__mux_write(s, parts, KL_LEN(parts), is_last);
    *head = parts[0];
    *content = parts[1];
    if (is_written && is_last) {
        kl_net__mux_close(s);
    }
    return is_written;
}

static void on_tunnel_closed(struct kl_net__tunnel *t) {
    struct served_request *q = KL_CONTAINER_OF(t, struct served_request, tunnel);
    kl_net__mux_abort(&q->stream); /* the stream is still open only if the response is incomplete */
    free(q);
}

static void on_request(struct kl_net__mux_stream *s, struct kl_slice bytes) {
    struct served_request *q = served_of(s);
    if (q->tunnel.conn != NULL) {
        return;
    }
    if (bytes.len == 0) {
        on_tunnel_closed(&q->tunnel);
    } else {
        kl_net__mux_open_tunnel(s, &q->tunnel, bytes);
    }
}

static void resume_response(struct kl_net__mux_stream *s) { kl_net__tunnel_resume(&served_of(s)->tunnel); }

static void on_request_lost(struct kl_net__mux_stream *s, enum kl_rc rc, const struct kl_err *err) {
    struct served_request *q = served_of(s);
    if (q->tunnel.conn != NULL) {
        kl_net__tunnel_cancel(&q->tunnel);
    } else {
        free(q);
    }
}

struct kl_net__mux_stream *kl_net__mux_accept_http(void) {
    static const struct kl_net__mux_ops ops = {
        .message = on_request, .writable = resume_response, .lost = on_request_lost};
    struct served_request *q = kl_xmalloc(sizeof *q);
    *q = (struct served_request){.stream = {.ops = &ops, .input.limit = REQUEST_BYTES},
        .tunnel = {.write = write_response, .closed = on_tunnel_closed}};
    return &q->stream;
}
