/* TLS configuration of the main port, and of the connections on which requests are forwarded to other nodes.
 *
 * Clients authenticate the server by its certificate. While clients connect, the certificate and key files are checked
 * at most once per second, and reloaded if they have changed. If they do not match, as between the two writes of a
 * renewal, the previous pair stays in use.
 *
 * Nodes need no certificate, because they offer a pre-shared key (RFC 8446 section 2.2) that is derived from the
 * cluster's secret. A TLS proxy in front of a node ignores that offer and presents its own certificate.
 *
 * HTTP clients can resume a TLS 1.3 session with a ticket (RFC 8446 section 4.6.1). The keys that encrypt tickets are
 * random, exist only in this process, and rotate. A resumption still performs a key exchange, so a stolen ticket key
 * decrypts no traffic. That is not true of TLS 1.2, which therefore gets no tickets. Early data is never accepted.
 *
 * All event loops share this state. */
#include "crypto/hmac.h"
#include "crypto/sha256.h"
#include "net/core/certificate.h"
#include "net/core/internal.h"

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <openssl/ssl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <time.h>

#define CHECK_INTERVAL_MS 1000
#define TICKET_LIFETIME_S (12 * 3600)        /* also the period for which one key encrypts new tickets */
#define NODE_CIPHER "TLS_AES_128_GCM_SHA256" /* a pre-shared key belongs to one hash function */
#define NODE_CIPHER_ID "\x13\x01"

struct shared_key {
    uint8_t identity[32], bytes[32];
};

struct ticket_key {
    int64_t period; /* the time of its creation divided by TICKET_LIFETIME_S */
    uint8_t name[16], cipher_key[32], mac_key[32];
};

struct kl_net__tls {
    SSL_CTX *client;               /* for connections to other nodes; NULL without a cluster */
    struct shared_key keys[2];     /* the first one is offered, and both are accepted */
    struct kl_limiter *handshakes; /* rate limit per address */
    pthread_mutex_t lock;          /* protects the fields below */
    SSL_CTX *server;
    uint64_t stamp; /* fingerprint of the files at the last attempt to load them */
    int64_t next_check_ms;
    bool is_rejected;                 /* that attempt has failed */
    uint64_t loads;                   /* number of times that the certificate was loaded */
    struct ticket_key ticket_keys[2]; /* for even and odd periods */
};

static struct kl_net *net_of(const SSL *ssl) { return SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl)); }

/* Creates a context with the options that transport.c relies on. */
static SSL_CTX *context_new(struct kl_net *n, const SSL_METHOD *method) {
    SSL_CTX *ctx = SSL_CTX_new(method);
    KL_MUST(ctx != NULL && SSL_CTX_set_app_data(ctx, n) == 1);
    SSL_CTX_set_min_proto_version(ctx, TLS1_2_VERSION);
    KL_MUST(SSL_CTX_set_cipher_list(ctx, "ECDHE+AESGCM:ECDHE+CHACHA20") == 1); /* applies to TLS 1.2 */
#if !OPENSSL_VERSION_PREREQ(3, 5)
    /* Older defaults include ffdhe8192, with which one handshake occupies the event loop for over 100 ms. */
    KL_MUST(SSL_CTX_set1_groups_list(ctx, "X25519:P-256:P-384") == 1);
#endif
    /* A missing close_notify is not an error, because the protocols delimit their own messages. */
    SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_num_tickets(ctx, 0);
    SSL_CTX_set_mode(
        ctx, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    /* Return to the event loop after each record, so that a stream of key updates cannot occupy it. */
    SSL_CTX_clear_mode(ctx, SSL_MODE_AUTO_RETRY);
    return ctx;
}

/* ---- nodes of the cluster ---- */

static void derive(const uint8_t key[32], const char *purpose, uint8_t ret[32]) {
    kl_hmac_sha256(kl_slice(key, 32), kl_slice_str(purpose), ret);
}

static SSL_SESSION *session_of(SSL *ssl, const struct shared_key *key) {
    SSL_SESSION *session = SSL_SESSION_new();
    KL_MUST(session != NULL && SSL_SESSION_set1_master_key(session, key->bytes, sizeof key->bytes) == 1 &&
            SSL_SESSION_set_cipher(session, SSL_CIPHER_find(ssl, (const uint8_t *)NODE_CIPHER_ID)) == 1 &&
            SSL_SESSION_set_protocol_version(session, TLS1_3_VERSION) == 1);
    return session;
}

static int offer_key(SSL *ssl, const EVP_MD *md, const uint8_t **ret_identity, size_t *ret_len, SSL_SESSION **ret) {
    const struct shared_key *key = &net_of(ssl)->tls->keys[0];
    *ret_identity = key->identity;
    *ret_len = sizeof key->identity;
    *ret = session_of(ssl, key);
    return 1;
}

/* Sets *ret to the key that a peer has offered. If it is unknown, the handshake continues with the certificate. */
static int find_key(SSL *ssl, const uint8_t *identity, size_t len, SSL_SESSION **ret) {
    const struct kl_net__tls *t = net_of(ssl)->tls;
    *ret = NULL;
    for (size_t i = 0; i < KL_LEN(t->keys) && *ret == NULL; i++) {
        if (kl_slice_eq(kl_slice(identity, len), kl_slice(t->keys[i].identity, sizeof t->keys[i].identity))) {
            *ret = session_of(ssl, &t->keys[i]);
            SSL_set_num_tickets(ssl, 0);
        }
    }
    return 1;
}

static void init_client(struct kl_net *n) {
    struct kl_net__tls *t = n->tls;
    for (size_t i = 0; i < KL_LEN(t->keys); i++) {
        derive(n->member_keys[i], "TLS identity", t->keys[i].identity);
        derive(n->member_keys[i], "TLS key", t->keys[i].bytes);
    }
    t->client = context_new(n, TLS_client_method());
    KL_MUST(SSL_CTX_set_default_verify_paths(t->client) == 1 && SSL_CTX_set_ciphersuites(t->client, NODE_CIPHER) == 1);
    SSL_CTX_set_verify(t->client, SSL_VERIFY_PEER, NULL);
    SSL_CTX_set_psk_use_session_callback(t->client, offer_key);
}

static int reject_certificate(int is_trusted, X509_STORE_CTX *store) { return 0; }

SSL *kl_net__tls_connect(struct kl_net *n, const struct kl_url *url) {
    SSL *ssl = SSL_new(n->tls->client);
    KL_ASSERT(ssl != NULL);
    SSL_set_connect_state(ssl);
    if (!url->tls) {
        SSL_set_min_proto_version(ssl, TLS1_3_VERSION);
        SSL_set_verify(ssl, SSL_VERIFY_PEER, reject_certificate);
    } else if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), url->host) != 1) {
        KL_MUST(SSL_set1_host(ssl, url->host) == 1 && SSL_set_tlsext_host_name(ssl, url->host) == 1);
    }
    return ssl;
}

/* ---- the certificate ---- */

/* Returns a fingerprint of a file, which also changes if its permissions do. */
static uint64_t stamp_of(const char *path) {
    struct stat st = {0};
    (void)stat(path, &st);
    const int64_t facts[] = {(int64_t)st.st_ino, st.st_size, st.st_ctim.tv_sec, st.st_ctim.tv_nsec};
    return kl_slice_hash(kl_slice(facts, sizeof facts));
}

static int no_passphrase(char *buf, int size, int writing, void *arg) { return 0; }

static enum kl_rc load_certificate(SSL_CTX *ctx, const struct kl_net_options *o, struct kl_err *err) {
    SSL_CTX_set_default_passwd_cb(ctx, no_passphrase);
    if (SSL_CTX_use_certificate_chain_file(ctx, o->tls_cert) != 1) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "server.tls_cert: could not read \"%s\" as a PEM certificate", o->tls_cert);
    }
    if (SSL_CTX_use_PrivateKey_file(ctx, o->tls_key, SSL_FILETYPE_PEM) != 1 || SSL_CTX_check_private_key(ctx) != 1) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "server.tls_key: could not read \"%s\" as the certificate's key in PEM format without a passphrase",
            o->tls_key);
    }
    return KL_OK;
}

/* Selects the application protocol (RFC 7301). PostgreSQL clients require it with sslnegotiation=direct. */
static int select_protocol(
    SSL *ssl, const uint8_t **ret, uint8_t *ret_len, const uint8_t *offered, unsigned offered_len, void *arg) {
    static const uint8_t known[] = "\010http/1.1\010http/1.0\012postgresql";
    int found = SSL_select_next_proto((uint8_t **)ret, ret_len, known, sizeof known - 1, offered, offered_len);
    if (found != OPENSSL_NPN_NEGOTIATED) {
        return SSL_TLSEXT_ERR_ALERT_FATAL;
    }
    if (kl_slice_eq(kl_slice(*ret, *ret_len), KL_S("postgresql"))) {
        SSL_set_num_tickets(ssl, 0); /* see kl_net__tls_accept */
    }
    return SSL_TLSEXT_ERR_OK;
}

/* Applies the per-address rate limit to a client's handshake, because its signature and its key exchange occupy the
 * event loop for up to a millisecond. Returns 0 to abort the handshake. */
static int admit_handshake(SSL *ssl, void *arg) {
    const struct kl_net *n = net_of(ssl);
    struct sockaddr_storage address;
    socklen_t len = sizeof address;
    struct kl_ip ip;
    if (getpeername(SSL_get_fd(ssl), (struct sockaddr *)&address, &len) != 0 ||
        !kl_ip_from_sockaddr((struct sockaddr *)&address, &ip)) {
        return 0;
    }
    return !n->options.connection_protection || kl_ip_is_loopback(&ip) || kl_net__trusted_proxy(n, &ip) ||
           kl_limiter_take(n->tls->handshakes, kl_ip_limit_key(&ip), kl_clock_mono_ns());
}

/* ---- session tickets ---- */

/* Copies the key for new tickets, or the key called `name` if that is not NULL. Returns false if it has expired or is
 * unknown. */
static bool get_ticket_key(struct kl_net__tls *t, const uint8_t *name, struct ticket_key *ret) {
    pthread_mutex_lock(&t->lock);
    int64_t period = time(NULL) / TICKET_LIFETIME_S;
    struct ticket_key *current = &t->ticket_keys[period & 1], *previous = &t->ticket_keys[~period & 1];
    if (current->period != period || current->name[0] == 0) {
        KL_MUST(RAND_priv_bytes((uint8_t *)current, sizeof *current) == 1);
        current->period = period;
        current->name[0] |= 1; /* distinguishes a key from an unused slot */
    }
    bool is_current = name == NULL || memcmp(name, current->name, sizeof current->name) == 0;
    bool is_previous = !is_current && previous->name[0] != 0 && previous->period == period - 1 &&
                       memcmp(name, previous->name, sizeof previous->name) == 0;
    *ret = is_current ? *current : *previous;
    pthread_mutex_unlock(&t->lock);
    return is_current || is_previous;
}

/* Initializes the cipher and the MAC with which OpenSSL protects a ticket, or opens one if `is_new` is 0. */
static int init_ticket(SSL *ssl, uint8_t *name, uint8_t *iv, EVP_CIPHER_CTX *cipher, EVP_MAC_CTX *mac, int is_new) {
    enum { ABORT = -1, NO_TICKET = 0, ISSUE = 1, RESUME_AND_REISSUE = 2 };
    struct ticket_key key;
    bool has_key = SSL_version(ssl) == TLS1_3_VERSION && get_ticket_key(net_of(ssl)->tls, is_new ? NULL : name, &key);
    if (has_key) {
        if (is_new) {
            memcpy(name, key.name, sizeof key.name);
            KL_MUST(RAND_bytes(iv, EVP_CIPHER_get_iv_length(EVP_aes_256_cbc())) == 1);
        }
        char digest[] = "SHA256";
        const OSSL_PARAM params[] = {
            OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, digest, 0), OSSL_PARAM_END};
        KL_MUST(EVP_CipherInit_ex(cipher, EVP_aes_256_cbc(), NULL, key.cipher_key, iv, is_new) == 1 &&
                EVP_MAC_init(mac, key.mac_key, sizeof key.mac_key, params) == 1);
    }
    OPENSSL_cleanse(&key, sizeof key);

    if (!has_key) {
        return NO_TICKET;
    }
    if (is_new) {
        return ISSUE;
    }
    /* A resumption skips the certificate callback, which applies the rate limit to other handshakes. */
    return admit_handshake(ssl, NULL) ? RESUME_AND_REISSUE : ABORT;
}

/* Enables tickets in a context that has just loaded the certificate. The caller holds t->lock, or is starting up. */
static void enable_tickets(struct kl_net__tls *t, SSL_CTX *ctx) {
    /* A ticket names its context, and OpenSSL ignores it in any other. No session thus outlives its certificate. */
    t->loads++;
    KL_MUST(SSL_CTX_set_session_id_context(ctx, (const uint8_t *)&t->loads, sizeof t->loads) == 1 &&
            SSL_CTX_set_tlsext_ticket_key_evp_cb(ctx, init_ticket) == 1);
    SSL_CTX_set_timeout(ctx, TICKET_LIFETIME_S);
    SSL_CTX_set_num_tickets(ctx, 1);
    SSL_CTX_set_max_early_data(ctx, 0);
    SSL_CTX_clear_options(ctx, SSL_OP_ALLOW_NO_DHE_KEX);
}

/* ---- incoming connections ---- */

/* Creates the context for incoming connections, unless one exists and the files have not changed. On an error, the
 * current context is kept. */
static enum kl_rc refresh_server(struct kl_net *n, struct kl_err *err) {
    struct kl_net__tls *t = n->tls;
    uint64_t stamp = stamp_of(n->options.tls_cert) * 31 + stamp_of(n->options.tls_key);
    t->next_check_ms = kl_clock_mono_ms() + CHECK_INTERVAL_MS;
    if (t->server != NULL && stamp == t->stamp) {
        return KL_OK;
    }
    t->stamp = stamp;

    SSL_CTX *ctx = context_new(n, TLS_server_method());
    t->is_rejected = n->options.tls_cert[0] != '\0' && load_certificate(ctx, &n->options, err) != KL_OK;
    if (t->is_rejected) {
        ERR_clear_error();
        SSL_CTX_free(ctx);
        return KL_E_INVALID_INPUT;
    }
    SSL_CTX_set_alpn_select_cb(ctx, select_protocol, NULL);
    SSL_CTX_set_cert_cb(ctx, admit_handshake, NULL);
    enable_tickets(t, ctx);
    if (t->client != NULL) {
        SSL_CTX_set_psk_find_session_callback(ctx, find_key);
    }

    SSL_CTX_free(t->server); /* existing connections hold their own references to the old context */
    t->server = ctx;
    return KL_OK;
}

/* Checks for a renewed certificate, at most once a second. The caller holds the lock. */
static void check_renewal(struct kl_net *n) {
    struct kl_err err;
    if (kl_clock_mono_ms() >= n->tls->next_check_ms && refresh_server(n, &err) != KL_OK) {
        kl_log_warn("net", "keeping the previous certificate: %s", err.msg);
    }
}

struct kl_net__certificate kl_net__certificate(struct kl_net *n) {
    struct kl_net__certificate state = {0};
    struct kl_net__tls *t = n->tls;
    if (t == NULL) {
        return state;
    }
    pthread_mutex_lock(&t->lock);
    check_renewal(n);
    const X509 *cert = SSL_CTX_get0_certificate(t->server);
    struct tm expiry;
    if (cert != NULL && ASN1_TIME_to_tm(X509_get0_notAfter(cert), &expiry) == 1) {
        state = (struct kl_net__certificate){KL_MAX(timegm(&expiry), 1), t->is_rejected};
    }
    pthread_mutex_unlock(&t->lock);
    return state;
}

SSL *kl_net__tls_accept(struct kl_net *n, bool is_postgres) {
    struct kl_net__tls *t = n->tls;
    pthread_mutex_lock(&t->lock);
    check_renewal(n);
    SSL *ssl = SSL_new(t->server);
    pthread_mutex_unlock(&t->lock);
    KL_ASSERT(ssl != NULL);
    SSL_set_accept_state(ssl);
    if (is_postgres) {
        /* PostgreSQL issues no tickets, so its drivers expect a certificate in every handshake for channel binding. */
        SSL_set_num_tickets(ssl, 0);
    }
    return ssl;
}

struct kl_slice kl_net__tls_binding(const SSL *tls, uint8_t buffer[64]) {
    X509 *cert = tls != NULL ? SSL_get_certificate(tls) : NULL;
    int nid = NID_undef;
    unsigned len = 0;
    if (cert == NULL || X509_get_signature_info(cert, &nid, NULL, NULL, NULL) != 1) {
        return KL_SLICE_NONE;
    }
    const EVP_MD *md = nid == NID_md5 || nid == NID_sha1 ? kl_sha256_algorithm() : EVP_get_digestbynid(nid);
    return md != NULL && X509_digest(cert, md, buffer, &len) == 1 ? kl_slice(buffer, len) : KL_SLICE_NONE;
}

/* ---- startup and shutdown ---- */

enum kl_rc kl_net__tls_init(struct kl_net *n, struct kl_err *err) {
    const struct kl_net_options *o = &n->options;
    bool has_cert = o->tls_cert[0] != '\0', has_key = o->tls_key[0] != '\0';
    bool is_clustered = kl_engine_cluster(o->engine) != NULL;
    if (has_cert != has_key || (!has_cert && (o->require_tls || (o->postgres.enabled && o->postgres.require_tls)))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "TLS requires both server.tls_cert and server.tls_key");
    }
    if (!has_cert && !is_clustered) {
        return KL_OK;
    }

    n->tls = kl_xcalloc(1, sizeof *n->tls);
    n->tls->handshakes = kl_limiter_new((struct kl_rate){.count = o->max_requests_per_ip_per_sec});
    pthread_mutex_init(&n->tls->lock, NULL);
    if (is_clustered) {
        init_client(n);
    }
    return refresh_server(n, err);
}

void kl_net__tls_deinit(struct kl_net *n) {
    struct kl_net__tls *t = n->tls;
    if (t != NULL) {
        SSL_CTX_free(t->client);
        SSL_CTX_free(t->server);
        kl_limiter_free(t->handshakes);
        pthread_mutex_destroy(&t->lock);
        OPENSSL_cleanse(t, sizeof *t);
        free(t);
    }
}
