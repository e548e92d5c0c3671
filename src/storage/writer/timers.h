/* The engine's periodic work. Writer 0 posts the timers that are due, and each timer declares the thread that runs it.
 *
 * A timer never overlaps itself, and sees the memory that its previous run has written. Timers of the timer thread and
 * of the background thread also run in the order in which they were posted to that thread. All other pairs of timers
 * can run concurrently. */
#ifndef KL_STORAGE_WRITER_TIMERS_H
#define KL_STORAGE_WRITER_TIMERS_H

#include "storage/writer/state.h"

/* The assertions of os/waits.h enforce these rules. */
enum kl__timer_thread {
    /* For short work that waits neither for a writer nor for a remote call. */
    KL__TIMER_THREAD,
    /* For work on the local store, which may wait for writers, but makes no remote call. On a new leader, it runs after
     * the previous leader's work has been resumed. */
    KL__BACKGROUND_THREAD,
    /* For work that may call a storage or another node, or take long. It delays no other timer, and must end promptly
     * once the engine is stopping. */
    KL__OWN_THREAD,
    KL__TIMER_THREADS
};

#define KL__ON_LEADER false /* also on a standalone server */
#define KL__ON_ALL_NODES true

/* A timer must not visit all users: work for a single user belongs on the due list. */
struct kl__timer_spec {
    const char *name; /* a static string, which system.problems shows */
    void (*run)(struct kl_engine *e);
    int64_t first_ms, interval_ms;
    bool everywhere;
    enum kl__timer_thread thread;
};

/* Creates e->background.timers, and the thread pools that run them. */
void kl__timers_init(struct kl_engine *e);
/* Waits for the timers that are running or posted. No timer runs afterward. */
void kl__timers_stop(struct kl_engine *e);
/* Frees the timers and their thread pools. */
void kl__timers_free(struct kl_engine *e);
/* Registers a timer. Must be called before the writer threads start. */
void kl__timer_add(struct kl_engine *e, struct kl__timer_spec spec);
/* Runs the timer with the callback `run` as soon as possible, regardless of its schedule. If the timer is running, it
 * runs again afterward. Any thread. */
void kl__timer_run_now(struct kl_engine *e, void (*run)(struct kl_engine *e));
/* Posts the timers that are due, and returns the time at which the next one is due. Writer 0 only. */
int64_t kl__timers_tick(struct kl_engine *e, int64_t now_ns);

struct kl__timer_delay {
    const char *name;    /* the timer that has waited longest for its start, or NULL if none is waiting */
    const char *blocker; /* the running timer for which it waits, possibly itself, or NULL if it waits for other work */
    int64_t ms;
};
/* Returns the longest current delay of a timer. Any thread. */
struct kl__timer_delay kl__timers_longest_delay(struct kl_engine *e);

#endif
