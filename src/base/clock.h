/* Clocks and calendar arithmetic. Tests can replace the clocks to simulate jumps in time. */
#ifndef KL_BASE_CLOCK_H
#define KL_BASE_CLOCK_H

#include "base/assert.h"

#define KL_US_PER_SEC INT64_C(1000000)
#define KL_US_PER_MIN (60 * KL_US_PER_SEC)
#define KL_US_PER_HOUR (60 * KL_US_PER_MIN)
#define KL_US_PER_DAY (24 * KL_US_PER_HOUR)

/* Returns a / b rounded toward negative infinity, as needed to find the day of a timestamp before 1970. */
static inline int64_t kl_floor_div(int64_t a, int64_t b) { return a / b - (a % b != 0 && (a % b < 0) != (b < 0)); }

/* Converts a date in the proleptic Gregorian calendar to days since 1970-01-01. The arguments must be in range. */
int32_t kl_date_from_ymd(int year, int month, int day);
/* Converts days since 1970-01-01 to a date in the proleptic Gregorian calendar. */
void kl_date_to_ymd(int32_t days, int *year, int *month, int *day);

struct kl_clock_ops {
    int64_t (*wall_us)(void *ctx); /* returns microseconds since 1970-01-01 UTC; may jump */
    int64_t (*mono_ns)(void *ctx); /* returns monotonic time in nanoseconds */
    void *ctx;
};
/* Returns the wall-clock time in microseconds since 1970-01-01 UTC. It may jump backward or forward. */
int64_t kl_clock_wall_us(void);
/* Returns the monotonic time in nanoseconds. */
int64_t kl_clock_mono_ns(void);
/* Returns the CPU time that the calling thread has used. It costs a system call. */
int64_t kl_clock_cpu_ns(void);
/* Returns the wall-clock time in milliseconds since 1970-01-01 UTC. */
static inline int64_t kl_clock_wall_ms(void) { return kl_clock_wall_us() / 1000; }
/* Returns the monotonic time in milliseconds. */
static inline int64_t kl_clock_mono_ms(void) { return kl_clock_mono_ns() / 1000000; }
/* Replaces the clocks for a test; NULL restores the system clocks. Call it before other threads start. */
void kl_clock_set_ops(const struct kl_clock_ops *ops);

#endif
