/* What is to be loaded into the partition cache: use_cache.c asks for it, load_cache.c does it. */
#ifndef KL_ENGINE_SCAN_LOAD_CACHE_H
#define KL_ENGINE_SCAN_LOAD_CACHE_H

#include "engine/scan/scan_internal.h"

struct kl__load {
    struct kl_task task;
    struct kl_engine *engine;
    uint32_t table;
    bool is_index; /* of a partition that is there */
    uint32_t index;
    uint64_t missed;
    struct kl__cached_partition *partition;
    struct kl_slice user; /* behind the struct */
};

/* Under which the cache adds up the misses. Tables and indexes draw their ids from the same low numbers. */
static inline uint32_t kl__missed_id(uint32_t table, bool is_index, uint32_t index) {
    return !is_index ? table : index != 0 ? index : ~table;
}

/* The highest _seq that the partition's shard has committed in p->snap. */
bool kl__last_seq_at(const struct kl__partition *p, int64_t *ret);

#endif
