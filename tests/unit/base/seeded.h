/* Seeded random numbers for property tests. The seed is printed once, and KL_IT_SEED reproduces a run. Not
 * thread-safe. */
#ifndef KL_TEST_SEEDED_H
#define KL_TEST_SEEDED_H

#include "../seed.h"
#include "base/base.h"

#include <stdio.h>
#include <stdlib.h>

/* Returns the next 64-bit number of a SplitMix64 generator, which is seeded on the first call. */
static inline uint64_t seeded_u64(void) {
    static uint64_t state;
    static bool started;
    if (!started) {
        state = unit_seed();
        started = true;
    }
    uint64_t z = state += 0x9E3779B97F4A7C15ULL;
    z = (z ^ z >> 30) * 0xBF58476D1CE4E5B9ULL;
    z = (z ^ z >> 27) * 0x94D049BB133111EBULL;
    return z ^ z >> 31;
}

/* Returns a random number from 0 to bound - 1. `bound` must not be 0. */
static inline uint64_t seeded_below(uint64_t bound) { return seeded_u64() % bound; }

#endif
