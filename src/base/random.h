#ifndef KL_BASE_RANDOM_H
#define KL_BASE_RANDOM_H

#include "base/assert.h"

/* Fills `out` with random bytes from the operating system, suitable for secrets. Aborts if there is no entropy
 * source. */
void kl_random_bytes(void *out, size_t n);
/* Returns a random number from a per-thread xoshiro256** generator that the operating system seeds. Never use it for
 * secrets. */
uint64_t kl_random_u64(void);
/* Returns a uniformly distributed number in [0, bound). `bound` must be positive. */
uint64_t kl_random_below(uint64_t bound);

#endif
