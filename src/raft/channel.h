/* A channel is a connection to another node for blocking calls, with a dedicated thread at each end. It starts with the
 * usual handshake (hello.c). The dialing node then identifies the connection as a channel, and link.c hands the
 * accepted socket to another thread. */
#ifndef KL_RAFT_CHANNEL_H
#define KL_RAFT_CHANNEL_H

#include "raft/link.h"

struct kl__channel {
    int fd; /* socket, or -1 if not connected */
    SSL *ssl;
    int64_t timeout_ms; /* how long the peer may send nothing; 0 means that only `until` applies */
    /* Optional callback. If it returns true, the peer is known to be alive, and the wait continues past timeout_ms. */
    bool (*is_alive)(void *ctx);
    void *ctx;
    const struct kl_deadline *until;
    const _Atomic bool *stopped; /* when set, aborts any wait with KL_E_SHUTTING_DOWN */
};

struct kl__dial {
    const char *address; /* address of the peer, as host:port */
    SSL_CTX *tls;
    const struct kl__keys *keys;
    const struct kl__hello *self;
};
/* Connects to a peer and performs the handshake. The caller first sets timeout_ms and the later fields of `ch`, and
 * must call kl__channel_close afterward, even on failure. */
enum kl_rc kl__channel_dial(struct kl__channel *ch, const struct kl__dial *d, struct kl_err *err);
/* Notifies the dialing node that the channel was accepted. This must be the first call on the accepting side. */
enum kl_rc kl__channel_accept(struct kl__channel *ch, struct kl_err *err);
/* Closes the socket and frees the TLS session. Safe to call on a closed channel. */
void kl__channel_close(struct kl__channel *ch);

/* Sends one message, framed as a u32 length and that many bytes. Returns KL_E_END if the peer has closed the
 * connection. */
enum kl_rc kl__channel_send(struct kl__channel *ch, struct kl_slice message, struct kl_err *err);
/* Reads the next message into `ret`, replacing its contents. Returns KL_E_TOO_LARGE if the message exceeds the buffer's
 * limit, or KL_E_END if the peer has closed the connection. */
enum kl_rc kl__channel_receive(struct kl__channel *ch, struct kl_buf *ret, struct kl_err *err);

#endif
