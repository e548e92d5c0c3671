#include "base/count.h"

/* Derives the count from the buckets, so that it equals their sum even if values are recorded concurrently. */
void kl_histogram_add(const struct kl_histogram *h, struct kl_histogram_sum *to) {
    to->sum += atomic_load_explicit(&h->sum, memory_order_relaxed);
    for (size_t i = 0; i <= KL_HISTOGRAM_BOUNDS; i++) {
        uint64_t n = atomic_load_explicit(&h->buckets[i], memory_order_relaxed);
        to->buckets[i] += n;
        to->count += n;
    }
}

void kl_histogram_ns_shared(struct kl_histogram *h, int64_t ns) {
    struct kl_histogram one = {0};
    kl_histogram_ns(&one, ns);
    h->sum += one.sum;
    for (size_t i = 0; i <= KL_HISTOGRAM_BOUNDS; i++) {
        h->buckets[i] += one.buckets[i];
    }
}
