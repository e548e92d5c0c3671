/* A library that stopped_clock.ts preloads to stop the monotonic clock and the CPU clocks of the threads. Its state is
 * in the memory-mapped file that KL_STOPPED_CLOCK names. The wall clock is not affected.
 *
 * The monotonic clock is a day ahead, so that the kernel lets no timed wait expire either. */
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define DAY_S 86400

static const volatile struct {
    int64_t advanced_ms;
    int64_t is_running;
} * state;
static struct timespec started;

__attribute__((constructor)) static void open_state(void) {
    syscall(SYS_clock_gettime, CLOCK_MONOTONIC_COARSE, &started);
    const char *path = getenv("KL_STOPPED_CLOCK");
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    if (fd >= 0) {
        void *at = mmap(NULL, sizeof(*state), PROT_READ, MAP_SHARED, fd, 0);
        state = at != MAP_FAILED ? at : NULL;
        close(fd);
    }
}

int clock_gettime(clockid_t id, struct timespec *ret) {
    const int rc = (int)syscall(SYS_clock_gettime, id, ret);
    if (state != NULL && (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE)) {
        const struct timespec base = state->is_running ? *ret : started;
        const int64_t ns = base.tv_nsec + state->advanced_ms * 1000000;
        *ret = (struct timespec){base.tv_sec + DAY_S + ns / 1000000000, ns % 1000000000};
    } else if (state != NULL && id == CLOCK_THREAD_CPUTIME_ID && !state->is_running) {
        *ret = (struct timespec){0};
    }
    return rc;
}
