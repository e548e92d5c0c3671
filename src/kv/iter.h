/* The part of iter.c that only kv/ uses. */
#ifndef KL_KV_ITER_H
#define KL_KV_ITER_H

#include "kv/kv.h"

/* Creates an iterator over the memtables of another iterator's column family, at the same snapshot, and returns that
 * iterator's store and column family. The snapshot must still exist. */
struct kl_iter *kl_iter__new_in_memtables(const struct kl_iter *of, struct kl_kv **ret_store, enum kl_cf *ret_cf);
/* Returns true if the iterator comes from kl_batch_iter. */
bool kl_iter__has_batch(const struct kl_iter *it);

#endif
