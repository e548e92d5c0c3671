/* A library that clock.ts preloads to shift the system clocks of a running server. The offsets are in the memory-mapped
 * file that KL_CLOCK names. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#define SECOND_NS INT64_C(1000000000)

static const volatile struct {
    int64_t wall_s;     /* offset of the wall clock alone */
    int64_t skipped_ns; /* applied by tests/servers/skip_time.c */
    int64_t jumped_ns;  /* offset of the wall clock and the monotonic clock */
    int64_t is_stopped; /* set by stopped_clock.ts: the monotonic clock and the threads' CPU clocks stand still */
} * offsets;
static int64_t started_ns;

static int64_t real_ns(clockid_t id) {
    struct timespec t;
    syscall(SYS_clock_gettime, id, &t);
    return t.tv_sec * SECOND_NS + t.tv_nsec;
}

__attribute__((constructor)) static void open_offsets(void) {
    started_ns = real_ns(CLOCK_MONOTONIC_COARSE);
    const char *path = getenv("KL_CLOCK");
    int fd = path != NULL ? open(path, O_RDONLY | O_CLOEXEC) : -1;
    void *at = fd >= 0 ? mmap(NULL, sizeof(*offsets), PROT_READ, MAP_SHARED, fd, 0) : MAP_FAILED;
    offsets = at != MAP_FAILED ? at : NULL;
    if (fd >= 0) {
        close(fd);
    }
}

/* Returns the offset of a clock whose real time is `now_ns`. */
static int64_t offset_ns(clockid_t id, int64_t now_ns) {
    if (offsets == NULL) {
        return 0;
    }
    if (id == CLOCK_REALTIME || id == CLOCK_REALTIME_COARSE) {
        return offsets->wall_s * SECOND_NS + offsets->jumped_ns;
    }
    if (id == CLOCK_MONOTONIC || id == CLOCK_MONOTONIC_COARSE) {
        return offsets->jumped_ns + (offsets->is_stopped ? started_ns - now_ns : 0);
    }
    return id == CLOCK_THREAD_CPUTIME_ID && offsets->is_stopped ? -now_ns : 0;
}

static struct timespec shifted(const struct timespec *t, int64_t ns) {
    __int128 sum = (__int128)t->tv_sec * SECOND_NS + t->tv_nsec + ns;
    return sum < 0 ? (struct timespec){0} : (struct timespec){sum / SECOND_NS, sum % SECOND_NS};
}

int clock_gettime(clockid_t id, struct timespec *ret) {
    int rc = (int)syscall(SYS_clock_gettime, id, ret);
    *ret = shifted(ret, offset_ns(id, ret->tv_sec * SECOND_NS + ret->tv_nsec));
    return rc;
}

time_t time(time_t *ret) {
    struct timespec now;
    clock_gettime(CLOCK_REALTIME, &now);
    if (ret != NULL) {
        *ret = now.tv_sec;
    }
    return now.tv_sec;
}

int gettimeofday(struct timeval *restrict ret, void *restrict zone) {
    struct timespec now;
    (void)zone;
    clock_gettime(CLOCK_REALTIME, &now);
    *ret = (struct timeval){now.tv_sec, now.tv_nsec / 1000};
    return 0;
}

/* The kernel compares a deadline with the real time, so the functions that wait subtract the offset. */

int pthread_cond_clockwait(
    pthread_cond_t *restrict c, pthread_mutex_t *restrict m, clockid_t id, const struct timespec *restrict at) {
    __typeof__(pthread_cond_clockwait) *next = dlsym(RTLD_NEXT, "pthread_cond_clockwait");
    struct timespec real = shifted(at, -offset_ns(id, real_ns(id)));
    return next(c, m, id, &real);
}

/* A deadline of the monotonic clock is recognized by its size. */
int pthread_cond_timedwait(
    pthread_cond_t *restrict c, pthread_mutex_t *restrict m, const struct timespec *restrict at) {
    return pthread_cond_clockwait(c, m, at->tv_sec < 1000000000 ? CLOCK_MONOTONIC : CLOCK_REALTIME, at);
}

int sem_clockwait(sem_t *restrict s, clockid_t id, const struct timespec *restrict at) {
    __typeof__(sem_clockwait) *next = dlsym(RTLD_NEXT, "sem_clockwait");
    struct timespec real = shifted(at, -offset_ns(id, real_ns(id)));
    return next(s, id, &real);
}

int sem_timedwait(sem_t *restrict s, const struct timespec *restrict at) {
    return sem_clockwait(s, CLOCK_REALTIME, at);
}
