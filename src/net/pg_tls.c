/* TLS for PostgreSQL connections. The handshake starts in the middle of a connection, so OpenSSL runs on two memory
 * buffers.
 *
 * While clients connect, the certificate and key files are checked at most once per second, and reloaded if they have
 * changed. If they do not match, as between the two writes of a renewal, the previous pair stays in use. */
#include "net/pg.h"

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <sys/stat.h>

#define CHECK_INTERVAL_MS 1000
#define RECORD_BYTES 16384
#define PIECE_BYTES ((size_t)64 << 10) /* maximum number of bytes encrypted at a time */

/* ---- the certificate, shared by all threads ---- */

struct kl_net__certificate {
    const char *cert_path, *key_path;
    pthread_mutex_t lock; /* protects the fields below */
    SSL_CTX *ctx;
    uint64_t stamp; /* fingerprint of the files at the last attempt to load them */
    int64_t next_check_ms;
};

static uint64_t stamp_of(const char *path) {
    struct stat st = {0};
    (void)stat(path, &st);
    const int64_t facts[] = {(int64_t)st.st_ino, st.st_size, st.st_mtim.tv_sec, st.st_mtim.tv_nsec};
    return kl_slice_hash(kl_slice(facts, sizeof facts));
}

static int no_passphrase(char *buf, int size, int writing, void *arg) { return 0; }

/* Loads the certificate and key into a new TLS context, which replaces the current one. On an error, the current
 * context is kept. */
static enum kl_rc read_pair(struct kl_net__certificate *c, struct kl_err *err) {
    SSL_CTX *ctx = SSL_CTX_new(TLS_server_method());
    KL_ASSERT(ctx != NULL);
    SSL_CTX_set_min_proto_version(ctx, TLS1_2_VERSION);
    SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_TICKET | SSL_OP_CIPHER_SERVER_PREFERENCE);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(ctx, 0);
    SSL_CTX_set_mode(ctx, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_default_passwd_cb(ctx, no_passphrase);
    bool has_cert = SSL_CTX_use_certificate_chain_file(ctx, c->cert_path) == 1;
    if (!has_cert || SSL_CTX_use_PrivateKey_file(ctx, c->key_path, SSL_FILETYPE_PEM) != 1 ||
        SSL_CTX_check_private_key(ctx) != 1) {
        ERR_clear_error();
        SSL_CTX_free(ctx);
        if (!has_cert) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "postgres.tls_cert: could not read \"%s\" as a PEM certificate", c->cert_path);
        }
        return kl_fail(err, KL_E_INVALID_INPUT,
            "postgres.tls_key: could not read \"%s\" as the certificate's key in PEM format without a passphrase",
            c->key_path);
    }
    SSL_CTX_free(c->ctx); /* existing connections hold their own references to the old context */
    c->ctx = ctx;
    return KL_OK;
}

static enum kl_rc read_if_changed(struct kl_net__certificate *c, struct kl_err *err) {
    uint64_t stamp = stamp_of(c->cert_path) * 31 + stamp_of(c->key_path);
    bool same = c->ctx != NULL && stamp == c->stamp;
    c->stamp = stamp;
    c->next_check_ms = kl_clock_mono_ms() + CHECK_INTERVAL_MS;
    return same ? KL_OK : read_pair(c, err);
}

enum kl_rc kl_net__certificate_new(
    const struct kl_net_options *o, struct kl_net__certificate **ret, struct kl_err *err) {
    const struct kl_net_postgres *p = &o->postgres;
    if ((p->tls_cert[0] == '\0') != (p->tls_key[0] == '\0') || (p->require_tls && p->tls_cert[0] == '\0')) {
        return kl_fail(err, KL_E_INVALID_INPUT, "TLS requires both postgres.tls_cert and postgres.tls_key");
    }
    if (p->tls_cert[0] == '\0') {
        return KL_OK;
    }
    *ret = kl_xcalloc(1, sizeof **ret);
    (*ret)->cert_path = p->tls_cert;
    (*ret)->key_path = p->tls_key;
    pthread_mutex_init(&(*ret)->lock, NULL);
    return read_if_changed(*ret, err);
}

void kl_net__certificate_free(struct kl_net__certificate *c) {
    if (c != NULL) {
        SSL_CTX_free(c->ctx);
        pthread_mutex_destroy(&c->lock);
        free(c);
    }
}

/* ---- a connection ---- */

struct kl_net__tls {
    SSL *ssl; /* reads from one memory BIO and writes to another */
    bool shutdown_sent;
    struct kl_buf out;
    size_t out_at;
};

struct kl_net__tls *kl_net__tls_new(struct kl_net__certificate *c) {
    struct kl_net__tls *t = kl_xcalloc(1, sizeof *t);
    struct kl_err err;
    pthread_mutex_lock(&c->lock);
    if (kl_clock_mono_ms() >= c->next_check_ms && read_if_changed(c, &err) != KL_OK) {
        kl_log_warn("postgres", "keeping the previous certificate: %s", err.msg);
    }
    t->ssl = SSL_new(c->ctx);
    pthread_mutex_unlock(&c->lock);
    BIO *in = BIO_new(BIO_s_mem()), *out = BIO_new(BIO_s_mem());
    KL_ASSERT(t->ssl != NULL && in != NULL && out != NULL);
    SSL_set_bio(t->ssl, in, out);
    SSL_set_accept_state(t->ssl);
    kl_buf_putc(&t->out, 'S');
    return t;
}

void kl_net__tls_free(struct kl_net__tls *t) {
    if (t != NULL) {
        SSL_free(t->ssl);
        kl_buf_deinit(&t->out);
        free(t);
    }
}

/* A client can make OpenSSL generate output, for example with key updates. A client that does so without reading is
 * disconnected. */
bool kl_net__tls_input(struct kl_net__tls *t, struct kl_slice bytes, struct kl_pg *to) {
    char plain[RECORD_BYTES];
    int n;
    ERR_clear_error();
    if (BIO_write(SSL_get_rbio(t->ssl), bytes.ptr, (int)bytes.len) != (int)bytes.len) {
        return false;
    }
    while ((n = SSL_read(t->ssl, plain, sizeof plain)) > 0) {
        kl_pg_input(to, kl_slice(plain, (size_t)n));
    }
    bool wants_more = SSL_get_error(t->ssl, n) == SSL_ERROR_WANT_READ;
    ERR_clear_error();
    return wants_more && BIO_ctrl_pending(SSL_get_wbio(t->ssl)) <= PIECE_BYTES;
}

struct kl_slice kl_net__tls_output(struct kl_net__tls *t, struct kl_pg *from) {
    if (t->out_at < t->out.len) {
        return kl_slice_from(kl_buf_view(&t->out), t->out_at);
    }
    struct kl_slice plain = kl_slice_head(kl_pg_output(from), PIECE_BYTES);
    bool is_open = SSL_is_init_finished(t->ssl);
    if (plain.len > 0) { /* the output is discarded if the handshake is incomplete or TLS has failed */
        if (is_open && SSL_write(t->ssl, plain.ptr, (int)plain.len) <= 0) {
            ERR_clear_error();
        }
        kl_pg_sent(from, plain.len);
    } else if (is_open && kl_pg_is_closed(from) && !t->shutdown_sent) {
        t->shutdown_sent = true;
        SSL_shutdown(t->ssl);
        ERR_clear_error();
    }
    char *encrypted;
    long n = BIO_get_mem_data(SSL_get_wbio(t->ssl), &encrypted);
    if (n == 0 && t->out.cap > RECORD_BYTES) {
        kl_buf_deinit(&t->out);
    } else {
        kl_buf_clear(&t->out);
    }
    t->out_at = 0;
    if (n > 0) {
        kl_buf_append(&t->out, encrypted, (size_t)n);
        (void)BIO_reset(SSL_get_wbio(t->ssl));
    }
    return kl_buf_view(&t->out);
}

void kl_net__tls_sent(struct kl_net__tls *t, size_t bytes) { t->out_at += bytes; }

struct kl_slice kl_net__tls_binding(const struct kl_net__tls *t, uint8_t buffer[64]) {
    X509 *cert = SSL_get_certificate(t->ssl);
    int nid = NID_undef;
    unsigned len = 0;
    if (cert == NULL || X509_get_signature_info(cert, &nid, NULL, NULL, NULL) != 1) {
        return KL_SLICE_NONE;
    }
    const EVP_MD *md = nid == NID_md5 || nid == NID_sha1 ? EVP_sha256() : EVP_get_digestbynid(nid);
    return md != NULL && X509_digest(cert, md, buffer, &len) == 1 ? kl_slice(buffer, len) : KL_SLICE_NONE;
}
