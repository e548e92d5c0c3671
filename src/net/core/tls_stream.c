/* The TLS state of one connection. OpenSSL performs every handshake, and provides every cipher.
 *
 * OpenSSL's state of an idle connection occupies about 15 KB, and no function releases a part of it. After a TLS 1.3
 * handshake, however, a connection needs only a secret and a sequence number for each direction. The stream of an HTTP
 * client therefore frees that state, and frames its records itself, as kernel TLS does (RFC 8446 section 5):
 *
 *   u8 23 | u16 0x0303 | u16 length | AEAD(content | u8 content type | zeros)     the header is the associated data
 *
 * The only other messages that a client may send are alerts and KeyUpdate. All other connections stay with OpenSSL:
 * those with TLS 1.2 or unusual parameters, those of PostgreSQL clients, and those between nodes.
 *
 * A sequence number is the nonce, so each record is encrypted exactly once. If the socket accepts only a part of it,
 * the stream retains the ciphertext. No byte is returned before its record has been authenticated. */
#include "net/core/tls_stream.h"

#include <errno.h>
#include <openssl/err.h>
#include <openssl/hmac.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <sys/socket.h>

#define HEADER_BYTES SSL3_RT_HEADER_LENGTH
#define CONTENT_MAX SSL3_RT_MAX_PLAIN_LENGTH
#define TAG_BYTES 16
#define NONCE_BYTES 12
#define OVERHEAD_BYTES (HEADER_BYTES + 1 + TAG_BYTES)
#define RECORD_MAX (CONTENT_MAX + OVERHEAD_BYTES) /* padding counts as content (section 5.4) */
#define RECORDS_PER_KEY (1u << 24)                /* below the limit for AES-GCM (section 5.5) */

static const struct suite {
    uint32_t id;
    const EVP_CIPHER *(*cipher)(void);
    const EVP_MD *(*hash)(void);
} suites[] = {
    {TLS1_3_CK_AES_128_GCM_SHA256, EVP_aes_128_gcm, EVP_sha256},
    {TLS1_3_CK_AES_256_GCM_SHA384, EVP_aes_256_gcm, EVP_sha384},
    {TLS1_3_CK_CHACHA20_POLY1305_SHA256, EVP_chacha20_poly1305, EVP_sha256},
};
_Static_assert(KL_LEN(suites) == KL_LEN((struct kl_net__tls_ciphers){0}.contexts), "each suite needs a context");

/* A KeyUpdate message. Its last byte is 1 if the peer must update its key too. */
static const uint8_t key_update[] = {SSL3_MT_KEY_UPDATE, 0, 0, 1, 0};

struct direction {
    uint64_t sequence; /* of the next record */
    uint8_t secret[48], key[32], iv[NONCE_BYTES];
    uint8_t secret_len; /* 0 until OpenSSL has reported the secret */
};

struct kl_net__tls_stream {
    SSL *ssl; /* NULL once the stream frames its own records */
    int fd;
    struct kl_net__tls_ciphers *ciphers;
    const struct suite *suite;
    struct direction in, out;

    uint8_t header[HEADER_BYTES]; /* of the incoming record */
    uint8_t *partial;             /* the body of that record, if only a part has arrived; owned */
    uint16_t received;            /* bytes of that record so far, including its header */
    uint8_t key_update_len;       /* bytes of a KeyUpdate message so far, which may span records */

    uint8_t *unsent; /* ciphertext that the socket has not accepted; owned */
    uint16_t unsent_len;
    uint16_t unsent_content; /* number of the caller's bytes in that record */

    bool owes_key_update, has_input_ended, has_output_ended;
};

/* ---- keys ---- */

/* Computes HKDF-Expand-Label with an empty context (section 7.1). One HMAC suffices, because `len` never exceeds the
 * size of the hash. `ret` may be the secret itself. */
static void expand(const struct suite *suite, const struct direction *d, const char *label, uint8_t *ret, size_t len) {
    uint8_t info[32] = {0, (uint8_t)len, (uint8_t)strlen(label)}, block[EVP_MAX_MD_SIZE];
    size_t n = 3 + strlen(label);
    KL_ASSERT(len <= d->secret_len && n + 2 <= sizeof info);
    memcpy(info + 3, label, n - 3);
    info[n++] = 0; /* the length of the context */
    info[n++] = 1; /* the number of the block */

    KL_ASSERT(HMAC(suite->hash(), d->secret, d->secret_len, info, n, block, NULL) != NULL);
    memcpy(ret, block, len);
    OPENSSL_cleanse(block, sizeof block);
}

static void derive_key(const struct suite *suite, struct direction *d) {
    expand(suite, d, "tls13 key", d->key, (size_t)EVP_CIPHER_get_key_length(suite->cipher()));
    expand(suite, d, "tls13 iv", d->iv, sizeof d->iv);
}

/* Replaces the secret with its successor (section 7.2). */
static void update_key(const struct suite *suite, struct direction *d) {
    expand(suite, d, "tls13 traffic upd", d->secret, d->secret_len);
    derive_key(suite, d);
    d->sequence = 0;
}

/* Prepares the loop's cipher context for the next record of `d`, and consumes that record's sequence number. */
static EVP_CIPHER_CTX *begin_record(struct kl_net__tls_stream *s, struct direction *d, const uint8_t *header) {
    EVP_CIPHER_CTX **ctx = &s->ciphers->contexts[s->suite - suites];
    if (*ctx == NULL) {
        *ctx = EVP_CIPHER_CTX_new();
        KL_ASSERT(*ctx != NULL && EVP_EncryptInit_ex(*ctx, s->suite->cipher(), NULL, NULL, NULL) == 1);
    }

    uint8_t nonce[NONCE_BYTES];
    memcpy(nonce, d->iv, sizeof nonce);
    for (size_t i = 0; i < sizeof d->sequence; i++) {
        nonce[NONCE_BYTES - 1 - i] ^= (uint8_t)(d->sequence >> (8 * i));
    }
    d->sequence++;

    int n;
    KL_ASSERT(EVP_CipherInit_ex(*ctx, NULL, NULL, d->key, nonce, d == &s->out) == 1 &&
              EVP_CipherUpdate(*ctx, NULL, &n, header, HEADER_BYTES) == 1);
    return *ctx;
}

void kl_net__tls_ciphers_deinit(struct kl_net__tls_ciphers *ciphers) {
    for (size_t i = 0; i < KL_LEN(ciphers->contexts); i++) {
        EVP_CIPHER_CTX_free(ciphers->contexts[i]);
        ciphers->contexts[i] = NULL;
    }
}

/* ---- sending records ---- */

/* Writes a record of len + OVERHEAD_BYTES bytes to `ret`, and returns that size. */
static size_t encrypt_record(
    struct kl_net__tls_stream *s, uint8_t type, const void *content, size_t len, uint8_t *ret) {
    size_t body_len = len + 1 + TAG_BYTES;
    const uint8_t header[] = {SSL3_RT_APPLICATION_DATA, 3, 3, (uint8_t)(body_len >> 8), (uint8_t)body_len};
    uint8_t *body = ret + HEADER_BYTES, *tag = body + len + 1;
    memcpy(ret, header, HEADER_BYTES);
    memcpy(body, content, len);
    body[len] = type;

    int n;
    EVP_CIPHER_CTX *ctx = begin_record(s, &s->out, header);
    KL_ASSERT(EVP_CipherUpdate(ctx, body, &n, body, (int)len + 1) == 1 && n == (int)len + 1);
    KL_ASSERT(
        EVP_CipherFinal_ex(ctx, tag, &n) == 1 && EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_GET_TAG, TAG_BYTES, tag) == 1);
    return HEADER_BYTES + body_len;
}

/* Sends ciphertext, which may be s->unsent, and retains what the socket does not accept. Returns false if the
 * connection is broken. */
static bool send_ciphertext(struct kl_net__tls_stream *s, const uint8_t *bytes, size_t len) {
    ssize_t n = send(s->fd, bytes, len, MSG_DONTWAIT | MSG_NOSIGNAL);
    if (n < 0 && errno != EAGAIN && errno != EINTR) {
        s->has_output_ended = true;
        return false;
    }

    size_t left = len - (size_t)KL_MAX(n, 0);
    uint8_t *rest = left > 0 ? memcpy(kl_xmalloc(left), bytes + len - left, left) : NULL;
    free(s->unsent);
    s->unsent = rest;
    s->unsent_len = (uint16_t)left;
    return true;
}

/* Ends the output, with an alert unless that would interrupt another record. */
static void send_alert(struct kl_net__tls_stream *s, uint8_t description) {
    if (!s->has_output_ended && s->unsent == NULL) {
        const uint8_t alert[] = {description == SSL_AD_CLOSE_NOTIFY ? SSL3_AL_WARNING : SSL3_AL_FATAL, description};
        uint8_t record[sizeof alert + OVERHEAD_BYTES];
        (void)send_ciphertext(s, record, encrypt_record(s, SSL3_RT_ALERT, alert, sizeof alert, record));
    }
    s->has_output_ended = true;
}

/* Implements kl_net__tls_stream_write without OpenSSL's state. A KeyUpdate precedes the record if one is due. */
static ssize_t write_record(struct kl_net__tls_stream *s, const char *bytes, size_t len) {
    if (s->has_output_ended || (s->unsent != NULL && len < s->unsent_content)) {
        return -1;
    }

    uint8_t records[sizeof key_update + OVERHEAD_BYTES + RECORD_MAX];
    const uint8_t *ciphertext = s->unsent;
    size_t size = s->unsent_len;
    if (ciphertext == NULL) {
        if (s->owes_key_update || s->out.sequence >= RECORDS_PER_KEY) {
            size = encrypt_record(s, SSL3_RT_HANDSHAKE, key_update, sizeof key_update, records);
            update_key(s->suite, &s->out);
            s->owes_key_update = false;
        }
        size += encrypt_record(s, SSL3_RT_APPLICATION_DATA, bytes, len, records + size);
        ciphertext = records;
        s->unsent_content = (uint16_t)len;
    }

    if (!send_ciphertext(s, ciphertext, size)) {
        return -1;
    }
    return s->unsent == NULL ? s->unsent_content : 0;
}

/* ---- receiving records ---- */

/* Ends both directions with a fatal alert, and returns -1. */
static ssize_t reject(struct kl_net__tls_stream *s, uint8_t description) {
    send_alert(s, description);
    s->has_input_ended = true;
    return -1;
}

/* Receives up to `len` more bytes of the current record. Returns true if all of them have arrived. */
static bool receive_part(struct kl_net__tls_stream *s, uint8_t *to, size_t len) {
    ssize_t n = recv(s->fd, to, len, 0);
    if (n > 0) {
        s->received += (uint16_t)n;
    } else if (n == 0 || (errno != EAGAIN && errno != EINTR)) {
        s->has_input_ended = true;
    }
    return n == (ssize_t)len;
}

/* Receives the next record, and nothing after it, so that epoll reports all unread input. Returns the length of its
 * body once that is complete in `ret`, 0 until then, or -1 if the header is invalid. */
static ssize_t receive_record(struct kl_net__tls_stream *s, uint8_t ret[RECORD_MAX]) {
    if (s->received < HEADER_BYTES && !receive_part(s, s->header + s->received, HEADER_BYTES - s->received)) {
        return 0;
    }
    size_t len = (size_t)s->header[3] << 8 | s->header[4];
    if (s->header[0] != SSL3_RT_APPLICATION_DATA) {
        return reject(s, SSL_AD_UNEXPECTED_MESSAGE);
    }
    if (len <= TAG_BYTES || len > RECORD_MAX - HEADER_BYTES) {
        return reject(s, len <= TAG_BYTES ? SSL_AD_BAD_RECORD_MAC : SSL_AD_RECORD_OVERFLOW);
    }

    /* Most records arrive at once, and need no buffer of their own. */
    size_t have = s->received - HEADER_BYTES;
    if (!receive_part(s, (s->partial != NULL ? s->partial : ret) + have, len - have)) {
        if (s->partial == NULL) {
            s->partial = memcpy(kl_xmalloc(len), ret, s->received - HEADER_BYTES);
        }
        return 0;
    }
    if (s->partial != NULL) {
        memcpy(ret, s->partial, len);
        free(s->partial);
        s->partial = NULL;
    }
    s->received = 0;
    return (ssize_t)len;
}

/* Handles a fragment of a handshake message, which must be a KeyUpdate that ends with a record (section 5.1). Returns
 * 0, or -1 if it is not. */
static ssize_t receive_key_update(struct kl_net__tls_stream *s, const uint8_t *content, size_t len) {
    size_t at = s->key_update_len, last = sizeof key_update - 1;
    if (len == 0 || at + len > sizeof key_update || memcmp(content, key_update + at, KL_MIN(len, last - at)) != 0) {
        return reject(s, SSL_AD_UNEXPECTED_MESSAGE);
    }
    s->key_update_len = (uint8_t)((at + len) % sizeof key_update);
    if (s->key_update_len > 0) {
        return 0;
    }

    if (content[len - 1] > SSL_KEY_UPDATE_REQUESTED) {
        return reject(s, SSL_AD_ILLEGAL_PARAMETER);
    }
    s->owes_key_update |= content[len - 1] == SSL_KEY_UPDATE_REQUESTED;
    update_key(s->suite, &s->in);
    return 0;
}

/* Handles an alert. Returns 0 if the input continues, and -1 otherwise. */
static ssize_t receive_alert(struct kl_net__tls_stream *s, const uint8_t *content, size_t len) {
    if (len != 2) {
        return reject(s, SSL_AD_DECODE_ERROR);
    }
    if (content[1] == SSL_AD_USER_CANCELLED) {
        return 0; /* close_notify follows */
    }
    s->has_input_ended = true;
    s->has_output_ended |= content[1] != SSL_AD_CLOSE_NOTIFY;
    return -1;
}

/* Implements kl_net__tls_stream_read without OpenSSL's state. */
static ssize_t read_record(struct kl_net__tls_stream *s, char *buffer) {
    uint8_t body[RECORD_MAX];
    ssize_t body_len = s->has_input_ended ? -1 : receive_record(s, body);
    if (body_len <= 0) {
        return s->has_input_ended ? -1 : 0;
    }

    int n;
    size_t len = (size_t)body_len - TAG_BYTES;
    EVP_CIPHER_CTX *ctx = begin_record(s, &s->in, s->header);
    if (EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES, body + len) != 1 ||
        EVP_CipherUpdate(ctx, body, &n, body, (int)len) != 1 || EVP_CipherFinal_ex(ctx, body + len, &n) != 1) {
        return reject(s, SSL_AD_BAD_RECORD_MAC);
    }

    /* The content type is the last byte that is not zero. It remains 0, which is invalid, if there is none. */
    uint8_t type = 0;
    while (type == 0 && len > 0) {
        type = body[--len];
    }
    if (type == SSL3_RT_HANDSHAKE) {
        return receive_key_update(s, body, len);
    }
    if (type == SSL3_RT_ALERT) {
        return receive_alert(s, body, len);
    }
    if (type != SSL3_RT_APPLICATION_DATA || s->key_update_len > 0) {
        return reject(s, SSL_AD_UNEXPECTED_MESSAGE);
    }
    KL_ASSERT(len <= CONTENT_MAX);
    memcpy(buffer, body, len);
    return (ssize_t)len;
}

/* ---- the handshake ---- */

/* The line has the format of RFC 9850: a label, the client's random value and the secret, separated by spaces. */
void kl_net__tls_stream_on_secret(const SSL *ssl, const char *line) {
    static const char client[] = "CLIENT_TRAFFIC_SECRET_0 ", server[] = "SERVER_TRAFFIC_SECRET_0 ";
    bool is_client = strncmp(line, client, sizeof client - 1) == 0;
    if (is_client || strncmp(line, server, sizeof server - 1) == 0) {
        struct kl_net__tls_stream *s = SSL_get_app_data(ssl);
        struct direction *d = is_client ? &s->in : &s->out;
        size_t len = 0;
        if (OPENSSL_hexstr2buf_ex(d->secret, sizeof d->secret, &len, strrchr(line, ' ') + 1, '\0') == 1) {
            d->secret_len = (uint8_t)len;
        }
    }
}

/* Counts the session tickets. They are the only records that a handshake encrypts with the traffic secret. */
static void on_message(int is_sent, int version, int type, const void *message, size_t len, SSL *ssl, void *arg) {
    if (is_sent && type == SSL3_RT_HANDSHAKE && len > 0 && *(const uint8_t *)message == SSL3_MT_NEWSESSION_TICKET) {
        struct kl_net__tls_stream *s = SSL_get_app_data(ssl);
        s->out.sequence++;
    }
}

/* Frees OpenSSL's state after a handshake, if the stream can continue without it. */
static void release_ssl(struct kl_net__tls_stream *s) {
    uint32_t id = SSL_CIPHER_get_id(SSL_get_current_cipher(s->ssl));
    for (size_t i = 0; i < KL_LEN(suites); i++) {
        if (suites[i].id == id) {
            s->suite = &suites[i];
        }
    }
    uint8_t fragment = SSL_SESSION_get_max_fragment_length(SSL_get_session(s->ssl));
    bool has_small_records = fragment >= TLSEXT_max_fragment_length_512 && fragment <= TLSEXT_max_fragment_length_4096;
    bool is_http = SSL_get_num_tickets(s->ssl) > 0; /* tls.c disables tickets for all other peers */
    if (!is_http || s->suite == NULL || has_small_records || s->in.secret_len == 0 || s->out.secret_len == 0 ||
        SSL_has_pending(s->ssl) || BIO_get_ktls_send(SSL_get_wbio(s->ssl)) || BIO_get_ktls_recv(SSL_get_rbio(s->ssl))) {
        /* These copies would otherwise outlive OpenSSL's key updates. */
        OPENSSL_cleanse(&s->in, sizeof s->in);
        OPENSSL_cleanse(&s->out, sizeof s->out);
        return;
    }

    derive_key(s->suite, &s->in);
    derive_key(s->suite, &s->out);
    SSL_free(s->ssl);
    s->ssl = NULL;
}

/* Returns the reason why a call to OpenSSL returned `result`. The thread's error queue must have been cleared before
 * that call, because an older entry would be taken for a failure of this connection. */
static int ssl_error(struct kl_net__tls_stream *s, int result) {
    int error = SSL_get_error(s->ssl, result);
    if (error == SSL_ERROR_SSL || error == SSL_ERROR_SYSCALL) {
        SSL_set_quiet_shutdown(s->ssl, 1); /* close_notify must not follow a fatal error */
    }
    ERR_clear_error();
    return error;
}

int kl_net__tls_stream_handshake(struct kl_net__tls_stream *s) {
    ERR_clear_error();
    int error = ssl_error(s, SSL_do_handshake(s->ssl));
    if (error == SSL_ERROR_NONE) {
        SSL_set_msg_callback(s->ssl, NULL);
        release_ssl(s);
    }
    return error;
}

/* ---- the stream ---- */

struct kl_net__tls_stream *kl_net__tls_stream_new(SSL *ssl, int fd, struct kl_net__tls_ciphers *ciphers) {
    struct kl_net__tls_stream *s = kl_xmalloc(sizeof *s);
    *s = (struct kl_net__tls_stream){.ssl = ssl, .fd = fd, .ciphers = ciphers};
    KL_ASSERT(SSL_set_fd(ssl, fd) == 1 && SSL_set_app_data(ssl, s) == 1);
    SSL_set_msg_callback(ssl, on_message);
    return s;
}

void kl_net__tls_stream_free(struct kl_net__tls_stream *s) {
    if (s != NULL) {
        SSL_free(s->ssl);
        free(s->partial);
        free(s->unsent);
        OPENSSL_cleanse(s, sizeof *s);
        free(s);
    }
}

const SSL *kl_net__tls_stream_ssl(const struct kl_net__tls_stream *s) { return s != NULL ? s->ssl : NULL; }

ssize_t kl_net__tls_stream_read(struct kl_net__tls_stream *s, char *buffer) {
    if (s->ssl == NULL) {
        return read_record(s, buffer);
    }
    ERR_clear_error();
    int n = SSL_read(s->ssl, buffer, CONTENT_MAX);
    if (n > 0) {
        return n;
    }
    return ssl_error(s, n) == SSL_ERROR_WANT_READ ? 0 : -1;
}

ssize_t kl_net__tls_stream_write(struct kl_net__tls_stream *s, const char *bytes, size_t len) {
    KL_ASSERT(len > 0 && len <= CONTENT_MAX);
    if (s->ssl == NULL) {
        return write_record(s, bytes, len);
    }
    ERR_clear_error();
    int n = SSL_write(s->ssl, bytes, (int)len);
    if (n > 0) {
        return n;
    }
    return ssl_error(s, n) == SSL_ERROR_WANT_WRITE ? 0 : -1;
}

void kl_net__tls_stream_end(struct kl_net__tls_stream *s) {
    if (s->ssl == NULL) {
        send_alert(s, SSL_AD_CLOSE_NOTIFY);
    } else if (SSL_is_init_finished(s->ssl) && !(SSL_get_shutdown(s->ssl) & SSL_SENT_SHUTDOWN)) {
        (void)SSL_shutdown(s->ssl);
        ERR_clear_error();
    }
}
