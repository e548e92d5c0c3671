/* The parts of OAuth that need no server: redirect URIs, and client ids and authorization codes, which carry their own
 * state under a signature. All functions may be called from any thread. */
#ifndef KL_NET_PARTS_OAUTH_H
#define KL_NET_PARTS_OAUTH_H

#include "auth/auth.h"

/* ---- redirect_uri ---- */
#define KL_OAUTH_URI_MAX 512 /* maximum length of a redirect URI, in bytes */
#define KL_OAUTH_URIS_MAX 8  /* maximum number of redirect URIs per client */
enum kl_redirect_kind { KL_REDIRECT_WEB, KL_REDIRECT_LOOPBACK, KL_REDIRECT_APP };
struct kl_redirect {
    enum kl_redirect_kind kind;
    struct kl_slice destination; /* shown to the user: the host and port, or the scheme of an app */
    struct kl_slice port;        /* for LOOPBACK, the port with its leading ':'; may be empty */
};
/* Parses a redirect URI, which must use https, http on a loopback host, or an app's own scheme. *ret borrows from
 * `uri`. Returns KL_E_INVALID_INPUT for any other URI. */
enum kl_rc kl_redirect_parse(struct kl_slice uri, struct kl_redirect *ret, struct kl_err *err);

/* ---- signed values ---- */
struct kl_oauth_keys {
    uint8_t key[2][32]; /* the first key signs; the second, from the previous secret, is also accepted */
};
#define KL_OAUTH_DIGEST_BYTES 16

/* Limits and fields of a registered OAuth client. */
#define KL_OAUTH_NAME_MAX 48 /* maximum length of a client's name, in bytes */
struct kl_oauth_client {
    char name[KL_OAUTH_NAME_MAX + 1];
    uint8_t uris[KL_OAUTH_URIS_MAX][KL_OAUTH_DIGEST_BYTES];
    size_t n_uris;
};
/* Parses the body of a registration request (RFC 7591). On an error, *ret_code is the OAuth error code. */
enum kl_rc kl_oauth_client_read(struct kl_slice json, struct kl_arena *arena, struct kl_oauth_client *ret,
    const char **ret_code, struct kl_err *err);
/* Appends the client id, which is the signed encoding of the client, to `out`. */
void kl_oauth_client_seal(const struct kl_oauth_keys *k, const struct kl_oauth_client *c, struct kl_buf *out);
/* Verifies and decodes a client id. Returns false if it is malformed or its signature is invalid. */
bool kl_oauth_client_open(const struct kl_oauth_keys *k, struct kl_slice id, struct kl_oauth_client *ret);
/* Returns true if the client registered `uri`. The comparison is exact, except that the port of a loopback URI is
 * ignored. */
bool kl_oauth_client_has(const struct kl_oauth_client *c, struct kl_slice uri);

/* The content of an authorization code, which carries a user's consent to the client. */
struct kl_oauth_code {
    char id[33]; /* unique id from kl_token_id_new */
    int64_t expires_s;
    struct kl_slice user;
    /* Creation time of the account; together with `epoch`, verifies that the account and its password are unchanged. */
    int64_t user_created_us;
    uint32_t epoch;
    unsigned scopes;
    struct kl_slice issuer, challenge;
    /* digests of the client_id and the redirect_uri */
    uint8_t client[KL_OAUTH_DIGEST_BYTES], uri[KL_OAUTH_DIGEST_BYTES];
};
/* Computes the SHA-256 digest of `text`, truncated to KL_OAUTH_DIGEST_BYTES. */
void kl_oauth_digest(struct kl_slice text, uint8_t ret[KL_OAUTH_DIGEST_BYTES]);
/* Appends the signed authorization code to `out`. */
void kl_oauth_code_seal(const struct kl_oauth_keys *k, const struct kl_oauth_code *c, struct kl_buf *out);
/* Verifies and decodes an authorization code, allocating its strings in the arena. Returns false if the code is
 * invalid. Does not check its expiry. */
bool kl_oauth_code_open(
    const struct kl_oauth_keys *k, struct kl_slice text, struct kl_arena *arena, struct kl_oauth_code *ret);

/* ---- PKCE with the S256 method ---- */
/* Returns true if `text` is a well-formed code challenge: 43 base64url characters. */
bool kl_oauth_is_challenge(struct kl_slice text);
/* Returns true if `verifier` is well-formed and its SHA-256 digest matches `challenge`. */
bool kl_oauth_check_verifier(struct kl_slice verifier, struct kl_slice challenge);

#endif
