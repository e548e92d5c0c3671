/* The index that finds, by its address, an account that its own user has deleted. Only the owner of the batch may call
 * these functions. */
#ifndef KL_AUTH_SELF_DELETED_H
#define KL_AUTH_SELF_DELETED_H

#include "auth/auth.h"

/* Adds an account if it has is_self_deleted and an address. It replaces an earlier deletion with that address. */
enum kl_rc kl_self_deleted_add(struct kl_batch *b, const struct kl_user *u, struct kl_err *err);
/* Removes an account, if the index has it. */
enum kl_rc kl_self_deleted_remove(struct kl_batch *b, struct kl_slice id, struct kl_err *err);
/* Reads the account into the arena. Returns KL_E_NOT_FOUND if there is none, or if it was restored or dropped again. */
enum kl_rc kl_self_deleted_find(
    struct kl_batch *b, struct kl_slice email, struct kl_arena *arena, struct kl_user *ret, struct kl_err *err);

#endif
