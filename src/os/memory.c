/* Keeps the C library's allocator from retaining freed memory.
 *
 * By default, the allocator raises its mmap threshold whenever a large block is freed, and creates a heap for every few
 * threads. The memory of a large result then stays with the process. To prevent this, large blocks are always mapped
 * and unmapped directly, the number of heaps is limited, and free pages within the heaps are periodically returned to
 * the system.
 *
 * Blocks below that threshold still fragment the heaps, which can then be half as large again as the memory in use.
 * While the users' budget is under pressure, a *tight mode* therefore maps smaller blocks too, and trims more often. It
 * costs system calls and page faults, so it does not apply otherwise. */
#include "base/budget_pressure.h"
#include "os/internal.h"
#include "os/memory_pressure.h"

#include <malloc.h>
#include <stdlib.h>
#include <time.h>

#define LARGE_BYTES (2 << 20) /* mmap threshold; larger than arena chunks, which are reused constantly */
#define TOP_BYTES (16 << 20)  /* free space at the top of a heap above which the heap is trimmed */
#define CHECK_MS 1000
/* minimum growth of the resident size before malloc_trim, which takes a few milliseconds, is called again */
#define GROWN_BYTES ((uint64_t)32 << 20)

#define TIGHT_LARGE_BYTES (128 << 10)
#define TIGHT_TOP_BYTES (2 << 20)
#define TIGHT_CHECK_MS 200
#define TIGHT_GROWN_BYTES ((uint64_t)8 << 20)
#define TIGHT_CHECKS                                                                                                   \
    100 /* the mode outlasts the pressure by this many checks, because the pressure is likely to return */
#define MAPPINGS_MAX 8192 /* for the whole budget; Linux allows a process 65,530 by default */

struct kl_memory_trimmer {
    pthread_t thread;
    bool runs;
    pthread_mutex_t lock;
    pthread_cond_t stop;
    bool stopping;            /* protected by lock */
    struct kl_budget *budget; /* protected by lock; borrowed; may be NULL */
};

static void set_ordinary_thresholds(void) {
    mallopt(M_MMAP_THRESHOLD, LARGE_BYTES);
    mallopt(M_TRIM_THRESHOLD, TOP_BYTES);
}

void kl_memory_init(void) {
    set_ordinary_thresholds();
    mallopt(M_TOP_PAD, 0); /* calloc clears the padding, which makes the unused part of a large table resident */
    mallopt(M_ARENA_MAX, (int)KL_MAX(4u, kl_cpu_count()));
}

void kl_memory_trim(void) { malloc_trim(0); }

/* Waits for `ms` milliseconds. Returns false if the trimmer must stop. The caller holds the lock. */
static bool wait_for(struct kl_memory_trimmer *t, int64_t ms) {
    struct timespec at;
    KL_MUST(clock_gettime(CLOCK_MONOTONIC, &at) == 0);
    int64_t ns = at.tv_nsec + ms * 1000000;
    at = (struct timespec){.tv_sec = at.tv_sec + ns / 1000000000, .tv_nsec = ns % 1000000000};
    while (!t->stopping && pthread_cond_timedwait(&t->stop, &t->lock, &at) == 0) {
    }
    return !t->stopping;
}

/* Returns the mmap threshold for a budget under pressure. */
static int tight_large_bytes(struct kl_budget *budget) {
    struct kl_budget_stats stats;
    kl_budget_stats(budget, &stats);
    return (int)KL_MIN(KL_MAX(stats.max_bytes / MAPPINGS_MAX, (uint64_t)TIGHT_LARGE_BYTES), (uint64_t)LARGE_BYTES);
}

/* Runs the trimmer thread, which selects the mode, and calls malloc_trim whenever the resident size has grown. */
static void *trimmer_main(void *arg) {
    struct kl_memory_trimmer *t = arg;
    uint64_t least = kl_process_rss_bytes();
    unsigned tight_checks = 0; /* the number of checks for which the tight mode still lasts */
    kl_thread_name("memory");
    pthread_mutex_lock(&t->lock);
    while (wait_for(t, tight_checks > 0 ? TIGHT_CHECK_MS : CHECK_MS)) {
        if (t->budget != NULL && kl_budget_is_under_pressure(t->budget)) {
            if (tight_checks == 0) {
                mallopt(M_MMAP_THRESHOLD, tight_large_bytes(t->budget));
                mallopt(M_TRIM_THRESHOLD, TIGHT_TOP_BYTES);
            }
            tight_checks = TIGHT_CHECKS;
        } else if (tight_checks > 0 && --tight_checks == 0) {
            set_ordinary_thresholds();
        }

        uint64_t now = kl_process_rss_bytes();
        if (now > least + (tight_checks > 0 ? TIGHT_GROWN_BYTES : GROWN_BYTES)) {
            malloc_trim(0);
            least = kl_process_rss_bytes();
        }
        least = KL_MIN(least, now);
    }
    if (tight_checks > 0) {
        set_ordinary_thresholds();
    }
    pthread_mutex_unlock(&t->lock);
    return NULL;
}

void kl_memory_trimmer_watch(struct kl_memory_trimmer *t, struct kl_budget *budget) {
    pthread_mutex_lock(&t->lock);
    t->budget = budget;
    pthread_mutex_unlock(&t->lock);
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
