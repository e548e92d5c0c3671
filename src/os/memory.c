/* Keeps the C library's allocator from retaining freed memory.
 *
 * By default, the allocator raises its mmap threshold whenever a large block is freed, and creates a heap for every few
 * threads. The memory of a large result then stays with the process. To prevent this, large blocks are always mapped
 * and unmapped directly, the number of heaps is limited, and free pages within the heaps are periodically returned to
 * the system. */
#include "os/internal.h"

#include <malloc.h>
#include <stdlib.h>
#include <time.h>

#define LARGE_BYTES (2 << 20) /* mmap threshold; larger than arena chunks, which are reused constantly */
#define TOP_BYTES (16 << 20)  /* free space at the top of a heap above which the heap is trimmed */
#define CHECK_INTERVAL_S 10
#define FREQUENT_CHECKS 30 /* checks at intervals of one second after a trim, because the load is likely to continue */
/* minimum growth of the resident size before malloc_trim, which takes a few milliseconds, is called again */
#define GROWN_BYTES ((uint64_t)32 << 20)

struct kl_memory_trimmer {
    pthread_t thread;
    bool runs;
    pthread_mutex_t lock;
    pthread_cond_t stop;
    bool stopping; /* protected by lock */
};

void kl_memory_init(void) {
    mallopt(M_MMAP_THRESHOLD, LARGE_BYTES);
    mallopt(M_TRIM_THRESHOLD, TOP_BYTES);
    mallopt(M_TOP_PAD, 0); /* calloc clears the padding, which makes the unused part of a large table resident */
    mallopt(M_ARENA_MAX, (int)KL_MAX(4u, kl_cpu_count()));
}

/* Waits until the time `at`. Returns false if the trimmer must stop. The caller holds the lock. */
static bool wait_until(struct kl_memory_trimmer *t, const struct timespec *at) {
    while (!t->stopping && pthread_cond_timedwait(&t->stop, &t->lock, at) == 0) {
    }
    return !t->stopping;
}

/* Runs the trimmer thread, which periodically calls malloc_trim if the resident size has grown by more than
 * GROWN_BYTES. */
static void *trimmer_main(void *arg) {
    struct kl_memory_trimmer *t = arg;
    struct timespec at;
    uint64_t least = kl_process_rss_bytes();
    unsigned frequent_checks = 0;
    kl_thread_name("memory");
    KL_MUST(clock_gettime(CLOCK_MONOTONIC, &at) == 0);
    at.tv_sec += CHECK_INTERVAL_S;
    pthread_mutex_lock(&t->lock);
    while (wait_until(t, &at)) {
        uint64_t now = kl_process_rss_bytes();
        if (now > least + GROWN_BYTES) {
            malloc_trim(0);
            least = kl_process_rss_bytes();
            frequent_checks = FREQUENT_CHECKS;
        }
        least = KL_MIN(least, now);
        at.tv_sec += frequent_checks > 0 ? 1 : CHECK_INTERVAL_S;
        frequent_checks -= frequent_checks > 0;
    }
    pthread_mutex_unlock(&t->lock);
    return NULL;
}

struct kl_memory_trimmer *kl_memory_trimmer_new(void) {
    struct kl_memory_trimmer *t = kl_xcalloc(1, sizeof *t);
    pthread_condattr_t attr;
    KL_MUST(pthread_mutex_init(&t->lock, NULL) == 0);
    KL_MUST(pthread_condattr_init(&attr) == 0);
    KL_MUST(pthread_condattr_setclock(&attr, CLOCK_MONOTONIC) == 0);
    KL_MUST(pthread_cond_init(&t->stop, &attr) == 0);
    pthread_condattr_destroy(&attr);
    /* if this fails, the process merely retains more memory */
    t->runs = kl_os__thread_start(&t->thread, trimmer_main, t) == 0;
    return t;
}

void kl_memory_trimmer_free(struct kl_memory_trimmer *t) {
    if (!t) {
        return;
    }
    pthread_mutex_lock(&t->lock);
    t->stopping = true;
    pthread_cond_signal(&t->stop);
    pthread_mutex_unlock(&t->lock);
    if (t->runs) {
        KL_MUST(pthread_join(t->thread, NULL) == 0);
    }
    pthread_cond_destroy(&t->stop);
    pthread_mutex_destroy(&t->lock);
    free(t);
}
