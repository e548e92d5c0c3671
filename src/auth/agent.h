/* Agent tokens: secrets with which a program acts for one user, limited by scopes. docs/guides/agents.md describes the
 * scopes.
 *
 * A token is valid until it expires or is dropped, and only while the user's token_epoch equals the epoch at which the
 * token was created. A password change, a role change or DROP USER therefore invalidates all of the user's tokens.
 * Nothing is cached: each check reads three records.
 *
 * Any thread may read; only the owner of the batch may write. A function that takes both a store and a batch reads
 * through the batch, or from the store if the batch is NULL. */
#ifndef KL_AUTH_AGENT_H
#define KL_AUTH_AGENT_H

#include "auth/auth.h"

#define KL_AGENT_PREFIX "kalam_"
#define KL_AGENT_SECRET_BYTES (sizeof(KL_AGENT_PREFIX) - 1 + KL_AGENT_ID_BYTES + 64)
#define KL_AGENT_TOKENS_MAX 100 /* maximum number of tokens per user */

struct kl_agent_token {
    /* the token's scopes and limits; its user_role and acts_for_all are not stored, but set by kl_agent_verify */
    struct kl_agent agent;
    struct kl_slice user, ns, created_by;
    uint32_t epoch; /* the user's token_epoch when the token was created */
    /* times of creation and last use, and the time up to which the user has accepted the writes made with this token
     * (KEEP CHANGES); 0 means never */
    int64_t created_us, used_us, kept_us;
    uint8_t hash[32]; /* SHA-256 of the secret */
};

/* ---- scopes (scope.c) ---- */
/* Parses scope names separated by commas or spaces, such as "read, write", into a bit mask. write:shared implies write.
 * Returns KL_E_INVALID_INPUT if a name is unknown or "read" is missing. */
enum kl_rc kl_agent_scopes_parse(struct kl_slice text, unsigned *ret, struct kl_err *err);
/* Appends the names of the scopes in the bit mask to `out`, joined by `separator`. */
void kl_agent_scopes_format(unsigned scopes, const char *separator, struct kl_buf *out);
/* Returns the scopes that a token of this account can have. */
unsigned kl_agent_scopes_of_user(const struct kl_user *u);
/* Returns KL_E_SCOPE, with the scope in err->argument, if the session belongs to an agent that lacks the scope.
 * `action` is the subject of the error message, such as "appending to a stream". */
enum kl_rc kl_agent_require_scope(
    const struct kl_session *s, enum kl_agent_scope scope, const char *action, struct kl_err *err);
/* Returns KL_E_SCOPE if the session belongs to an agent, and otherwise KL_OK. Used for actions that no scope allows. */
enum kl_rc kl_agent_reject(const struct kl_session *s, const char *action, struct kl_err *err);
/* Returns true if the session's token is restricted to one namespace, and no exemption of kl_agent_reaches applies. */
bool kl_agent_is_restricted(const struct kl_session *s);
/* Returns KL_E_PERMISSION_DENIED if a restricted token must not read the table, because it is a system table whose rows
 * describe the user's activity in all namespaces. */
enum kl_rc kl_agent_need_system_table(const struct kl_session *s, const struct kl_table *t, struct kl_err *err);
/* Returns false if the session's token is restricted to another namespace. The system namespaces, policies and SECURITY
 * DEFINER functions are exempt. `ns` must be resolved (kl_cat_resolve_namespace). */
bool kl_agent_reaches(const struct kl_session *s, struct kl_slice ns);
/* Returns KL_E_PERMISSION_DENIED unless kl_agent_reaches is true. */
enum kl_rc kl_agent_need_namespace(const struct kl_session *s, struct kl_slice ns, struct kl_err *err);

/* ---- secrets ---- */
/* Returns true if the token starts with the prefix of agent secrets. Does not validate the rest. */
static inline bool kl_agent_is_secret(struct kl_slice token) {
    return kl_slice_starts_with(token, KL_S(KL_AGENT_PREFIX));
}

/* Returns the token id contained in a secret, as a slice of `secret`, or an empty slice if the prefix or length is
 * wrong. */
struct kl_slice kl_agent_id_of(struct kl_slice secret);
/* Returns true if `text` has the form of a token id: KL_AGENT_ID_BYTES hex digits. */
bool kl_agent_is_id(struct kl_slice text);
/* Sets the error for an agent token presented at an endpoint that does not accept agents, and returns KL_E_SCOPE. */
enum kl_rc kl_agent_fail_endpoint(struct kl_err *err);
/* Authenticates a request by its agent secret and records the use of the token. Sets the session's user, actor, both
 * roles, ns, claims and agent, all allocated in the arena. Returns KL_E_INVALID_CREDENTIALS or KL_E_TOKEN_EXPIRED if
 * the token is not valid. */
enum kl_rc kl_agent_verify(
    struct kl_tokens *t, struct kl_slice secret, struct kl_arena *arena, struct kl_session *ret, struct kl_err *err);
/* Checks that a previously verified token is still valid, with the same errors as kl_agent_verify, and returns its
 * current claims in the arena. The check takes microseconds. */
enum kl_rc kl_agent_check(struct kl_tokens *t, const struct kl_agent *agent, struct kl_arena *arena,
    struct kl_slice *ret_claims, struct kl_err *err);

/* ---- records ---- */
/* Generates a new secret, writes it to ret_secret as a NUL-terminated string, and sets the token's id and hash from
 * it. */
void kl_agent_token_issue(struct kl_agent_token *t, char ret_secret[KL_AGENT_SECRET_BYTES + 1]);
/* Adds the token's record and its entry in the index by id to the batch. */
void kl_agent_token_put(struct kl_batch *b, const struct kl_agent_token *t);
/* Deletes the token's record and its entry in the index by id, in the batch. */
void kl_agent_token_remove(struct kl_batch *b, const struct kl_agent_token *t);
/* Returns true if a key of the kind KL_META_AGENT_TOKEN holds a token's record, and false for the index by id. */
bool kl_agent_is_record_key(struct kl_slice key);
/* Decodes a token record of the meta column family. The strings in *ret point into `key` and `record`. Returns
 * KL_E_CORRUPT if the record is malformed. */
enum kl_rc kl_agent_token_decode(
    struct kl_slice key, struct kl_slice record, struct kl_agent_token *ret, struct kl_err *err);
/* Returns true if the token has expired by now_us. Expired and invalidated tokens stay listed for another week, with an
 * expires_us in the past. */
static inline bool kl_agent_is_expired(const struct kl_agent *a, int64_t now_us) {
    return a->expires_us != 0 && a->expires_us <= now_us;
}
/* Looks up a token of any user by its id. The strings in *ret are allocated in the arena. Returns KL_E_NOT_FOUND,
 * without setting a message, if there is no such token. */
enum kl_rc kl_agent_token_get(struct kl_kv *s, struct kl_batch *b, struct kl_slice id, struct kl_arena *arena,
    struct kl_agent_token *ret, struct kl_err *err);
/* The second byte of the keys of token records, which the user id follows. */
#define KL_AGENT_BY_USER 2
/* Decodes a token record like kl_agent_token_decode, and applies its time of last use and changes of its user. `b` may
 * be NULL. */
enum kl_rc kl_agent_token_read(struct kl_tokens *t, struct kl_batch *b, struct kl_slice key, struct kl_slice record,
    struct kl_agent_token *ret, struct kl_err *err);
/* Calls `visit` for each token of `user`, or of all users if `user` is empty. The token's strings are valid only during
 * the callback, which must not write to the batch. Stops at the first result other than KL_OK and returns it. `b` may
 * be NULL. */
enum kl_rc kl_agent_token_each(struct kl_tokens *t, struct kl_batch *b, struct kl_slice user,
    enum kl_rc (*visit)(void *ctx, const struct kl_agent_token *token), void *ctx, struct kl_err *err);
/* Deletes all tokens of a user who is being erased, in the batch. */
enum kl_rc kl_agent_tokens_erase(struct kl_batch *b, struct kl_slice user, struct kl_err *err);

#endif
