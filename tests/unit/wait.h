/* Lets tests wait for a condition instead of sleeping for a fixed time. WAIT_FOR polls the condition, and fails the
 * test after three minutes. */
#ifndef KL_TESTS_WAIT_H
#define KL_TESTS_WAIT_H

#include "base/clock.h"

#include <unistd.h>

#define WAIT_FOR(condition)                                                                                            \
    do {                                                                                                               \
        int64_t wait_end_ms_ = kl_clock_mono_ms() + 180000;                                                             \
        while (!(condition)) {                                                                                         \
            if (kl_clock_mono_ms() > wait_end_ms_) {                                                                   \
                fail_msg("%s:%d: timed out waiting for: %s", __FILE__, __LINE__, #condition);                          \
            }                                                                                                          \
            usleep(500); /* polling interval */                                                                        \
        }                                                                                                              \
    } while (0)

#endif
