/* Lets tests wait for a condition instead of sleeping for a fixed time. */
#ifndef KL_TESTS_WAIT_H
#define KL_TESTS_WAIT_H

#include "base/clock.h"

#include <unistd.h>

/* The time after which a wait fails. No load on the machine explains such a delay. */
constexpr int PATIENCE_MS = 180'000;
constexpr int POLL_INTERVAL_US = 500;
constexpr int MAX_POLLS = PATIENCE_MS * 1000 / POLL_INTERVAL_US;

/* Varies the order of concurrent events by a delay. The test must pass for any delay, including none. */
static inline void jitter(useconds_t delay_us) {
    usleep(delay_us); /* timing: polling and random interleavings both need a pause */
}

/* Pauses a loop that retries or polls. The loop must end on a condition. */
static inline void back_off(void) { jitter(POLL_INTERVAL_US); }

/* Polls the condition until it holds or PATIENCE_MS have passed. The caller then reports a failure. Polls are counted,
 * because tests replace the clocks. */
#define POLL_UNTIL(condition)                                                                                          \
    for (int polls_ = 0; !(condition) && polls_ < MAX_POLLS; polls_++) {                                               \
        back_off();                                                                                                    \
    }

/* Polls the condition until it holds, and fails the test after PATIENCE_MS. */
#define WAIT_FOR(condition)                                                                                            \
    do {                                                                                                               \
        bool holds_;                                                                                                   \
        POLL_UNTIL(holds_ = (condition));                                                                              \
        if (!holds_) {                                                                                                 \
            fail_msg("%s:%d: timed out waiting for: %s", __FILE__, __LINE__, #condition);                              \
        }                                                                                                              \
    } while (0)

#endif
