/* A connection to another member for calls that wait, each end on a thread of its own. It begins like the others
 * (hello.c); then the one who dialled says that it is one of these, and link.c gives the accepted end away. */
#ifndef KL_CLUSTER_CHANNEL_H
#define KL_CLUSTER_CHANNEL_H

#include "cluster/link.h"

struct kl__channel {
    int fd; /* -1: none */
    SSL *ssl;
    int64_t patience_ms;         /* with a silent peer; 0: as long as `until` lets it */
    bool (*is_heard)(void *ctx); /* or NULL. True: the peer lives, and may take longer than that */
    void *ctx;
    const struct kl_until *until;
    const _Atomic bool *stopped; /* ends whatever waits, with KL_E_SHUTTING_DOWN */
};

struct kl__dial {
    const char *address; /* host:port */
    SSL_CTX *tls;
    const struct kl__keys *keys;
    const struct kl__hello *self;
};
/* Takes the fields of `ch` from patience_ms on as they are. Whatever it returns, kl__channel_end follows. */
enum kl_rc kl__channel_dial(struct kl__channel *ch, const struct kl__dial *d, struct kl_err *err);
/* At the other end, first: tells that it was taken. */
enum kl_rc kl__channel_accept(struct kl__channel *ch, struct kl_err *err);
void kl__channel_end(struct kl__channel *ch);

/* A message is its length, u32, and that many bytes. KL_E_END: the peer has closed the connection. */
enum kl_rc kl__channel_send(struct kl__channel *ch, struct kl_slice message, struct kl_err *err);
enum kl_rc kl__channel_receive(struct kl__channel *ch, struct kl_buf *ret, struct kl_err *err); /* within its limit */

#endif
