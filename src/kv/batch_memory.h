/* Keeps a large batch from holding a second copy of its values. */
#ifndef KL_KV_BATCH_MEMORY_H
#define KL_KV_BATCH_MEMORY_H

#include "kv/kv.h"

#define KL_BATCH_KEY_BITS 22 /* the length of a key in a batch has at most this many bits */

/* Works like kl_batch_put_seq, but stores only a reference to the value. The caller keeps the value unchanged for as
 * long as the operation can be read. Such a batch is committed through kl_batch_append or kl_bulk_new. */
void kl_batch_put_borrowed(struct kl_batch *b, enum kl_cf cf, struct kl_slice key, struct kl_slice value, unsigned at);
/* Returns the memory that the batch uses, including what its hash table or kl_batch_sort may yet need. Excludes
 * borrowed values and the unused ends of its buffers. */
size_t kl_batch_memory_bytes(const struct kl_batch *b);

#endif
