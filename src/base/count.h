/* Counters and histograms that one thread keeps and any thread reads.
 *
 * Whoever counts owns the counter and is the only one that writes it: a plain load, an addition and a plain store, no
 * lock, no locked instruction. Each loop and each writer has counters of its own, among other things of that thread;
 * who asks adds them up. What is read while somebody counts may be a moment old and never falls.
 *
 * A histogram counts in buckets whose upper bounds double from the first to the last; one more holds what is larger. */
#ifndef KL_BASE_COUNT_H
#define KL_BASE_COUNT_H

#include "base/assert.h"
#include <stdatomic.h>

static inline void kl_count(_Atomic uint64_t *n, uint64_t by) {
    uint64_t now = atomic_load_explicit(n, memory_order_relaxed);
    atomic_store_explicit(n, now + by, memory_order_relaxed);
}

#define KL_HISTOGRAM_BOUNDS 23
#define KL_HISTOGRAM_FIRST_NS 10000 /* of durations: 10 us, 20 us ... 42 s; of sizes: 1, 2, 4 ... */

struct kl_histogram { /* all zero: nothing observed */
    _Atomic uint64_t sum;
    _Atomic uint64_t buckets[KL_HISTOGRAM_BOUNDS + 1];
};

/* `above`: how many whole first bounds lie below the value. */
static inline void kl_histogram_put_(struct kl_histogram *h, uint64_t above, uint64_t value) {
    unsigned i = above == 0 ? 0 : 64 - (unsigned)__builtin_clzll(above);
    kl_count(&h->buckets[KL_MIN(i, KL_HISTOGRAM_BOUNDS)], 1);
    kl_count(&h->sum, value);
}
/* A duration; below 0 counts as 0. */
static inline void kl_histogram_ns(struct kl_histogram *h, int64_t ns) {
    uint64_t v = ns > 0 ? (uint64_t)ns : 0;
    kl_histogram_put_(h, v > 0 ? (v - 1) / KL_HISTOGRAM_FIRST_NS : 0, v);
}
/* Records a duration in a histogram that several threads write. It is slow, so use it only for rare events. */
void kl_histogram_ns_shared(struct kl_histogram *h, int64_t ns);
/* A size. */
static inline void kl_histogram_size(struct kl_histogram *h, uint64_t n) { kl_histogram_put_(h, n > 0 ? n - 1 : 0, n); }

/* What one or several histograms of the same kind have observed. */
struct kl_histogram_sum {
    uint64_t count, sum;
    uint64_t buckets[KL_HISTOGRAM_BOUNDS + 1]; /* each by itself, not cumulated */
};
void kl_histogram_add(const struct kl_histogram *h, struct kl_histogram_sum *to); /* any thread */

#endif
