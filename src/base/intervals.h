/* A set of closed numeric intervals, each with an owner pointer, that can be searched for the intervals that contain a
 * number. A zeroed set is empty. Any number of threads may search while no thread modifies the set. */
#ifndef KL_BASE_INTERVALS_H
#define KL_BASE_INTERVALS_H

#include "base/mem.h"

struct kl_intervals {
    struct kl_interval_block *blocks;
    uint32_t n_blocks; /* 0 if the set is empty */
};
/* Frees the set's memory and leaves it empty. The owners are not freed. */
void kl_intervals_deinit(struct kl_intervals *t);
/* Adds the interval [lo, hi]. Intervals with the same owner must differ in `lo`. */
void kl_intervals_add(struct kl_intervals *t, uint64_t lo, uint64_t hi, void *owner);
/* Removes the interval of `owner` that starts at `lo`. The interval must exist. */
void kl_intervals_remove(struct kl_intervals *t, uint64_t lo, void *owner);
/* Calls `visit` with the owner of each interval that contains `at`. */
void kl_intervals_find(const struct kl_intervals *t, uint64_t at, void (*visit)(void *ctx, void *owner), void *ctx);

#endif
