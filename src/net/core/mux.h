/* Multiplexed connections between the event loops of two nodes, which carry forwarded requests.
 *
 * An event loop has at most one such connection to each node, and each request is a stream on it. A stream carries
 * messages in both directions. All streams share one system call and one TLS record per iteration of the loop, which
 * makes a forwarded request much cheaper than a request on its own connection.
 *
 * The receiver never pauses the connection. A protocol must therefore limit what it sends without a response.
 *
 * Everything here belongs to one event loop's thread. These functions never call a stream's callbacks. */
#ifndef KL_NET_CORE_MUX_H
#define KL_NET_CORE_MUX_H

#include "net/core/internal.h"

/* ==== mux.c ==== */
/* The callbacks of a stream. Each may open and close any stream. */
struct kl_net__mux_ops {
    /* a complete message has arrived; it is valid only during the call */
    void (*message)(struct kl_net__mux_stream *s, struct kl_slice bytes);
    /* the call of kl_net__mux_write that returned false can be repeated */
    void (*writable)(struct kl_net__mux_stream *s);
    /* the stream has been closed, because the connection has failed or the other node has aborted the stream */
    void (*lost)(struct kl_net__mux_stream *s, enum kl_rc rc, const struct kl_err *err);
};
struct kl_net__mux_stream {
    /* The owner sets `ops` and input.limit, the largest message that it accepts. The rest must be zero. */
    const struct kl_net__mux_ops *ops;
    struct kl_buf input;
    struct kl_net__loop *loop;
    struct kl_net__mux *mux; /* NULL if the stream is closed */
    uint64_t id;
    struct kl_net__link blocked;     /* entry in the connection's queue of streams that wait for `writable` */
    enum kl_net__mux_protocol opens; /* the protocol that the next frame announces, or 0 after the first frame */
    bool is_sent;                    /* the other node may have received and accepted a complete message */
    int64_t silent_ms;               /* if the connection has failed, the time for which it had been silent */
};
/* Opens a stream to `node`, which may be in any Raft group, and connects to that node if necessary. */
void kl_net__mux_open(
    struct kl_net__mux_stream *s, struct kl_net__loop *l, uint16_t node, enum kl_net__mux_protocol protocol);
/* Connects to `node` if necessary, and restarts the idle timeout. Returns true if the node has just responded. */
bool kl_net__mux_keep_open(struct kl_net__loop *l, uint16_t node);
/* Writes a part of a message, or its last part if `is_last` is true, and removes the written bytes from `iov`. Returns
 * false if the caller must repeat the call after `writable`. */
bool kl_net__mux_write(struct kl_net__mux_stream *s, struct iovec *iov, size_t n, bool is_last);
/* Writes a message of at most 16 KiB without waiting. The stream's previous message must be complete. */
void kl_net__mux_notify(struct kl_net__mux_stream *s, struct kl_slice message);
/* Closes a stream after its last message. Written bytes are still sent. Has no effect on a closed stream. */
void kl_net__mux_close(struct kl_net__mux_stream *s);
/* Works like kl_net__mux_close, and calls `lost` at the other node. */
void kl_net__mux_abort(struct kl_net__mux_stream *s);
/* Starts to handle the HTTP request that a stream has received; see kl_net__tunnel_open. */
void kl_net__mux_open_tunnel(struct kl_net__mux_stream *s, struct kl_net__tunnel *t, struct kl_slice request);

/* Handles another node's handshake, and takes over the connection. */
void kl_net__mux_upgrade(struct kl_net__request *r);
/* Closes the loop's idle multiplexed connections, or all of them if `force` is true. */
void kl_net__muxes_hang_up(struct kl_net__loop *l, bool force);
/* Frees the connections of a loop that has stopped, without notifying their streams. */
void kl_net__muxes_free(struct kl_net__loop *l);

/* ==== mux_http.c: an HTTP request as a stream ==== */
struct kl_net__mux_call {
    struct kl_net__mux_stream stream;
    struct kl_net__call *call;
    struct iovec unsent[2]; /* borrowed from the call */
};
/* Returns true if the request has a short body, and its response is needed only as a whole. */
bool kl_net__can_multiplex(const struct kl_net__call *c);
/* Works like kl_net__call for such a request to `node`. kl_net__mux_abort on m->stream cancels the call. */
void kl_net__mux_call(struct kl_net__mux_call *m, struct kl_net__call *c, uint16_t node);
/* Implements kl_net__handlers.accept_stream for KL_NET__MUX_HTTP. */
struct kl_net__mux_stream *kl_net__mux_accept_http(void);

#endif
