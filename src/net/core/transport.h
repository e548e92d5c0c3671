/* The byte transport under every protocol of this directory, and its TLS configuration.
 *
 * A transport belongs to one event loop's thread. Its callbacks are never called from within one of these functions. */
#ifndef KL_NET_CORE_TRANSPORT_H
#define KL_NET_CORE_TRANSPORT_H

#include "http/http.h"

#include <netdb.h>
#include <openssl/types.h>
#include <sys/uio.h>

struct kl_net;
struct kl_net__loop;

/* ==== tls.c: the certificate, and the keys of the cluster's nodes; usable from any thread ==== */
/* Creates n->tls if the server has a certificate or belongs to a cluster. n->member_keys must be set. Fails if the
 * certificate or its key cannot be loaded. The caller must call kl_net__tls_deinit even after an error. */
enum kl_rc kl_net__tls_init(struct kl_net *n, struct kl_err *err);
/* Frees n->tls, if there is one. */
void kl_net__tls_deinit(struct kl_net *n);
/* Creates the TLS state of an incoming connection, which the caller owns. n->tls must not be NULL.
 * `is_postgres` is true if the client is known to use the PostgreSQL protocol. */
SSL *kl_net__tls_accept(struct kl_net *n, bool is_postgres);
/* Creates the TLS state of a connection to another node, which the caller owns. The peer must know the cluster's
 * secret. If `url` is an https URL, a trusted certificate for its host is also sufficient. */
SSL *kl_net__tls_connect(struct kl_net *n, const struct kl_url *url);
/* Returns the certificate hash for tls-server-end-point channel binding (RFC 5929), stored in `buffer`. The result is
 * empty if `tls` is NULL or the RFC defines no hash for this certificate. */
struct kl_slice kl_net__tls_binding(const SSL *tls, uint8_t buffer[64]);

/* ==== transport.c ==== */
struct kl_net__transport;
/* Callbacks and properties of the protocol that runs on a transport. Each callback may close any transport. */
struct kl_net__transport_ops {
    /* bytes have arrived; they are valid only during the call */
    void (*input)(struct kl_net__transport *w, const char *bytes, size_t n);
    /* more bytes can be sent; may be called even if the protocol is not waiting for it */
    void (*writable)(struct kl_net__transport *w);
    /* the input has ended or the connection is broken; must close the transport, or pause it if `half_close` is set */
    void (*gone)(struct kl_net__transport *w);
    /* true if the protocol responds to each request; the response then carries the TCP acknowledgment, so no immediate
     * ACK is needed */
    bool request_response;
    /* true if a peer that has stopped sending may still receive; `gone` is then not called while reading is paused */
    bool half_close;
    bool large_reads; /* true if the input is cheap to process, so that more of it is read at a time */
};
struct kl_net__transport {
    struct kl_net__loop *loop; /* must be set, like `ops`, before the transport is opened; the rest must be zero */
    const struct kl_net__transport_ops *ops;
    SSL *tls; /* owned; NULL if the connection is not encrypted */
    int fd;
    enum __attribute__((packed)) {
        KL_TRANSPORT_OPEN,
        KL_TRANSPORT_DETECTING, /* the first byte will decide whether the connection uses TLS */
        KL_TRANSPORT_HANDSHAKE_READ,
        KL_TRANSPORT_HANDSHAKE_WRITE,
    } state;
    bool waiting, paused;
    bool incoming; /* counted in net->connections */
};
/* Creates the loop's epoll instance and read buffer for transports. Fails with KL_E_NOMEM if no descriptor is
 * available. */
enum kl_rc kl_net__transports_new(struct kl_net__loop *l, struct kl_err *err);
/* Closes the loop's epoll instance. The caller frees l->transports after the loop has been freed. */
void kl_net__transports_close(struct kl_net__loop *l);
/* Opens the transport on an accepted, nonblocking socket, and takes ownership of it. The connection uses TLS if the
 * client begins with a handshake. Returns false, and closes the socket, if the kernel has no resources. */
bool kl_net__transport_accept(struct kl_net__transport *w, int fd);
/* Starts to connect to `address` with TLS, and takes ownership of `tls`. Later calls `writable` if the handshake
 * succeeds, and `gone` otherwise. Returns false, with the transport closed, if the attempt fails immediately. */
bool kl_net__transport_connect(struct kl_net__transport *w, const struct addrinfo *address, SSL *tls);
/* Accepts a TLS handshake as the next input of an unencrypted PostgreSQL connection. */
void kl_net__transport_start_tls(struct kl_net__transport *w);
/* Makes the kernel accept output only while it holds less than `bytes` that it has not sent yet. */
void kl_net__transport_limit_unsent(struct kl_net__transport *w, size_t bytes);
/* Transfers the connection to the transport of a long-lived protocol, and resumes reading. `from` becomes invalid. */
void kl_net__transport_move(struct kl_net__transport *to, struct kl_net__transport *from);
/* Pauses or resumes calls to `input`. */
void kl_net__transport_read(struct kl_net__transport *w, bool read);
/* Closes the connection and discards its pending events. Does not free `w`. */
void kl_net__transport_close(struct kl_net__transport *w);
/* Sends as many bytes as possible without blocking. Returns their number, which may be 0, or -1 if the connection is
 * broken. The next call must begin with the bytes that were not sent, because TLS may have encrypted them already. */
ssize_t kl_net__transport_send(struct kl_net__transport *w, struct iovec *iov, size_t n);
/* Works like kl_net__transport_send, but removes the sent bytes from `iov`. Returns the number of bytes that remain, or
 * -1 if the connection is broken. */
ssize_t kl_net__transport_drain(struct kl_net__transport *w, struct iovec *iov, size_t n);
/* Sets whether `writable` is called when the socket can accept more bytes. */
void kl_net__transport_wait(struct kl_net__transport *w, bool wait);
/* Shuts down the sending direction after all output has been sent. Returns true on success; `gone` is then called when
 * the peer closes its side. */
bool kl_net__transport_end(struct kl_net__transport *w);

#endif
