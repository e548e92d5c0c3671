/* Completes and compares claims. The other functions of claims.c are in auth.h. Any thread. */
#ifndef KL_AUTH_CLAIMS_H
#define KL_AUTH_CLAIMS_H

#include "auth/auth.h"

/* Adds the account's app_metadata and user_metadata to a nonempty object that lacks them. Allocates from the arena. */
enum kl_rc kl_claims_add_metadata(
    const struct kl_user *u, struct kl_arena *arena, struct kl_slice *claims, struct kl_err *err);
/* Returns true if the claims on which a policy can base a permission, app_metadata and email, are equal. Work that has
 * begun keeps its claims, so it must end otherwise. */
bool kl_claims_same_access(struct kl_slice a, struct kl_slice b);

#endif
