/* The destinations of the server log. Each has a bounded queue of lines and a thread that writes them, so a blocked
 * pipe or file delays neither the threads that log nor the other destination. A full queue drops new lines.
 *
 * Until a destination has a thread, its lines are written directly. All functions may be called from any thread. */
#ifndef KL_BASE_LOG_QUEUE_H
#define KL_BASE_LOG_QUEUE_H

#include "base/slice.h"

#include <pthread.h>

#define KL_LOG_QUEUE_BYTES ((size_t)4 << 20) /* capacity of each queue */
#define KL_LOG_BLOCKED_MS 2000               /* a destination is blocked if one write takes this long */

enum kl_log_destination { KL_LOG_CONSOLE, KL_LOG_FILE, KL_LOG_DESTINATIONS };

/* Starts the missing threads of the configured destinations with `start`, which returns 0 or an errno value. They run
 * until the process ends. Returns false if one could not be started. */
bool kl_log_start_threads(int (*start)(pthread_t *ret, void *(*main)(void *), void *arg));
/* Waits until the lines that are queued now have been written, but for at most KL_LOG_BLOCKED_MS for each destination,
 * and not for a blocked one. Call it before the process ends. It takes no lock and allocates no memory. */
void kl_log_flush(void);

struct kl_log_status {
    const char *name;      /* a static description of the destination, such as "standard error" */
    int64_t writing_ms;    /* duration of the write in progress, or 0 */
    uint64_t n_dropped;    /* lines that were dropped since the process started */
    int64_t dropped_at_ms; /* monotonic time at which the latest of them was dropped */
};
/* Returns the state of a destination. */
struct kl_log_status kl_log_status(enum kl_log_destination which);

/* Sets the descriptor of a destination, or -1 to disable it. Takes ownership unless it is standard error. */
void kl_base__log_set_fd(enum kl_log_destination which, int fd);
/* Sends a copy of a line to a destination. Returns false if the destination is disabled. */
bool kl_base__log_send(enum kl_log_destination which, struct kl_slice line);

#endif
