/* The TLS state of one connection (tls_stream.c). A stream belongs to the thread of its event loop. */
#ifndef KL_NET_CORE_TLS_STREAM_H
#define KL_NET_CORE_TLS_STREAM_H

#include "base/base.h"

#include <openssl/types.h>
#include <sys/types.h>

struct kl_net__tls_stream;

/* One cipher context for each TLS 1.3 cipher suite, which the streams of an event loop share. Initially zero. */
struct kl_net__tls_ciphers {
    EVP_CIPHER_CTX *contexts[3];
};
/* Frees the contexts. */
void kl_net__tls_ciphers_deinit(struct kl_net__tls_ciphers *ciphers);

/* Creates a stream on the nonblocking socket `fd`, and takes ownership of `ssl`. Borrows `fd` and `ciphers`. */
struct kl_net__tls_stream *kl_net__tls_stream_new(SSL *ssl, int fd, struct kl_net__tls_ciphers *ciphers);
/* Wipes and frees a stream, which may be NULL. */
void kl_net__tls_stream_free(struct kl_net__tls_stream *s);
/* Returns OpenSSL's state, or NULL if `s` is NULL or has released that state after its handshake. */
const SSL *kl_net__tls_stream_ssl(const struct kl_net__tls_stream *s);
/* Stores a traffic secret in the stream that owns `ssl`. This is the key log callback of the server's context. */
void kl_net__tls_stream_on_secret(const SSL *ssl, const char *line);

/* Continues the handshake, and returns a result of SSL_get_error(). */
int kl_net__tls_stream_handshake(struct kl_net__tls_stream *s);
/* Reads at most one record into `buffer`, which must hold 16 KiB. Returns the number of bytes, 0 if none are available
 * yet, or -1 if the input has ended or is invalid. */
ssize_t kl_net__tls_stream_read(struct kl_net__tls_stream *s, char *buffer);
/* Sends one record with up to `len` bytes, where `len` is between 1 and 16 KiB. Returns the number of bytes, or -1 if
 * the connection is broken. Returns 0 if the socket is full; the next call must then begin with the same bytes. */
ssize_t kl_net__tls_stream_write(struct kl_net__tls_stream *s, const char *bytes, size_t len);
/* Sends the close_notify alert if the socket accepts it, so that the peer can rule out a truncation. Idempotent. */
void kl_net__tls_stream_end(struct kl_net__tls_stream *s);

#endif
