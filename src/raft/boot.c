/* Clocks that count from system boot; see link.h. Any thread. */
#include "raft/link.h"

#include <time.h>

#define READ_US 100 /* two clock readings within this many microseconds count as simultaneous */
#define READ_TRIES 5

static int64_t read_us(clockid_t id) {
    struct timespec t;
    clock_gettime(id, &t);
    return t.tv_sec * KL_US_PER_SEC + t.tv_nsec / 1000;
}

int64_t kl__boot_us(void) { return read_us(CLOCK_BOOTTIME); }
int64_t kl__now_ms(void) { return kl__boot_us() / 1000; }

int64_t kl__boot_time_us(void) {
    for (int tries = 1;; tries++) {
        int64_t before_us = kl__boot_us(), wall_us = read_us(CLOCK_REALTIME);
        if (kl__boot_us() - before_us <= READ_US || tries == READ_TRIES) {
            return wall_us - before_us;
        }
    }
}
