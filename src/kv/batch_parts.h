/* Commits a batch in consecutive parts, while further operations are added to it. */
#ifndef KL_KV_BATCH_PARTS_H
#define KL_KV_BATCH_PARTS_H

#include "kv/kv.h"

/* Returns true if the batch has only puts and deletions of single keys, all of which its reads can see. */
bool kl_batch_is_plain(const struct kl_batch *b);
/* Appends the operations of a plain batch to `to`, starting at the index `first`. */
void kl_batch_append_from(struct kl_batch *to, const struct kl_batch *from, size_t first);
/* Removes all save points and the first n operations, which must be plain. Takes time linear in the batch's size. */
void kl_batch_remove_first(struct kl_batch *b, size_t n);

#endif
