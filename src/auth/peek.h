/* Reads a claim of a JWT that may no longer be valid. Any thread. */
#ifndef KL_AUTH_PEEK_H
#define KL_AUTH_PEEK_H

#include "auth/auth.h"

/* Returns a string claim, allocated in the arena, or an empty slice if it is absent or the signature is wrong. The
 * token may be expired or revoked, so the result must never grant anything. */
struct kl_slice kl_tokens_peek(struct kl_tokens *t, struct kl_slice jwt, const char *claim, struct kl_arena *arena);

#endif
