/* The watchdog thread, which interrupts queries that have passed their deadline or have been canceled.
 *
 * DuckDB runs on the worker's thread and returns control only between chunks, which can take minutes for a cross join.
 * The worker therefore adds its query to a list. The watchdog checks the list every 10 ms and calls duckdb_interrupt
 * where necessary. It interrupts long queries while the process is low on memory, because writes take priority and the
 * store's allocations cannot be rejected.
 *
 * When no query has run for a while, the watchdog returns unused memory to the operating system and sleeps on a
 * condition variable. A worker signals it only in that state, so an ordinary query costs just two uncontended lock
 * operations. The thread runs as long as at least one instance exists. */
#include "base/preemption.h"
#include "duckdb/internal.h"

#include <pthread.h>
#include <time.h>

#define CHECK_PERIOD_NS (10 * 1000000L)
#define IDLE_ROUNDS 200
#define SHORT_ROUNDS 10 /* a query that ends within this many checks may run although memory is low */

static struct {
    pthread_mutex_t lifecycle; /* held while the thread starts or stops; acquired before `lock` */
    pthread_mutex_t lock;
    pthread_cond_t wake;
    pthread_t thread;
    size_t users;              /* reference count; protected by `lifecycle` */
    struct kl_duckdb *running; /* list of running queries; this and the following fields are protected by `lock` */
    bool stop, sleeping;
    bool clock_ready;
} watchdog = {.lifecycle = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER};

/* Interrupts the running queries that must stop. The caller holds the lock. */
static void interrupt_expired(void) {
    bool is_memory_low = !kl_process_may_grow(0);
    for (struct kl_duckdb *d = watchdog.running; d; d = d->watchdog_next) {
        enum kl_rc rc = d->preempted != NULL && *d->preempted ? KL_E_TIMEOUT : kl_deadline_status(&d->query->until);
        bool is_short = ++d->watchdog_rounds <= SHORT_ROUNDS;
        if (rc == KL_OK && (is_short || !is_memory_low)) {
            continue;
        }
        d->watchdog_rc = rc == KL_OK ? KL_E_MEMORY_LOW : rc;
        /* Interrupt the query again at every check, because DuckDB may reset its interrupt flag just after it was
         * set. */
        kl_dk.interrupt(d->con);
    }
}

/* Runs the watchdog thread: checks the running queries periodically, and trims memory and sleeps when idle. */
static void *watchdog_main(void *arg) {
    kl_thread_name("kl-watch");
    unsigned idle = 0;
    pthread_mutex_lock(&watchdog.lock);
    while (!watchdog.stop) {
        if (!watchdog.running && ++idle == IDLE_ROUNDS) {
            /* Release the lock while returning memory to the operating system, so that queries can start meanwhile. */
            pthread_mutex_unlock(&watchdog.lock);
            kl_duckdb__release_memory();
            pthread_mutex_lock(&watchdog.lock);
            continue;
        }
        if (!watchdog.running && idle > IDLE_ROUNDS) {
            watchdog.sleeping = true;
            pthread_cond_wait(&watchdog.wake, &watchdog.lock);
            watchdog.sleeping = false;
            idle = 0;
            continue;
        }
        if (watchdog.running) {
            idle = 0;
            interrupt_expired();
        }
        struct timespec until;
        clock_gettime(CLOCK_MONOTONIC, &until);
        until.tv_nsec += CHECK_PERIOD_NS;
        if (until.tv_nsec >= 1000000000L) {
            until.tv_nsec -= 1000000000L;
            until.tv_sec++;
        }
        pthread_cond_timedwait(&watchdog.wake, &watchdog.lock, &until);
    }
    pthread_mutex_unlock(&watchdog.lock);
    return NULL;
}

void kl_duckdb_watchdog_start(void) {
    pthread_mutex_lock(&watchdog.lifecycle);
    if (watchdog.users++ == 0) {
        if (!watchdog.clock_ready) {
            pthread_condattr_t attr;
            pthread_condattr_init(&attr);
            pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
            pthread_cond_init(&watchdog.wake, &attr);
            pthread_condattr_destroy(&attr);
            watchdog.clock_ready = true;
        }
        watchdog.stop = false;
        KL_MUST(pthread_create(&watchdog.thread, NULL, watchdog_main, NULL) == 0);
    }
    pthread_mutex_unlock(&watchdog.lifecycle);
}

void kl_duckdb_watchdog_stop(void) {
    pthread_mutex_lock(&watchdog.lifecycle);
    KL_ASSERT(watchdog.users > 0);
    if (--watchdog.users == 0) {
        pthread_mutex_lock(&watchdog.lock);
        watchdog.stop = true;
        pthread_cond_signal(&watchdog.wake);
        pthread_mutex_unlock(&watchdog.lock);
        pthread_join(watchdog.thread, NULL);
    }
    pthread_mutex_unlock(&watchdog.lifecycle);
}

void kl_duckdb__watchdog_begin(struct kl_duckdb *d) {
    const struct kl_deadline *until = &d->query->until;
    d->watchdog_rc = KL_OK;
    d->watchdog_rounds = 0;
    d->watched = until->cancelled || until->deadline_ns;
    if (!d->watched) {
        return;
    }
    pthread_mutex_lock(&watchdog.lock);
    d->preempted = kl_preemption_flag(until);
    d->watchdog_next = watchdog.running;
    watchdog.running = d;
    if (watchdog.sleeping) {
        pthread_cond_signal(&watchdog.wake);
    }
    pthread_mutex_unlock(&watchdog.lock);
}

enum kl_rc kl_duckdb__watchdog_end(struct kl_duckdb *d) {
    if (!d->watched) {
        return KL_OK;
    }
    pthread_mutex_lock(&watchdog.lock);
    struct kl_duckdb **at = &watchdog.running;
    while (*at != d) {
        at = &(*at)->watchdog_next;
    }
    *at = d->watchdog_next;
    enum kl_rc rc = d->watchdog_rc;
    pthread_mutex_unlock(&watchdog.lock);
    d->watched = false;
    return rc;
}
