/* Closed intervals of numbers, each of an owner, found by a number that they contain. Empty when zeroed. Any number of
 * threads may search while none changes them. */
#ifndef KL_BASE_INTERVALS_H
#define KL_BASE_INTERVALS_H

#include "base/mem.h"

struct kl_intervals {
    struct kl_interval_block *blocks;
    uint32_t n_blocks; /* 0: there is none */
};
void kl_intervals_deinit(struct kl_intervals *t);
/* The intervals of one owner differ in `lo`. */
void kl_intervals_add(struct kl_intervals *t, uint64_t lo, uint64_t hi, void *owner);
void kl_intervals_remove(struct kl_intervals *t, uint64_t lo, void *owner);
/* Visits those that contain `at`. */
void kl_intervals_find(const struct kl_intervals *t, uint64_t at, void (*visit)(void *ctx, void *owner), void *ctx);

#endif
