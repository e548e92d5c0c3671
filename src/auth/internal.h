/* Declarations shared by the files in src/auth. Not for use by other directories. */
#ifndef KL_AUTH_INTERNAL_H
#define KL_AUTH_INTERNAL_H

#include "auth/changes.h"
#include <openssl/evp.h>
#include <pthread.h>

#define KL_AUTH_RECORD_FORMAT 1
#define KL_AUTH_TOKEN_MAX (16u << 10) /* maximum size of a token in bytes */

struct kl_tokens {
    struct kl_kv *store;        /* constant after creation */
    _Atomic(EVP_MAC_CTX *) mac; /* HMAC context keyed with the signing secret; each use works on a copy */
    /* pointers to the HMAC contexts that `mac` held earlier, kept because another thread may still be copying one; used
     * only by the metadata writer thread */
    struct kl_buf old_macs;
    bool configured;             /* true if the secret comes from the configuration rather than the store; constant */
    EVP_MAC_CTX *previous_mac;   /* HMAC context for the previous secret, or NULL; constant */
    char *trusted_issuers;       /* comma-separated list of issuers, or NULL; constant */
    int64_t access_s, refresh_s; /* token lifetimes in seconds; constant */
    int64_t user_refresh_s;      /* replaces refresh_s for the role user; constant */
    bool guests_expire;          /* user_refresh_s also applies to anonymous accounts; constant */
    char *supabase_url;          /* see kl_tokens_supabase_url; constant */
    /* see kl_tokens_providers; constant */
    const struct kl_oidc *providers;
    unsigned code_digits; /* see kl_mail_code_digits; constant */
    /* the current generation, and those of the latest change to all users and to each slot; written under lock */
    _Atomic uint64_t generation, all_changed_at, changed_at[KL_USER_SLOTS];
    struct kl_auth__slot_cursors {
        _Atomic int64_t user_tables, shared_tables;
    } latest[KL_USER_SLOTS], previous[KL_USER_SLOTS]; /* see kl_tokens_account_cursors */
    _Atomic size_t n_revoked; /* number of revoked sessions; lets verification skip the lock while there are none */
    pthread_mutex_t lock;     /* leaf lock: no other lock is acquired while it is held */
    struct kl_map revoked; /* maps the id of a revoked session to its expiration time in seconds; protected by lock */
    /* maps each session or agent token used since the last kl_logins_save to its time of last use in seconds;
     * protected by lock */
    struct kl_map in_use;
    /* maps id | user to 1 + the highest rotation used, for the entries of in_use that have not been stored or reported
     * yet; protected by lock */
    struct kl_map unsaved;
    /* earliest time at which expired entries are next purged from `revoked`; protected by lock */
    int64_t next_purge_s;
};

/* The lifetime of a session that does not expire. It is finite, because tokens and cookies need a date. */
#define KL_AUTH__UNLIMITED_S ((int64_t)100 * 365 * 86400)

/* Returns the lifetime of a user's refresh tokens in seconds. It is unlimited for an anonymous account, whose session
 * is its only credential, unless t->guests_expire is set. */
int64_t kl_auth__refresh_s(const struct kl_tokens *t, struct kl_slice user, enum kl_role role);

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
    struct kl_kv *s, struct kl_batch *b, struct kl_slice key, struct kl_buf *out, struct kl_err *err);

/* ---- identity.c ---- */
struct kl_identity;
/* Appends the JSON element that represents a link in a user's record. */
void kl_auth__identity_encode(struct kl_buf *out, struct kl_identity identity);
/* Builds the index key of such an element, and returns it as a slice that points into `k`. */
struct kl_slice kl_auth__identity_key(struct kl_slice element, struct kl_auth__key *k);
/* Returns true if the record has such an element. Accepts NULL. */
bool kl_auth__has_identity(const struct kl_user *u, struct kl_slice wanted);

/* ---- mail_code.c ---- */
#define KL_AUTH_MAIL_CODE_PURPOSE 0 /* takes the place of the purpose in the keys of that file's records */
/* Sets *ret to whether such a record has expired, or is a code for the address, which may be empty. */
enum kl_rc kl_auth__mail_code_is_obsolete(
    struct kl_slice key, struct kl_slice record, struct kl_slice erased_email, bool *ret, struct kl_err *err);

/* ---- last_use.c ---- */
/* Records in memory that the session or agent token with this 16-byte id was used. `user` is empty if unknown. */
void kl_auth__record_use(struct kl_tokens *t, struct kl_slice user, const void *id, uint32_t rotation);
/* Returns the highest rotation of a session whose use has not been stored yet, or 0. */
uint32_t kl_auth__unsaved_rotation(struct kl_tokens *t, struct kl_slice user, const void *id);

/* ---- login.c ---- */
/* Deletes a session's record, in the batch. `session` is the session id in hex. */
void kl_auth__login_remove(struct kl_batch *b, struct kl_slice user, const char session[33]);
/* Sets *ret to whether a newer token of the same session is known to have been used. Returns KL_E_NOT_FOUND if the
 * session has no record. */
enum kl_rc kl_auth__login_is_superseded(
    struct kl_tokens *t, struct kl_batch *b, const struct kl_token_claims *claims, bool *ret, struct kl_err *err);

/* ---- agent.c: the part of kl_logins_save that handles agent tokens ---- */
/* Advances the time of last use of an agent token, in the batch. Ignores a missing or corrupt record. */
void kl_auth__agent_save_use(struct kl_batch *b, struct kl_slice user, struct kl_slice id, int64_t used_us);

/* ---- password.c and scram.c ---- */
#define KL_PASSWORD_PREPARED_MAX 1024 /* buffer size in bytes; NFKC expands a 72-byte password at most elevenfold */
/* Applies SASLprep (RFC 4013), and returns the result in `buffer`, which the caller wipes. Like PostgreSQL, returns the
 * password unchanged if it is not valid UTF-8, contains a prohibited character, or would become empty. */
struct kl_slice kl_auth__prepare_password(struct kl_slice password, char buffer[KL_PASSWORD_PREPARED_MAX]);
/* Returns true if the verifier is that of the password after SASLprep. Takes a few milliseconds. */
bool kl_auth__scram_matches(const struct kl_scram *v, struct kl_slice password);

/* ---- revoked.c ---- */
/* Loads the revoked sessions from the store into memory. Called while `t` is being created. */
enum kl_rc kl_auth__revoked_load(struct kl_tokens *t, struct kl_err *err);
/* Applies a committed revocation record, or its deletion if value.ptr is NULL, to the in-memory list.
 * Returns KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl_auth__revoked_apply(struct kl_tokens *t, struct kl_slice id, struct kl_slice value, struct kl_err *err);
/* Returns true if the session with this hex id has been revoked. May be called from any thread. */
bool kl_auth__is_revoked(struct kl_tokens *t, struct kl_slice session);

#endif
