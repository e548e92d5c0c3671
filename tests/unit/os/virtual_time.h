/* Replaces the system's clocks for code that does not use those of base/clock.h. While the time is virtual, it stands
 * still, and a timed wait on a condition variable advances it to the deadline and returns immediately. The linker
 * redirects the functions of the C library to virtual_time.c. */
#ifndef KL_TESTS_OS_VIRTUAL_TIME_H
#define KL_TESTS_OS_VIRTUAL_TIME_H

#include <stdint.h>

struct virtual_time {
    _Atomic bool is_on;
    _Atomic int64_t now_ns;    /* the monotonic clock */
    _Atomic int64_t worked_ns; /* the CPU time of every thread */
    _Atomic int64_t waited_ns; /* the time that timed waits have skipped in the current test */
};
extern struct virtual_time virtual_time;

/* Makes the time virtual, and advances it by an hour, so that the state of earlier tests expires. A cmocka setup. */
int virtual_time_start(void **state);
/* Restores the system's clocks. A cmocka teardown. */
int virtual_time_stop(void **state);

#endif
