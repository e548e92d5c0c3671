/* One connection to another node. Only link.c uses this interface, and it tracks which peer the connection belongs to.
 * Event loop thread only. */
#ifndef KL_RAFT_CONN_H
#define KL_RAFT_CONN_H

#include "raft/link.h"

#include <sys/socket.h>
#include <uv.h>

enum kl__conn_state { DIALING, GREETING, SECURING, AWAITING_HELLO, OPEN, REFUSING };

struct kl__conn {
    /* Fields managed by link.c. */
    struct kl__conn *next;
    struct kl__links *links;
    struct kl__peer *peer; /* NULL until the peer has identified itself */
    int64_t deadline_ms;   /* time by which the connection must reach the OPEN state */
    int64_t ping_ms;
    struct kl__arrival arrival; /* partially received AppendEntries message */
    /* id of the node that opened this connection for blocking calls (channel.h); 0 for a normal connection */
    uint16_t channel_node;
    bool is_group_call; /* that node is in another Raft group */

    /* Fields set by conn.c and read by link.c. After the TLS handshake, link.c sets `state`. */
    enum kl__conn_state state;
    int64_t last_received_ms;
    char address[80]; /* remote address, for log messages */

    /* Fields private to conn.c. */
    const struct kl__links_options *options;
    SSL_CTX *tls;
    SSL *ssl;
    uv_poll_t poll;
    int fd, events;
    bool dialed;
    struct kl_buf in, out;
    size_t out_at;
    struct append *appends, **appends_end; /* queue of AppendEntries messages to send */
    size_t n_appends, append_bytes;
    int64_t stamp; /* of the latest AppendEntries message, even if it was dropped */
};

/* Creates a connection for an accepted socket, and takes ownership of `fd`. Returns NULL, after closing the socket, if
 * the event loop cannot poll it. */
struct kl__conn *kl__conn_new(const struct kl__links_options *o, SSL_CTX *tls, int fd, const struct sockaddr *a);
/* Starts a non-blocking connection attempt to `a`. Returns NULL if that fails immediately. */
struct kl__conn *kl__conn_dial(const struct kl__links_options *o, SSL_CTX *tls, const struct sockaddr *a);
/* Frees the connection. Call this only after the event loop has closed its poll handle. */
void kl__conn_free(struct kl__conn *c);
/* Queues a RAFT_APPEND_ENTRIES message for sending, or drops it if the queue is full. */
void kl__conn_append(struct kl__conn *c, const struct kl__message *m);
/* Queues a frame for sending, or drops it if the output buffer is full. */
void kl__conn_frame(struct kl__conn *c, uint8_t type, struct kl_slice body);

/* Handles a received frame; an error closes the connection. Implemented in link.c. */
enum kl_rc kl__link_frame(struct kl__conn *c, const struct kl__frame *f, struct kl_err *err);
/* Closes and frees a connection that has failed or ended. Implemented in link.c. */
void kl__link_drop(struct kl__conn *c, enum kl_rc rc, const char *reason);

#endif
