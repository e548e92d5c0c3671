/* The cost of the store's operations on the thread's meter (base/meter.h). */
#ifndef KL_KV_STEPS_H
#define KL_KV_STEPS_H

#include "base/meter.h"

enum kl_kv__steps {
    KL_KV__CACHED_STEPS = 200, /* a lookup in the cache of values */
    KL_KV__SEEK_STEPS = 2000,  /* any other lookup, or the creation of an iterator */
    KL_KV__NEXT_STEPS = 300,   /* a step of an iterator, also over a deleted key */
    KL_KV__WRITE_STEPS = 500,  /* an operation of a batch, besides one step for each byte */
    KL_KV__SCAN_STEPS = 10,    /* examining an operation of a batch */
    KL_KV__SORT_STEPS = 200,   /* sorting one of them */
    /* A read that misses the block cache, besides one step for each byte. It is the latency of a slow SSD, because the
     * kernel's cache may not have the block either. */
    KL_KV__FILE_READ_STEPS = 200000,
};

/* Counts a visit to each of n keys. */
static inline void kl_kv__count_keys(uint64_t n, enum kl_kv__steps each) {
    kl_meter_count(&kl_meter.keys, n);
    kl_meter_add(n * each);
}

#endif
