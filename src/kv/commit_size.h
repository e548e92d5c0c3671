/* Predicts how much of a batch its commit copies. */
#ifndef KL_KV_COMMIT_SIZE_H
#define KL_KV_COMMIT_SIZE_H

#include "kv/kv.h"

/* From this size on, a store without a write-ahead log commits in pieces (split_commit.h), and makes no copies. */
#define KL_SPLIT_COMMIT_BYTES ((size_t)16 << 20)

struct kl_commit_size {
    size_t n_ops, bytes;
};
/* Adds the operations that will pass through the memtables to *sum. These are all of them, except for those of a large
 * batch that kl_bulk_new writes to table files. A large batch must be sorted. */
void kl_batch_add_commit_size(const struct kl_batch *b, struct kl_commit_size *sum);

#endif
