/* Verification of the tokens that a logout presents. Any thread. */
#ifndef KL_AUTH_LOGOUT_H
#define KL_AUTH_LOGOUT_H

#include "auth/auth.h"

/* Returns true, and the token's claims, if a logout must revoke the token's session. Unlike kl_tokens_verify, it
 * accepts a session that is revoked only in this node's memory, because that commit may have failed. */
bool kl_tokens_need_logout(
    struct kl_tokens *t, struct kl_slice jwt, struct kl_arena *arena, struct kl_token_claims *ret);

#endif
