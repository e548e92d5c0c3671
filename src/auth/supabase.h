/* The properties of tokens and sessions that Supabase's clients need. Any thread. */
#ifndef KL_AUTH_SUPABASE_H
#define KL_AUTH_SUPABASE_H

#include "auth/auth.h"

/* Records the API's URL. Call it before `t` is shared. */
void kl_tokens_enable_supabase(struct kl_tokens *t, const char *url);
/* Returns the URL of /auth/v1, without a trailing slash, or NULL if the API is disabled. Accepts NULL. */
const char *kl_tokens_supabase_url(const struct kl_tokens *t);
/* Appends an access token that is equivalent to the one with `claims`, and also describes its user. */
enum kl_rc kl_tokens_add_profile(
    struct kl_tokens *t, struct kl_token_claims *claims, const struct kl_user *u, struct kl_buf *out);
/* Copies the claims of such a token that describe its session into an object in the arena, for use as
 * kl_token_claims.issuer_claims. The result is empty for the claims of other tokens. */
enum kl_rc kl_claims_of_session(
    struct kl_slice claims, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err);

/* Returns true if the batch or the store revokes the session with this binary id, and false for an empty id. */
bool kl_session_is_revoked(struct kl_batch *b, struct kl_slice id);
/* Reads a session's record, without its strings. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_login_get(
    struct kl_kv *s, struct kl_slice user, const struct kl_grant *g, struct kl_login *ret, struct kl_err *err);

#endif
