/* Counts the available CPUs. Any thread.
 *
 * The test servers replace this function when they are linked. It has its own file so that an optimized build can
 * exclude it from link-time optimization, which would inline it (cmake/profile.cmake). */
#include "os/os.h"

#include <sched.h>

unsigned kl_cpu_count(void) {
    cpu_set_t set;
    CPU_ZERO(&set);
    int n = sched_getaffinity(0, sizeof set, &set) == 0 ? CPU_COUNT(&set) : 0;
    return n > 0 ? (unsigned)n : 1;
}
