/* The replacement of nanosleep that sleep_hook.h describes. */
#include "sleep_hook.h"

#include <time.h>

void (*_Atomic sleep_hook)(int64_t duration_ns);

typeof(nanosleep) __real_nanosleep, __wrap_nanosleep;

int __wrap_nanosleep(const struct timespec *duration, struct timespec *left) {
    void (*hook)(int64_t) = sleep_hook;
    if (hook == nullptr) {
        return __real_nanosleep(duration, left);
    }
    hook(duration->tv_sec * INT64_C(1'000'000'000) + duration->tv_nsec);
    return 0;
}
