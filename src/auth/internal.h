/* What the files of auth share. Not for other folders. */
#ifndef KL_AUTH_INTERNAL_H
#define KL_AUTH_INTERNAL_H

#include "auth/auth.h"
#include <openssl/evp.h>
#include <pthread.h>

#define KL_AUTH_RECORD_FORMAT 1
#define KL_AUTH_LEEWAY_S 60          /* clocks of different machines */
#define KL_AUTH_TOKEN_MAX (8u << 10) /* bytes of one token */

struct kl_tokens {
    struct kl_store *store;      /* fixed */
    _Atomic(EVP_MAC_CTX *) mac;  /* keyed, copied for each use */
    struct kl_buf old_macs;      /* pointers: somebody may be copying one; metadata writer */
    bool configured;             /* fixed: the secret is not the stored one */
    EVP_MAC_CTX *previous_mac;   /* fixed: of the secret before, or NULL */
    char *trusted_issuers;       /* fixed: comma list, or NULL */
    int64_t access_s, refresh_s; /* fixed */
    _Atomic uint64_t generation;
    _Atomic size_t n_revoked; /* lets verify skip the lock while nothing is revoked */
    pthread_mutex_t lock;     /* leaf */
    struct kl_map revoked;    /* guarded by lock: id of an ended session -> expiry in seconds */
    struct kl_map used;       /* guarded by lock: id of a used refresh token -> expiry in seconds */
    struct kl_map in_use;     /* guarded by lock: session or agent -> second of its last use, since the sweep */
    int64_t told_used_s;      /* see kl_logins_put_used; guarded by lock */
    int64_t next_purge_s;     /* guarded by lock */
};

struct kl_auth__key {
    char data[1 + KL_USER_ID_MAX];
    size_t len;
};
void kl_auth__key(
    struct kl_auth__key *k, enum kl_meta_kind kind, struct kl_slice id); /* id: at most KL_USER_ID_MAX bytes */
static inline struct kl_slice kl_auth__key_view(const struct kl_auth__key *k) { return kl_slice(k->data, k->len); }

/* The role with exactly this name: what tokens carry, without SQL's aliases. */
bool kl_auth__role_exact(struct kl_slice s, enum kl_role *ret);

/* ---- secret.c ---- */
/* The generated signing secret. */
enum kl_rc kl_auth__secret_load(struct kl_store *s, struct kl_buf *ret, struct kl_err *err);
enum kl_rc kl_auth__secret_decode(struct kl_slice record, struct kl_buf *ret, struct kl_err *err);

/* ---- email.c ---- */
#define KL_AUTH_EMAIL_DIGEST 16 /* bytes */
/* Stands for the address in keys, whatever its case. email: at most KL_EMAIL_MAX bytes. */
void kl_auth__email_digest(struct kl_slice email, char ret[KL_AUTH_EMAIL_DIGEST]);
/* A record of the meta family into an empty buffer: through the batch, or (b NULL) from the store. KL_E_NOT_FOUND. */
enum kl_rc kl_auth__get(
    struct kl_store *s, struct kl_batch *b, struct kl_slice key, struct kl_buf *out, struct kl_err *err);

/* ---- login.c ---- */
void kl_auth__login_remove(struct kl_batch *b, struct kl_slice user, const char session[33]);

/* ---- agent.c: its part in the sweep of logins ---- */
/* For a record of KL_META_AGENT_TOKEN. *ret_used_us: the use to write down; 0: it goes. KL_E_UNCHANGED. */
enum kl_rc kl_auth__agent_swept(struct kl_store *s, const struct kl_map *in_use, struct kl_slice key,
    struct kl_slice record, int64_t *ret_used_us, struct kl_err *err);
void kl_auth__agent_change(struct kl_batch *b, struct kl_slice key, struct kl_slice record, int64_t used_us);

/* ---- revoked.c ---- */
enum kl_rc kl_auth__revoked_load(struct kl_tokens *t, struct kl_err *err);
enum kl_rc kl_auth__revoked_follow(struct kl_tokens *t, struct kl_slice id, struct kl_slice value, struct kl_err *err);
bool kl_auth__is_revoked(struct kl_tokens *t, struct kl_slice session);

#endif
