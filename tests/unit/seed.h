/* Seeds and sizes of randomized tests. tests/README.md describes the two environment variables. */
#ifndef KL_TESTS_SEED_H
#define KL_TESTS_SEED_H

#include "base/random.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

/* Returns a fixed seed, unless KL_IT_SEED is a number or "random", and prints it. */
static inline unsigned unit_seed(void) {
    const char *value = getenv("KL_IT_SEED");
    unsigned seed = 1;
    if (value != NULL) {
        seed = (unsigned)(strcmp(value, "random") == 0 ? kl_random_u64() : strtoul(value, NULL, 10));
    }
    printf("KL_IT_SEED=%u\n", seed);
    fflush(stdout);
    return seed;
}

/* Returns `n` multiplied by KL_IT_SCALE. */
static inline unsigned unit_scaled(unsigned n) {
    const char *value = getenv("KL_IT_SCALE");
    return value != NULL ? (unsigned)(n * strtod(value, NULL)) : n;
}

#endif
