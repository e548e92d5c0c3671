/* Large updated rows, which are freed before their cached partition (cached_rows.c). Any thread. */
#ifndef KL_STORAGE_CACHE_SEPARATE_ROWS_H
#define KL_STORAGE_CACHE_SEPARATE_ROWS_H

#include "storage/cache/cache.h"

/* Finds a row like kl__cached_partition_row. If the row could be freed while the caller uses it, replaces the contents
 * of `copy` with it, and points *ret there. */
bool kl__cached_partition_read(
    struct kl__cached_partition *p, int64_t stamp, int64_t seq, struct kl_buf *copy, struct kl_slice *ret);
/* Frees the dead rows that no snapshot of `store` can see. Visits only the partitions that have dead rows to free. */
void kl__partition_cache_sweep(struct kl__partition_cache *r, struct kl_kv *store);

#endif
