/* Counters and histograms that one thread writes and any thread reads.
 *
 * Because a counter has a single writer, an update is a plain load, addition and store, without a lock or a locked
 * instruction. Each event loop and each writer thread has its own counters, next to its other data, and readers add
 * them up. A value that is read during an update may be slightly stale, but it never decreases.
 *
 * The upper bounds of a histogram's buckets double from one bucket to the next. One extra bucket counts larger
 * values. */
#ifndef KL_BASE_COUNT_H
#define KL_BASE_COUNT_H

#include "base/assert.h"
#include <stdatomic.h>

/* Adds `by` to a counter. Only the thread that owns the counter may call this. */
static inline void kl_count(_Atomic uint64_t *n, uint64_t by) {
    uint64_t now = atomic_load_explicit(n, memory_order_relaxed);
    atomic_store_explicit(n, now + by, memory_order_relaxed);
}

#define KL_HISTOGRAM_BOUNDS 23
/* Upper bound of the first bucket for durations. The bounds are 10 us, 20 us, ... 42 s for durations, and 1, 2, 4, ...
 * for sizes. */
#define KL_HISTOGRAM_FIRST_NS 10000

struct kl_histogram { /* a zeroed histogram is empty */
    _Atomic uint64_t sum;
    _Atomic uint64_t buckets[KL_HISTOGRAM_BOUNDS + 1];
};

/* Records a value in a histogram. `above` selects the bucket: it is (value - 1) divided by the upper bound of the first
 * bucket, or 0 for a value of 0. */
static inline void kl_histogram_put_(struct kl_histogram *h, uint64_t above, uint64_t value) {
    unsigned i = above == 0 ? 0 : 64 - (unsigned)__builtin_clzll(above);
    kl_count(&h->buckets[KL_MIN(i, KL_HISTOGRAM_BOUNDS)], 1);
    kl_count(&h->sum, value);
}
/* Records a duration in nanoseconds. A negative duration counts as 0. */
static inline void kl_histogram_ns(struct kl_histogram *h, int64_t ns) {
    uint64_t v = ns > 0 ? (uint64_t)ns : 0;
    kl_histogram_put_(h, v > 0 ? (v - 1) / KL_HISTOGRAM_FIRST_NS : 0, v);
}
/* Records a duration in a histogram that several threads write. It is slow, so use it only for rare events. */
void kl_histogram_ns_shared(struct kl_histogram *h, int64_t ns);
/* Records a size in a histogram whose bucket bounds are 1, 2, 4, and so on. */
static inline void kl_histogram_size(struct kl_histogram *h, uint64_t n) { kl_histogram_put_(h, n > 0 ? n - 1 : 0, n); }

/* The totals of one or more histograms of the same kind. */
struct kl_histogram_sum {
    uint64_t count, sum;
    uint64_t buckets[KL_HISTOGRAM_BOUNDS + 1]; /* count per bucket; not cumulative */
};
/* Adds the counts of `h` to `to`. Any thread. */
void kl_histogram_add(const struct kl_histogram *h, struct kl_histogram_sum *to);

#endif
