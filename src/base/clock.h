/* Time behind ops, so that a test can make the clock jump. */
#ifndef KL_BASE_CLOCK_H
#define KL_BASE_CLOCK_H

#include "base/assert.h"

#define KL_US_PER_SEC INT64_C(1000000)
#define KL_US_PER_MIN (60 * KL_US_PER_SEC)
#define KL_US_PER_HOUR (60 * KL_US_PER_MIN)
#define KL_US_PER_DAY (24 * KL_US_PER_HOUR)

/* a / b rounded down: the day of a moment before 1970. */
static inline int64_t kl_floor_div(int64_t a, int64_t b) { return a / b - (a % b != 0 && (a % b < 0) != (b < 0)); }

/* Dates as days since 1970-01-01, proleptic Gregorian. */
int32_t kl_date_from_ymd(int year, int month, int day); /* args in range */
void kl_date_to_ymd(int32_t days, int *year, int *month, int *day);

struct kl_clock_ops {
    int64_t (*wall_us)(void *ctx); /* microseconds since 1970-01-01 UTC; may step */
    int64_t (*mono_ns)(void *ctx); /* never steps */
    void *ctx;
};
int64_t kl_clock_wall_us(void);
int64_t kl_clock_mono_ns(void);
/* Returns the CPU time that the calling thread has used. It costs a system call. */
int64_t kl_clock_cpu_ns(void);
static inline int64_t kl_clock_wall_ms(void) { return kl_clock_wall_us() / 1000; }
static inline int64_t kl_clock_mono_ms(void) { return kl_clock_mono_ns() / 1000000; }
/* NULL restores the system's clocks. For tests, before threads start. */
void kl_clock_set_ops(const struct kl_clock_ops *ops);

#endif
