/* Tokens of agents: secrets by which a program works for one user, within scopes. docs/agents.md says what they allow.
 *
 * A token holds until it expires or is dropped, and while its user's token_epoch is the one it was made under. So a new
 * password, another role and DROP USER end all tokens of the user. Nothing is cached: a check reads three records.
 *
 * Any thread for reading; the owner of the batch for writing. A function that takes a store and a batch reads through
 * the batch, or from the store when that is NULL. */
#ifndef KL_AUTH_AGENT_H
#define KL_AUTH_AGENT_H

#include "auth/auth.h"

#define KL_AGENT_PREFIX "kalam_"
#define KL_AGENT_SECRET_BYTES (sizeof(KL_AGENT_PREFIX) - 1 + KL_AGENT_ID_BYTES + 64)
#define KL_AGENT_TOKENS_MAX 100 /* of one user */

struct kl_agent_token {
    struct kl_agent agent; /* user_role and acts_for_all are not stored: kl_agent_verify sets them */
    struct kl_slice user, ns, created_by;
    uint32_t epoch;                       /* token_epoch of the user when it was made */
    int64_t created_us, used_us, kept_us; /* 0: never */
    uint8_t hash[32];                     /* SHA-256 of the secret */
};

/* ---- scopes (scope.c) ---- */
/* "read, write": names with commas or blanks between them. write:shared brings write along. KL_E_INVALID_INPUT. */
enum kl_rc kl_agent_scopes_parse(struct kl_slice text, unsigned *ret, struct kl_err *err);
void kl_agent_scopes_text(unsigned scopes, const char *separator, struct kl_buf *out);
/* Returns the scopes that a token of this account can have. */
unsigned kl_agent_scopes_of_user(const struct kl_user *u);
/* Returns KL_E_SCOPE, with the scope in err->detail, if the session is an agent that lacks the scope. `action` is the
 * subject of the message, such as "Appending to a stream". */
enum kl_rc kl_agent_need(const struct kl_session *s, enum kl_agent_scope scope, const char *action, struct kl_err *err);
/* KL_E_SCOPE for every agent: no scope allows the action. */
enum kl_rc kl_agent_refuse(const struct kl_session *s, const char *action, struct kl_err *err);

/* ---- secrets ---- */
static inline bool kl_agent_is_secret(struct kl_slice token) {
    return kl_slice_starts_with(token, KL_S(KL_AGENT_PREFIX));
}
struct kl_slice kl_agent_id_of(struct kl_slice secret); /* borrowed; empty: it has not the form of a secret */
bool kl_agent_is_id(struct kl_slice text);
/* The error of every door but those for agents: KL_E_SCOPE. */
enum kl_rc kl_agent_wrong_door(struct kl_err *err);
/* The whole check of a request. Fills user, actor, both roles, ns, claims and agent, all from the arena, and counts as
 * a use of the token. KL_E_INVALID_CREDENTIALS, KL_E_TOKEN_EXPIRED. */
enum kl_rc kl_agent_verify(
    struct kl_tokens *t, struct kl_slice secret, struct kl_arena *arena, struct kl_session *ret, struct kl_err *err);
/* Whether a token that was verified still holds, with the same errors. Takes microseconds: a long wait calls it before
 * it hands out anything. */
enum kl_rc kl_agent_check(struct kl_tokens *t, const struct kl_agent *agent, struct kl_err *err);

/* ---- records ---- */
/* Gives the token a new id and hash. The secret ends with a NUL. */
void kl_agent_token_issue(struct kl_agent_token *t, char ret_secret[KL_AGENT_SECRET_BYTES + 1]);
void kl_agent_token_put(struct kl_batch *b, const struct kl_agent_token *t);
void kl_agent_token_remove(struct kl_batch *b, const struct kl_agent_token *t);
/* Returns true if a key of the kind KL_META_AGENT_TOKEN holds a token's record, and false for the index by id. */
bool kl_agent_is_record_key(struct kl_slice key);
/* A record of the meta family; the texts borrow from both. KL_E_CORRUPT. */
enum kl_rc kl_agent_token_decode(
    struct kl_slice key, struct kl_slice record, struct kl_agent_token *ret, struct kl_err *err);
/* Tokens that have ended are found for another week, with an expires_us in the past. */
static inline bool kl_agent_has_ended(const struct kl_agent *a, int64_t now_us) {
    return a->expires_us != 0 && a->expires_us <= now_us;
}
/* Of any user, by its id. Texts are from the arena. KL_E_NOT_FOUND, without a text. */
enum kl_rc kl_agent_token_get(struct kl_store *s, struct kl_batch *b, struct kl_slice id, struct kl_arena *arena,
    struct kl_agent_token *ret, struct kl_err *err);
/* Those of a user, or (empty) of all; texts are borrowed for the call, which must not write to the batch. Stops at the
 * first code that is not KL_OK. b may be NULL. */
enum kl_rc kl_agent_token_each(struct kl_tokens *t, struct kl_batch *b, struct kl_slice user,
    enum kl_rc (*visit)(void *ctx, const struct kl_agent_token *token), void *ctx, struct kl_err *err);
/* Removes all of a user who is erased. */
enum kl_rc kl_agent_tokens_forget(struct kl_batch *b, struct kl_slice user, struct kl_err *err);

#endif
