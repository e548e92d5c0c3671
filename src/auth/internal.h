/* Declarations shared by the files in src/auth. Not for use by other directories. */
#ifndef KL_AUTH_INTERNAL_H
#define KL_AUTH_INTERNAL_H

#include "auth/changes.h"
#include <openssl/evp.h>
#include <pthread.h>

#define KL_AUTH_RECORD_FORMAT 1
#define KL_AUTH_LEEWAY_S 60          /* tolerated clock skew between machines */
#define KL_AUTH_TOKEN_MAX (8u << 10) /* maximum size of a token in bytes */

struct kl_tokens {
    struct kl_store *store;     /* constant after creation */
    _Atomic(EVP_MAC_CTX *) mac; /* HMAC context keyed with the signing secret; each use works on a copy */
    /* pointers to the HMAC contexts that `mac` held earlier, kept because another thread may still be copying one; used
     * only by the metadata writer thread */
    struct kl_buf old_macs;
    bool configured;             /* true if the secret comes from the configuration rather than the store; constant */
    EVP_MAC_CTX *previous_mac;   /* HMAC context for the previous secret, or NULL; constant */
    char *trusted_issuers;       /* comma-separated list of issuers, or NULL; constant */
    int64_t access_s, refresh_s; /* token lifetimes in seconds; constant */
    /* the current generation, and those of the latest change to all users and to each slot; written under lock */
    _Atomic uint64_t generation, all_changed_at, changed_at[KL_USER_SLOTS];
    _Atomic size_t n_revoked; /* number of revoked sessions; lets verification skip the lock while there are none */
    pthread_mutex_t lock;     /* leaf lock: no other lock is acquired while it is held */
    struct kl_map revoked; /* maps the id of a revoked session to its expiration time in seconds; protected by lock */
    struct kl_map used; /* maps the id of a used refresh token to its expiration time in seconds; protected by lock */
    /* maps each session or agent token used since the last kl_logins_sweep to its time of last use in seconds;
     * protected by lock */
    struct kl_map in_use;
    int64_t reported_used_s; /* time of the last call of kl_logins_encode_used; protected by lock */
    /* earliest time at which expired entries are next purged from `revoked` and `used`; protected by lock */
    int64_t next_purge_s;
};

struct kl_auth__key {
    char data[1 + KL_USER_ID_MAX];
    size_t len;
};
/* Builds a key of the meta column family from a kind byte and an id of at most KL_USER_ID_MAX bytes. */
void kl_auth__key(struct kl_auth__key *k, enum kl_meta_kind kind, struct kl_slice id);
/* Returns the key's bytes as a slice that points into `k`. */
static inline struct kl_slice kl_auth__key_view(const struct kl_auth__key *k) { return kl_slice(k->data, k->len); }

/* Parses an exact role name as it appears in tokens, without the SQL aliases. Returns false if the name is unknown. */
bool kl_auth__role_exact(struct kl_slice s, enum kl_role *ret);

/* ---- secret.c ---- */
/* Decodes the record of the signing secret and appends the secret to `ret`. Returns KL_E_CORRUPT if the record is
 * malformed. */
enum kl_rc kl_auth__secret_decode(struct kl_slice record, struct kl_buf *ret, struct kl_err *err);

/* ---- email.c ---- */
#define KL_AUTH_EMAIL_DIGEST 16 /* size of an address digest in bytes */
/* Computes the case-insensitive digest that represents an email address in keys. The address must have at most
 * KL_EMAIL_MAX bytes. */
void kl_auth__email_digest(struct kl_slice email, char ret[KL_AUTH_EMAIL_DIGEST]);
/* Reads a record of the meta column family into the empty buffer `out`, through the batch, or from the store if `b` is
 * NULL. Returns KL_E_NOT_FOUND if the key does not exist. */
enum kl_rc kl_auth__get(
    struct kl_store *s, struct kl_batch *b, struct kl_slice key, struct kl_buf *out, struct kl_err *err);

/* ---- login.c ---- */
/* Deletes a session's record, in the batch. `session` is the session id in hex. */
void kl_auth__login_remove(struct kl_batch *b, struct kl_slice user, const char session[33]);

/* ---- agent.c: the part of kl_logins_sweep that handles agent tokens ---- */
/* Determines how kl_logins_sweep must update an agent token's record. Sets *ret_used_us to the time of last use to
 * store, or to 0 if the token should be deleted. Returns KL_E_UNCHANGED if the record needs no change. */
enum kl_rc kl_auth__agent_sweep_record(struct kl_store *s, const struct kl_map *in_use, struct kl_slice key,
    struct kl_slice record, int64_t *ret_used_us, struct kl_err *err);
/* Applies an update from kl_logins_sweep to an agent token: deletes the token if used_us is 0, and otherwise advances
 * its time of last use. Ignores a corrupt record. */
void kl_auth__agent_apply_change(struct kl_batch *b, struct kl_slice key, struct kl_slice record, int64_t used_us);

/* ---- revoked.c ---- */
/* Loads the revoked sessions and used refresh tokens from the store into memory. Called while `t` is being created. */
enum kl_rc kl_auth__revoked_load(struct kl_tokens *t, struct kl_err *err);
/* Applies a revocation record that another node has written, or deleted if value.ptr is NULL, to the in-memory lists.
 * Returns KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl_auth__revoked_apply_replicated(
    struct kl_tokens *t, struct kl_slice id, struct kl_slice value, struct kl_err *err);
/* Returns true if the session with this hex id has been revoked. May be called from any thread. */
bool kl_auth__is_revoked(struct kl_tokens *t, struct kl_slice session);

#endif
