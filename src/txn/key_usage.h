/* Counts the bytes that each account has stored under idempotency keys, for as long as those records are kept.
 *
 * The counts are in memory, so they cover only the records that this server has written since it started. They are
 * summed by the hour, so a record counts for up to an hour longer than its day. Any thread may call these functions. */
#ifndef KL_TXN_KEY_USAGE_H
#define KL_TXN_KEY_USAGE_H

#include "base/slice.h"

/* Creates empty counts, which the caller owns. */
struct kl__key_usage *kl__key_usage_new(void);
void kl__key_usage_free(struct kl__key_usage *u); /* Frees the counts. Accepts NULL. */
/* Counts a record of `bytes` that `user` stores now. */
void kl__key_usage_add(struct kl__key_usage *u, struct kl_slice user, size_t bytes);
/* Returns the number of seconds until `user` has less than `limit` bytes, or 0 if that is already the case. */
unsigned kl__key_usage_wait_s(struct kl__key_usage *u, struct kl_slice user, uint64_t limit);

#endif
