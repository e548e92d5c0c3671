/* The parts of the lock manager (locks.h) with which a lock in another Raft group follows its owner in this one
 * (txn/group_locks.h). A *token* is a lock that only one locker ever requests. Any thread. */
#ifndef KL_STORAGE_WRITER_LOCKS_MIRROR_H
#define KL_STORAGE_WRITER_LOCKS_MIRROR_H

#include "storage/writer/locks/locks.h"

/* Acquires a new token and returns its id. Unless it is optional, `me` cannot commit after losing it. */
uint64_t kl__token_acquire(struct kl__locker *me, bool is_optional);
/* Returns true until the token is released or revoked. */
bool kl__token_is_held(struct kl__locks *l, uint64_t token);
/* Takes a token away from its holder, if it still has one. If `if_idle` is set, does so only if the holder has been
 * idle for long enough to lose its locks. */
void kl__token_revoke(struct kl__locks *l, uint64_t token, bool if_idle);
/* Returns true if another locker has waited for `me` since the previous call. `me` must not be limited. */
bool kl__locks_take_contention(struct kl__locker *me);
/* Returns the argument with which kl__locks_release_after undoes the acquisition of `lock` and of its tokens. That
 * includes the lock itself if the current statement has just waited for it. */
size_t kl__locks_count_before(const struct kl__locker *me, struct kl__lock lock);
/* Returns true if `me` holds or awaits a table lock for which the table's writers must wait. */
bool kl__locks_block_writers(const struct kl__locker *me);

#endif
