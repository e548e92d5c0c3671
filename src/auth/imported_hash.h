/* Password hashes that another system has computed (password.c). Any thread.
 *
 * Such a hash has no SCRAM verifier, and the account's first login replaces it. */
#ifndef KL_AUTH_IMPORTED_HASH_H
#define KL_AUTH_IMPORTED_HASH_H

#include "auth/auth.h"

/* Returns true if the string is a bcrypt hash that the server can verify. */
bool kl_password_is_bcrypt_hash(struct kl_slice hash);
/* Returns KL_E_INVALID_INPUT unless the string is a bcrypt hash with at most the policy's cost. The error never quotes
 * the string. */
enum kl_rc kl_password_check_hash(const struct kl_password_policy *p, struct kl_slice hash, struct kl_err *err);

#endif
