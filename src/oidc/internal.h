/* What the files of oidc share. Not for other folders. */
#ifndef KL_OIDC_INTERNAL_H
#define KL_OIDC_INTERNAL_H

#include "base/json.h"
#include "oidc/oidc.h"
#include "web/web.h"

#include <openssl/evp.h>

#define KL_OIDC__TOKEN_MAX (8u << 10)      /* bytes */
#define KL_OIDC__DOCUMENT_MAX (256u << 10) /* bytes of a provider's answer */
#define KL_OIDC__URL_MAX 1024
#define KL_OIDC__TIMEOUT_NS INT64_C(5000000000) /* for discovery and keys together; for the exchange of a code */

/* ---- keys.c: JSON Web Keys, and signatures. Pure ---- */
struct kl_oidc__algorithm;
const struct kl_oidc__algorithm *kl_oidc__algorithm(struct kl_slice quoted_name); /* NULL: none that is accepted */

struct kl_oidc__key {
    uint8_t id[32];      /* SHA-256 of `kid`, or of nothing */
    uint32_t algorithms; /* a bit for each that the key is good for */
    EVP_PKEY *key;
};
struct kl_oidc__keys {
    struct kl_oidc__key *at; /* owned; only KL_OIDC__DOCUMENT_MAX limits their number */
    size_t n, cap;
};
/* Keys that cannot be used are left out, so there may be none. */
enum kl_rc kl_oidc__keys_parse(struct kl_slice json, struct kl_oidc__keys *ret, struct kl_err *err);
void kl_oidc__keys_deinit(struct kl_oidc__keys *keys);
bool kl_oidc__keys_include(const struct kl_oidc__keys *all, const struct kl_oidc__keys *some);
/* Borrowed; NULL: none. Without a kid, the only key that fits the algorithm. */
EVP_PKEY *kl_oidc__keys_find(const struct kl_oidc__keys *keys, struct kl_slice kid, const struct kl_oidc__algorithm *a);
bool kl_oidc__is_signed(
    EVP_PKEY *key, const struct kl_oidc__algorithm *a, struct kl_slice text, struct kl_slice signature);

/* ---- discovery.c: addresses of a provider. Pure ---- */
struct kl_oidc__discovery {
    char keys[KL_OIDC__URL_MAX], authorization[KL_OIDC__URL_MAX], token[KL_OIDC__URL_MAX]; /* the last two: or empty */
    bool secret_in_form; /* it does not take the client's secret as Basic credentials */
    bool sends_issuer;   /* in its redirects: RFC 9207 */
};
/* Without a slash at its end, which providers and people write or leave out. */
struct kl_slice kl_oidc__trim_issuer(struct kl_slice issuer);
bool kl_oidc__is_issuer(struct kl_slice given, struct kl_slice issuer);
/* HTTPS. Or loopback, when the issuer is there too: a provider elsewhere must not direct requests at this machine. */
bool kl_oidc__is_safe_url(struct kl_slice url, struct kl_slice issuer);
enum kl_rc kl_oidc__discovery_parse(
    struct kl_slice json, struct kl_slice issuer, struct kl_oidc__discovery *ret, struct kl_err *err);

/* ---- jwt.c: a token in its parts. Pure; nothing in it is verified ---- */
struct kl_oidc__jwt {
    const struct kl_oidc__algorithm *algorithm;
    struct kl_slice kid, issuer, claims, signature; /* from the arena */
    struct kl_slice text;                           /* what was signed; borrowed */
};
enum kl_rc kl_oidc__jwt_parse(
    struct kl_slice jwt, struct kl_arena *arena, struct kl_oidc__jwt *ret, struct kl_err *err);

/* ---- provider.c: what is known of a provider, and who fetches it ---- */
struct kl_oidc__provider {
    struct kl_oidc *oidc;
    struct kl_oidc_provider c;
    struct kl_slice issuer; /* trimmed */
    struct kl_mailbox jobs; /* for the thread */
    struct kl_pool *logins; /* exchanges of codes, which must not hold up keys */
    pthread_t thread;
    bool started;

    pthread_mutex_t fetching; /* held during a fetch; taken before `lock` */
    int64_t fetched_ns;       /* guarded by fetching: the last success */
    int64_t tried_ns;         /* guarded by fetching: the end of the last fetch */
    int64_t paid_until_ns;    /* guarded by fetching: see fetch_on_demand */

    pthread_mutex_t lock; /* leaf; what follows is changed under both locks */
    struct kl_oidc__keys keys;
    struct kl_oidc__discovery discovery; /* zero until it was read */
    bool current;                        /* the last fetch has succeeded */
    bool failed;                         /* the last fetch has failed; neither: there was none */
};
struct kl_oidc {
    struct kl_oidc_options o;
    struct kl_web *web;
    _Atomic bool stopping;
    size_t n;
    struct kl_oidc__provider providers[];
};
enum kl_rc kl_oidc__unavailable(const struct kl_oidc__provider *p, struct kl_err *err);
/* A reference to the token's key. */
enum kl_rc kl_oidc__key_for(
    struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt, EVP_PKEY **ret, struct kl_err *err);
/* Both fetch what is missing, unless that was tried too often, and block meanwhile. */
void kl_oidc__await_key(struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt);
enum kl_rc kl_oidc__await_discovery(struct kl_oidc__provider *p, struct kl_oidc__discovery *ret, struct kl_err *err);
/* A job ends with this code, whose text is in job->err. */
void kl_oidc__finish(struct kl_oidc_job *job, enum kl_rc rc);
/* The same when its queue has refused it. */
void kl_oidc__finish_if_refused(struct kl_oidc_job *job, enum kl_rc posted);

/* ---- account.c ---- */
enum kl_rc kl_oidc__account_id(
    const char *provider, struct kl_slice subject, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);

/* ---- token.c ---- */
/* audience: one of them must be the token's. parties: when there are any, one must be its `azp`. */
struct kl_oidc__expected {
    struct kl_oidc_names audience, parties;
    bool accepts_client_id; /* `client_id` replaces both claims in a token without `aud`, such as Amazon Cognito's */
};
enum kl_rc kl_oidc__verify(struct kl_oidc__provider *p, const struct kl_oidc__jwt *jwt,
    const struct kl_oidc__expected *expected, struct kl_arena *arena, struct kl_oidc_identity *ret, struct kl_err *err);

#endif
