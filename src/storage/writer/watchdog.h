/* Logs why writes are waiting. The writer thread calls all of these functions. */
#ifndef KL_STORAGE_WATCHDOG_H
#define KL_STORAGE_WATCHDOG_H

#include "os/os.h"

struct kl__watchdog;
struct kl__writer;

/* Starts watching the calling thread. Borrows its writer until kl__watchdog_stop. */
struct kl__watchdog *kl__watchdog_start(struct kl__writer *w);
/* Joins the watchdog's thread, and frees the watchdog. */
void kl__watchdog_stop(struct kl__watchdog *d);
/* Records that the writer begins new work. `activity` is a static string, or NULL if the writer is idle. `function` is
 * the address of the task's function, or NULL. */
void kl__watchdog_progress(struct kl__watchdog *d, const char *activity, const void *function);
/* Records the tasks that the writer has taken from its mailbox. They count as waiting until it is idle again. */
void kl__watchdog_dequeued(struct kl__watchdog *d, const struct kl_task *list);

#define KL__WRITING_TO_STORE "writing to the store" /* the activity in which a wait indicates a stalled disk */

/* Names the writer's activity until the end of the scope, in words that complete "the writer is". Does nothing on other
 * threads. */
#define KL__ACTIVITY(text) KL__ACTIVITY_NUMBERED(text, __COUNTER__)
#define KL__ACTIVITY_NUMBERED(text, n) KL__ACTIVITY_VARIABLE(text, n)
#define KL__ACTIVITY_VARIABLE(text, n)                                                                                 \
    __attribute__((cleanup(kl__activity_end), unused)) const char *outer_activity_##n = kl__activity_begin(text)
/* Sets the activity, and returns the previous one. Use KL__ACTIVITY instead. */
const char *kl__activity_begin(const char *activity);
/* Restores the activity that kl__activity_begin has returned. */
void kl__activity_end(const char **outer);

#endif
