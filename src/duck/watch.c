/* The watchdog thread, which interrupts queries that have passed their deadline or have been canceled.
 *
 * DuckDB runs on the worker's thread and returns control only between chunks, which can take minutes for a cross join.
 * The worker therefore adds its query to a list. The watchdog checks the list every 10 ms and calls duckdb_interrupt
 * where necessary.
 *
 * When no query has run for a while, the watchdog returns unused memory to the operating system and sleeps on a
 * condition variable. A worker signals it only in that state, so an ordinary query costs just two uncontended lock
 * operations. The thread runs as long as at least one instance exists. */
#include "duck/internal.h"

#include <pthread.h>
#include <time.h>

#define WATCH_PERIOD_NS (10 * 1000000L)
#define WATCH_IDLE_ROUNDS 200

static struct {
    pthread_mutex_t lifecycle; /* held while the thread starts or stops; acquired before `lock` */
    pthread_mutex_t lock;
    pthread_cond_t wake;
    pthread_t thread;
    size_t users;            /* reference count; protected by `lifecycle` */
    struct kl_duck *running; /* list of running queries; this and the following fields are protected by `lock` */
    bool stop, sleeping;
    bool clock_ready;
} watch = {.lifecycle = PTHREAD_MUTEX_INITIALIZER, .lock = PTHREAD_MUTEX_INITIALIZER};

static void look_at_all(void) {
    for (struct kl_duck *d = watch.running; d; d = d->watch_next) {
        enum kl_rc rc = kl_until_over(&d->query->until);
        if (rc == KL_OK) {
            continue;
        }
        d->watch_verdict = rc;
        /* Interrupt in every round, because DuckDB may reset the flag just after it was set. */
        kl_dk.interrupt(d->con);
    }
}

/* Runs the watchdog thread: checks the running queries periodically, and trims memory and sleeps when idle. */
static void *watch_main(void *arg) {
    kl_thread_name("kl-watch");
    unsigned idle = 0;
    pthread_mutex_lock(&watch.lock);
    while (!watch.stop) {
        if (!watch.running && ++idle == WATCH_IDLE_ROUNDS) {
            /* Release the lock while trimming, so that queries can start meanwhile. */
            pthread_mutex_unlock(&watch.lock);
            kl_duck__memory_trim();
            pthread_mutex_lock(&watch.lock);
            continue;
        }
        if (!watch.running && idle > WATCH_IDLE_ROUNDS) {
            watch.sleeping = true;
            pthread_cond_wait(&watch.wake, &watch.lock);
            watch.sleeping = false;
            idle = 0;
            continue;
        }
        if (watch.running) {
            idle = 0;
            look_at_all();
        }
        struct timespec until;
        clock_gettime(CLOCK_MONOTONIC, &until);
        until.tv_nsec += WATCH_PERIOD_NS;
        if (until.tv_nsec >= 1000000000L) {
            until.tv_nsec -= 1000000000L;
            until.tv_sec++;
        }
        pthread_cond_timedwait(&watch.wake, &watch.lock, &until);
    }
    pthread_mutex_unlock(&watch.lock);
    return NULL;
}

void kl_duck_watch_start(void) {
    pthread_mutex_lock(&watch.lifecycle);
    if (watch.users++ == 0) {
        if (!watch.clock_ready) {
            pthread_condattr_t attr;
            pthread_condattr_init(&attr);
            pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
            pthread_cond_init(&watch.wake, &attr);
            pthread_condattr_destroy(&attr);
            watch.clock_ready = true;
        }
        watch.stop = false;
        KL_ASSERT(pthread_create(&watch.thread, NULL, watch_main, NULL) == 0);
    }
    pthread_mutex_unlock(&watch.lifecycle);
}

void kl_duck_watch_stop(void) {
    pthread_mutex_lock(&watch.lifecycle);
    KL_ASSERT(watch.users > 0);
    if (--watch.users == 0) {
        pthread_mutex_lock(&watch.lock);
        watch.stop = true;
        pthread_cond_signal(&watch.wake);
        pthread_mutex_unlock(&watch.lock);
        pthread_join(watch.thread, NULL);
    }
    pthread_mutex_unlock(&watch.lifecycle);
}

void kl_duck__watch_begin(struct kl_duck *d) {
    const struct kl_until *until = &d->query->until;
    d->watch_verdict = KL_OK;
    d->watched = until->cancelled || until->deadline_ns;
    if (!d->watched) {
        return;
    }
    pthread_mutex_lock(&watch.lock);
    d->watch_next = watch.running;
    watch.running = d;
    if (watch.sleeping) {
        pthread_cond_signal(&watch.wake);
    }
    pthread_mutex_unlock(&watch.lock);
}

enum kl_rc kl_duck__watch_end(struct kl_duck *d) {
    if (!d->watched) {
        return KL_OK;
    }
    pthread_mutex_lock(&watch.lock);
    struct kl_duck **at = &watch.running;
    while (*at != d) {
        at = &(*at)->watch_next;
    }
    *at = d->watch_next;
    enum kl_rc verdict = d->watch_verdict;
    pthread_mutex_unlock(&watch.lock);
    d->watched = false;
    return verdict;
}
