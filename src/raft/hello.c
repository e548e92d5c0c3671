/* Peer authentication: key derivation, the plaintext greeting that selects a key, TLS, and the hello frame inside TLS.
 *
 * Nodes prove that they know the cluster's secret with TLS 1.3 and a pre-shared key, which is derived from the secret
 * and the cluster id. There are no certificates. A failed TLS handshake would not reveal its cause, so the dialing node
 * first sends its protocol version and the names of its keys. The reply selects a key or reports the mismatch:
 *
 *     greeting   "KLDB" | protocol u16 | 0 u16 | twice: name of the secret, 8 bytes; name of the key, 8 bytes
 *     reply      "KLDB" | protocol u16 | status u8 | index of the key u8
 *
 * The second key is derived from the previous secret, so that the secret can be rotated one node at a time. Without a
 * previous secret, the first key is repeated. The names are HMACs, and reveal only whether two nodes have the same
 * value. Inside TLS, both nodes send a hello:
 *
 *     node u16 | Raft id u64 | incarnation: number u32, random u64 | s rpc address | s api address |
 *     has data u8 | newest format u16 | with encryption: fingerprints of the current and previous master key, u64 |
 *     in a Raft group other than 0: without encryption 0 u64, and then group u16
 *
 * Integers are little-endian, and s is a LEB128 length followed by bytes. Later protocol versions may append fields.
 * The greeting, hello and rejection are identical in every data format (base/format.h), so that an old binary can
 * report why it was rejected. */
#include "crypto/hmac.h"
#include "raft/link.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/evp.h>

#define MAGIC "KLDB"
#define CIPHER "TLS_AES_128_GCM_SHA256"
#define IDENTITY "kalamdb cluster"

static const uint8_t cipher_id[2] = {0x13, 0x01};

enum greeting_status {
    WELCOME,
    OTHER_PROTOCOL,
    OTHER_SECRET,
    OTHER_CLUSTER,
    NOT_KALAMDB
}; /* NOT_KALAMDB is only used locally, and is never sent in a reply */

/* ---- keys ---- */

static void sign(struct kl_slice secret, const char *label, const char *cluster_id, uint8_t ret[KL__KEY_BYTES]) {
    struct kl_buf text = {0};
    kl_buf_puts(&text, label);
    kl_buf_putc(&text, 0);
    kl_buf_puts(&text, cluster_id);
    KL_ASSERT(!text.failed);
    kl_hmac_sha256(secret, kl_buf_view(&text), ret);
    kl_buf_deinit(&text);
}

static void make_key(struct kl_slice secret, const char *cluster_id, struct kl__key *ret) {
    uint8_t name[KL__KEY_BYTES];
    sign(secret, "kalamdb cluster key 1", cluster_id, ret->bytes);
    sign(secret, "kalamdb cluster secret name 1", "", name);
    memcpy(ret->secret_name, name, sizeof ret->secret_name);
    sign(secret, "kalamdb cluster key name 1", cluster_id, name);
    memcpy(ret->name, name, sizeof ret->name);
}

void kl__keys_init(struct kl__keys *k, const char *cluster_id, struct kl_slice secret, struct kl_slice previous) {
    make_key(secret, cluster_id, &k->list[0]);
    make_key(previous.len ? previous : secret, cluster_id, &k->list[1]);
}

void kl__keys_deinit(struct kl__keys *k) { OPENSSL_cleanse(k, sizeof *k); }

/* ---- plaintext greeting ---- */

void kl__greeting_put(struct kl_buf *b, const struct kl__keys *k) {
    kl_buf_puts(b, MAGIC);
    kl_buf_le16(b, KL__PROTOCOL);
    kl_buf_le16(b, 0);
    for (size_t i = 0; i < KL_LEN(k->list); i++) {
        kl_buf_append(b, k->list[i].secret_name, KL__KEY_DIGEST_BYTES);
        kl_buf_append(b, k->list[i].name, KL__KEY_DIGEST_BYTES);
    }
}

/* Converts a greeting status into an error that describes the mismatch, or KL_OK. `protocol` is the peer's version. */
static enum kl_rc status_to_error(enum greeting_status v, unsigned protocol, struct kl_err *err) {
    switch (v) {
    case WELCOME:
        return KL_OK;
    case OTHER_PROTOCOL:
        return kl_fail(err, KL_E_UNSUPPORTED,
            "the peer uses cluster protocol version %u, but this node uses version %u: upgrade the older node",
            protocol, KL__PROTOCOL);
    case OTHER_SECRET:
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "the peer has a different secret: auth.jwt_secret must be the same on all nodes");
    case OTHER_CLUSTER:
        return kl_fail(err, KL_E_PERMISSION_DENIED, "the peer has a different cluster.cluster_id");
    case NOT_KALAMDB:
        break;
    }
    return kl_fail(err, KL_E_INVALID_INPUT, "the peer is not a KalamDB cluster node");
}

/* Finds the first of the dialing node's keys that matches a local key, and returns its index in both lists. Otherwise
 * reports whether the secret or the cluster id differs. */
static enum greeting_status find_key(
    const struct kl__keys *k, struct kl_reader r, unsigned *ret_number, unsigned *ret_own) {
    enum greeting_status v = OTHER_SECRET;
    for (unsigned i = 0; i < KL_LEN(k->list); i++) {
        struct kl_slice secret = kl_read_bytes(&r, KL__KEY_DIGEST_BYTES), key = kl_read_bytes(&r, KL__KEY_DIGEST_BYTES);
        for (unsigned own = 0; own < KL_LEN(k->list); own++) {
            if (kl_slice_eq(key, kl_slice(k->list[own].name, KL__KEY_DIGEST_BYTES))) {
                *ret_number = i;
                *ret_own = own;
                return WELCOME;
            }
            if (kl_slice_eq(secret, kl_slice(k->list[own].secret_name, KL__KEY_DIGEST_BYTES))) {
                v = OTHER_CLUSTER;
            }
        }
    }
    return v;
}

enum kl_rc kl__greeting_reply(const struct kl__keys *k, struct kl_slice greeting, struct kl_buf *b,
    const struct kl__key **ret, struct kl_err *err) {
    struct kl_reader r;
    unsigned number = 0, own = 0;
    kl_reader_init(&r, greeting);
    if (!kl_slice_eq_str(kl_read_bytes(&r, strlen(MAGIC)), MAGIC)) {
        return status_to_error(NOT_KALAMDB, 0, err);
    }
    unsigned protocol = kl_read_le16(&r);
    kl_read_le16(&r);
    enum greeting_status v = protocol == KL__PROTOCOL ? find_key(k, r, &number, &own) : OTHER_PROTOCOL;
    kl_buf_puts(b, MAGIC);
    kl_buf_le16(b, KL__PROTOCOL);
    kl_buf_u8(b, (uint8_t)v);
    kl_buf_u8(b, (uint8_t)number);
    *ret = &k->list[own];
    return status_to_error(v, protocol, err);
}

enum kl_rc kl__greeting_read_reply(
    const struct kl__keys *k, struct kl_slice reply, const struct kl__key **ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, reply);
    struct kl_slice magic = kl_read_bytes(&r, strlen(MAGIC));
    unsigned protocol = kl_read_le16(&r), v = kl_read_u8(&r), number = kl_read_u8(&r);
    if (r.failed || !kl_slice_eq_str(magic, MAGIC) || number >= KL_LEN(k->list)) {
        return status_to_error(NOT_KALAMDB, 0, err);
    }
    *ret = &k->list[number];
    return status_to_error((enum greeting_status)v, protocol, err);
}

/* ---- TLS ---- */

/* Wraps the connection's pre-shared key in a session for OpenSSL to resume. Returns NULL on failure. */
static SSL_SESSION *session_of(SSL *ssl) {
    const struct kl__key *key = SSL_get_app_data(ssl);
    SSL_SESSION *s = SSL_SESSION_new();
    const SSL_CIPHER *cipher = SSL_CIPHER_find(ssl, cipher_id);
    if (s && cipher && SSL_SESSION_set1_master_key(s, key->bytes, sizeof key->bytes) == 1 &&
        SSL_SESSION_set_cipher(s, cipher) == 1 && SSL_SESSION_set_protocol_version(s, TLS1_3_VERSION) == 1) {
        return s;
    }
    SSL_SESSION_free(s);
    return NULL;
}

static int on_dial(SSL *ssl, const EVP_MD *md, const unsigned char **id, size_t *id_len, SSL_SESSION **ret) {
    (void)md; /* the digest is ignored, because only one cipher suite is enabled */
    *id = (const unsigned char *)IDENTITY;
    *id_len = strlen(IDENTITY);
    *ret = session_of(ssl);
    return *ret != NULL;
}

static int on_accept(SSL *ssl, const unsigned char *id, size_t id_len, SSL_SESSION **ret) {
    *ret = kl_slice_eq_str(kl_slice(id, id_len), IDENTITY) ? session_of(ssl) : NULL;
    return 1; /* if *ret is NULL, the TLS handshake still fails, because the node has no certificate to fall back on */
}

SSL_CTX *kl__tls_new(void) {
    SSL_CTX *ctx = SSL_CTX_new(TLS_method());
    if (!ctx || SSL_CTX_set_min_proto_version(ctx, TLS1_3_VERSION) != 1 || SSL_CTX_set_ciphersuites(ctx, CIPHER) != 1 ||
        SSL_CTX_set_num_tickets(ctx, 0) != 1) {
        SSL_CTX_free(ctx);
        return NULL;
    }
    /* frames are length-prefixed, so truncation is detected anyway */
    SSL_CTX_set_options(ctx, SSL_OP_IGNORE_UNEXPECTED_EOF);
    SSL_CTX_set_session_cache_mode(ctx, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_psk_use_session_callback(ctx, on_dial);
    SSL_CTX_set_psk_find_session_callback(ctx, on_accept);
    return ctx;
}

/* ---- hello ---- */

void kl__hello_encode(struct kl_buf *b, const struct kl__hello *h) {
    kl_buf_le16(b, h->node);
    kl_buf_le64(b, h->id);
    kl_buf_le32(b, h->incarnation.number);
    kl_buf_le64(b, h->incarnation.random);
    kl_buf_lstr(b, h->rpc_addr);
    kl_buf_lstr(b, h->api_addr);
    kl_buf_u8(b, h->has_data);
    kl_buf_le16(b, h->newest_format);
    if (h->master_key != 0) {
        kl_buf_le64(b, h->master_key);
        kl_buf_le64(b, h->previous_master_key);
    } else if (h->group != 0) {
        kl_buf_le64(b, 0);
    }
    if (h->group != 0) {
        kl_buf_le16(b, h->group);
    }
}

enum kl_rc kl__hello_decode(struct kl_slice body, struct kl__hello *ret, struct kl_err *err) {
    struct kl_reader r;
    struct kl__hello h = {0};
    kl_reader_init(&r, body);
    h.node = kl_read_le16(&r);
    h.id = kl_read_le64(&r);
    h.incarnation.number = kl_read_le32(&r);
    h.incarnation.random = kl_read_le64(&r);
    h.rpc_addr = kl_read_lstr(&r);
    h.api_addr = kl_read_lstr(&r);
    h.has_data = kl_read_u8(&r) != 0;
    h.newest_format = kl_read_le16(&r);
    if (r.failed || h.node == 0 || h.node > KL__NODE_MAX || (h.id & KL__NODE_MAX) != h.node) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer sent a malformed handshake message");
    }
    if (h.rpc_addr.len > KL__ADDRESS_MAX || h.api_addr.len > KL__ADDRESS_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the peer's address exceeds the limit of %d bytes", KL__ADDRESS_MAX);
    }
    h.master_key = kl_read_le64(&r);
    h.previous_master_key = h.master_key != 0 ? kl_read_le64(&r) : 0;
    h.group = kl_read_le16(&r);
    *ret = h;
    return KL_OK;
}

enum kl_rc kl__hello_check_master_keys(const struct kl__hello *a, const struct kl__hello *b, struct kl_err *err) {
    if ((a->master_key == 0) != (b->master_key == 0)) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "node %u has no master key: set the same encryption.master_key on all nodes, and restart them together",
            a->master_key == 0 ? a->node : b->node);
    }
    if (a->master_key != b->master_key && a->master_key != b->previous_master_key &&
        b->master_key != a->previous_master_key) {
        return kl_fail(err, KL_E_PERMISSION_DENIED,
            "node %u has master key %016" PRIx64 ", but node %u has %016" PRIx64
            ": set the same encryption.master_key on all nodes",
            a->node, a->master_key, b->node, b->master_key);
    }
    return KL_OK;
}
