/* Tracks which users have changed, so that a logout or a new password invalidates only that user's cached credentials
 * and connections.
 *
 * User ids are hashed into a fixed number of slots, each of which holds the generation (kl_tokens_generation) of its
 * latest change. A collision only causes an unnecessary check. Any thread; readers acquire no lock. */
#ifndef KL_AUTH_CHANGES_H
#define KL_AUTH_CHANGES_H

#include "auth/auth.h"

#define KL_USER_SLOTS 16384
#define KL_AUTH_LEEWAY_S 60 /* tolerated clock skew between machines, for the timestamps of a token */

/* The live query cursors that were current when an account changed. They differ only with several Raft groups. */
struct kl_account_cursors {
    int64_t user_tables, shared_tables;
};

/* Returns the slot of a user id. */
static inline size_t kl_user_slot(struct kl_slice user) { return kl_slice_hash(user) % KL_USER_SLOTS; }
/* Invalidates the cached authentication results of one user. Call it after the change has become visible. */
void kl_tokens_touch_user(struct kl_tokens *t, struct kl_slice user);
/* Does the same for a change that may affect the user's claims, and records its cursors. */
void kl_tokens_touch_account(struct kl_tokens *t, struct kl_slice user, struct kl_account_cursors at);
/* Returns the cursors that were last recorded in the user's slot, and sets *ret_previous to those before them. Either
 * is zero if there were none. After a concurrent change, *ret_previous can be newer than stated, but never older. */
struct kl_account_cursors kl_tokens_account_cursors(
    const struct kl_tokens *t, struct kl_slice user, struct kl_account_cursors *ret_previous);
/* Returns the generation of the latest change that may affect the users of a slot. It is at least 1. */
uint64_t kl_tokens_slot_changed_at(const struct kl_tokens *t, size_t slot);
/* Returns the generation of the latest change that may affect `user`. Results from earlier generations are stale. */
static inline uint64_t kl_tokens_changed_at(const struct kl_tokens *t, struct kl_slice user) {
    return kl_tokens_slot_changed_at(t, kl_user_slot(user));
}

#endif
