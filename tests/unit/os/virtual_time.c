/* The replacements of the clocks and timed waits that virtual_time.h describes. */
#include "virtual_time.h"

#include <errno.h>
#include <pthread.h>
#include <time.h>

constexpr int64_t SECOND_NS = 1'000'000'000;

struct virtual_time virtual_time;

int virtual_time_start(void **state) {
    virtual_time.now_ns += 3600 * SECOND_NS;
    virtual_time.waited_ns = 0;
    virtual_time.is_on = true;
    return 0;
}

int virtual_time_stop(void **state) {
    virtual_time.is_on = false;
    return 0;
}

typeof(clock_gettime) __real_clock_gettime, __wrap_clock_gettime;
typeof(pthread_cond_clockwait) __real_pthread_cond_clockwait, __wrap_pthread_cond_clockwait;
typeof(pthread_cond_timedwait) __real_pthread_cond_timedwait, __wrap_pthread_cond_timedwait;

/* Returns the virtual time, or the simulated CPU time, while virtual time is on. */
int __wrap_clock_gettime(clockid_t clock, struct timespec *ret) {
    if (!virtual_time.is_on || clock == CLOCK_REALTIME) {
        return __real_clock_gettime(clock, ret);
    }
    bool is_monotonic = clock == CLOCK_MONOTONIC || clock == CLOCK_MONOTONIC_COARSE;
    int64_t ns = is_monotonic ? virtual_time.now_ns : virtual_time.worked_ns;
    *ret = (struct timespec){.tv_sec = ns / SECOND_NS, .tv_nsec = ns % SECOND_NS};
    return 0;
}

/* Ends a timed wait at once, by advancing the virtual time to its deadline. */
static int skip_to(const struct timespec *deadline) {
    int64_t left_ns = deadline->tv_sec * SECOND_NS + deadline->tv_nsec - virtual_time.now_ns;
    if (left_ns > 0) {
        virtual_time.now_ns += left_ns;
        virtual_time.waited_ns += left_ns;
    }
    return ETIMEDOUT;
}

int __wrap_pthread_cond_clockwait(
    pthread_cond_t *cond, pthread_mutex_t *lock, clockid_t clock, const struct timespec *deadline) {
    return virtual_time.is_on ? skip_to(deadline) : __real_pthread_cond_clockwait(cond, lock, clock, deadline);
}

int __wrap_pthread_cond_timedwait(pthread_cond_t *cond, pthread_mutex_t *lock, const struct timespec *deadline) {
    return virtual_time.is_on ? skip_to(deadline) : __real_pthread_cond_timedwait(cond, lock, deadline);
}
