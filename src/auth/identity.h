/* Links from the subjects of identity providers to accounts that these providers have not created.
 *
 * An account's links are the member "identities" of its auth_data, so that replication, backups and erasure treat them
 * like the rest of its record. Each element has exactly the form {"issuer":"...","subject":"..."}. An index finds the
 * account:
 *
 *   key 1a | 'i' | SHA-256 of the element   -> user id
 *
 * kl_user_put and kl_user_remove maintain the index, and backups omit it. An entry is valid only while the record has
 * the element. A dropped account keeps its links until its erasure, so that its subjects stay locked out.
 *
 * Any thread may read; only the owner of the batch may write. */
#ifndef KL_AUTH_IDENTITY_H
#define KL_AUTH_IDENTITY_H

#include "auth/auth.h"

#define KL_IDENTITIES_MEMBER "identities"
#define KL_IDENTITIES_MAX 16 /* maximum number of links of an account */

struct kl_identity {
    struct kl_slice issuer; /* without a trailing slash */
    struct kl_slice subject;
};
struct kl_identities {
    struct kl_identity items[KL_IDENTITIES_MAX];
    size_t n;
};

/* Returns the JSON array of the account's links, or an empty slice if it has none. */
struct kl_slice kl_user_identities_json(const struct kl_user *u);
/* Decodes the account's links. The strings point into the record or the arena. */
enum kl_rc kl_user_identities(
    const struct kl_user *u, struct kl_arena *arena, struct kl_identities *ret, struct kl_err *err);
/* Replaces the links in u->auth_data, which must be empty or an object. Allocates the result in the arena. */
enum kl_rc kl_user_set_identities(
    struct kl_user *u, const struct kl_identities *list, struct kl_arena *arena, struct kl_err *err);
/* Removes a link from u->auth_data. Returns KL_E_NOT_FOUND if the account does not have it. */
enum kl_rc kl_user_unlink(struct kl_user *u, struct kl_identity identity, struct kl_arena *arena, struct kl_err *err);
/* Reads the account that has the link, even if it is dropped, through the batch, or from the store if `b` is NULL.
 * Returns KL_E_NOT_FOUND, without a message, if there is none. */
enum kl_rc kl_user_by_identity(struct kl_kv *s, struct kl_batch *b, struct kl_identity identity, struct kl_arena *arena,
    struct kl_user *ret, struct kl_err *err);
/* Finds a link of `u` that another account has, and reads that account. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_user_find_taken_identity(struct kl_batch *b, const struct kl_user *u, struct kl_arena *arena,
    struct kl_identity *ret, struct kl_user *ret_holder, struct kl_err *err);
/* Updates the index for the change from `old` to `user`, either of which may be NULL. */
void kl_auth__identities_update(struct kl_batch *b, const struct kl_user *old, const struct kl_user *user);

struct kl_oidc;
/* Records the configured providers, which may be NULL, and are borrowed. Call it before `t` is shared. */
void kl_tokens_set_providers(struct kl_tokens *t, const struct kl_oidc *providers);
/* Returns the configured providers, or NULL if there are none. */
const struct kl_oidc *kl_tokens_providers(const struct kl_tokens *t);

#endif
