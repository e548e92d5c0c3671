/* The cached partitions of a shard that moves between Raft groups. */
#ifndef KL_STORAGE_CACHE_SHARD_CACHE_H
#define KL_STORAGE_CACHE_SHARD_CACHE_H

#include "storage/cache/cache.h"

/* Removes the partitions of all users in a shard. Any thread. */
void kl__partition_cache_drop_shard(struct kl__partition_cache *r, uint16_t shard, unsigned user_shards);

#endif
