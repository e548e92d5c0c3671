/* The texts of OAuth that need no server: addresses to send a browser back to, and ids of clients and codes, which
 * carry their own state under a signature. Any thread. */
#ifndef KL_NET_PARTS_OAUTH_H
#define KL_NET_PARTS_OAUTH_H

#include "auth/auth.h"

/* ---- redirect_uri ---- */
#define KL_OAUTH_URI_MAX 512 /* bytes */
#define KL_OAUTH_URIS_MAX 8  /* of one client */
enum kl_redirect_kind { KL_REDIRECT_WEB, KL_REDIRECT_LOOPBACK, KL_REDIRECT_APP };
struct kl_redirect {
    enum kl_redirect_kind kind;
    struct kl_slice place; /* for people: the host with its port, or the scheme of an app */
    struct kl_slice port;  /* LOOPBACK: with its ':', or empty */
};
/* https, http to this machine, or a scheme of an app. *ret borrows. KL_E_INVALID_INPUT. */
enum kl_rc kl_redirect_parse(struct kl_slice uri, struct kl_redirect *ret, struct kl_err *err);

/* ---- signed texts ---- */
struct kl_oauth_keys {
    uint8_t key[2][32]; /* the first signs; the second, of the previous secret, is good too */
};
#define KL_OAUTH_DIGEST_BYTES 16

/* A client as it has registered. */
#define KL_OAUTH_NAME_MAX 48 /* bytes */
struct kl_oauth_client {
    char name[KL_OAUTH_NAME_MAX + 1];
    uint8_t uris[KL_OAUTH_URIS_MAX][KL_OAUTH_DIGEST_BYTES];
    size_t n_uris;
};
/* From the body of a registration (RFC 7591). ret_code: OAuth's name for the error. */
enum kl_rc kl_oauth_client_read(struct kl_slice json, struct kl_arena *arena, struct kl_oauth_client *ret,
    const char **ret_code, struct kl_err *err);
void kl_oauth_client_seal(const struct kl_oauth_keys *k, const struct kl_oauth_client *c, struct kl_buf *out);
bool kl_oauth_client_open(const struct kl_oauth_keys *k, struct kl_slice id, struct kl_oauth_client *ret);
/* Byte for byte, but for the port of a loopback address. */
bool kl_oauth_client_has(const struct kl_oauth_client *c, struct kl_slice uri);

/* A person's consent, on its way to the client. */
struct kl_oauth_code {
    char id[33]; /* of kl_token_id_new */
    int64_t expires_s;
    struct kl_slice user;
    int64_t user_created_us; /* with the epoch: it is the same account, with the same password */
    uint32_t epoch;
    unsigned scopes;
    struct kl_slice issuer, challenge;
    uint8_t client[KL_OAUTH_DIGEST_BYTES], uri[KL_OAUTH_DIGEST_BYTES]; /* of client_id and redirect_uri */
};
void kl_oauth_digest(struct kl_slice text, uint8_t ret[KL_OAUTH_DIGEST_BYTES]);
void kl_oauth_code_seal(const struct kl_oauth_keys *k, const struct kl_oauth_code *c, struct kl_buf *out);
/* Not whether it has expired. Texts are from the arena. */
bool kl_oauth_code_open(
    const struct kl_oauth_keys *k, struct kl_slice text, struct kl_arena *arena, struct kl_oauth_code *ret);

/* ---- PKCE, by S256 ---- */
bool kl_oauth_is_challenge(struct kl_slice text);
bool kl_oauth_verifies(struct kl_slice verifier, struct kl_slice challenge);

#endif
