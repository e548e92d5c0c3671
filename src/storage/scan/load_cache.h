/* A request to load a partition or an index into the partition cache. use_cache.c posts it, and load_cache.c runs
 * it. */
#ifndef KL_STORAGE_SCAN_LOAD_CACHE_H
#define KL_STORAGE_SCAN_LOAD_CACHE_H

#include "storage/scan/scan_internal.h"

struct kl__load {
    struct kl_task task;
    struct kl_engine *engine;
    uint32_t table;
    bool is_index; /* true to build an index for a partition that is already cached */
    uint32_t index;
    uint64_t miss_cost;
    struct kl__cached_partition *partition;
    struct kl_slice user; /* owner of the partition; the bytes are allocated after this struct */
};

/* Returns the id under which the cache accumulates the cost of uncached reads of a table's rows, an index or a primary
 * key. Tables and indexes share one sequence of small ids, so the primary key uses the complement of the table id. */
static inline uint32_t kl__missed_id(uint32_t table, bool is_index, uint32_t index) {
    if (!is_index) {
        return table;
    }
    return index != 0 ? index : ~table;
}

/* Sets *ret to the highest _seq that the partition's shard had committed in p->snap. Returns false if the read
 * fails. */
bool kl__last_seq_at(const struct kl__partition *p, int64_t *ret);

#endif
