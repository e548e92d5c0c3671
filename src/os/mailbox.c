/* A mailbox is a linked list protected by a mutex.
 *
 * The lock is held only for a few pointer writes, and a consumer takes many tasks at once. The condition variable is
 * signaled only if a thread is waiting. This happens outside the lock, because the woken thread would otherwise block
 * on the lock, and because waking another CPU takes as long as the rest of the post. A mailbox may be destroyed as soon
 * as its last task has been taken, so `signalling` counts the senders that are still signaling, and kl_mailbox_deinit
 * waits for them.
 *
 * The wake callback also runs outside the lock, once per transition from empty to non-empty, so a woken consumer must
 * take all tasks. Timeouts use the system's monotonic clock, not the clock that tests can replace. */
#include "os/mailbox_requeue.h"

#include <errno.h>
#include <sched.h>
#include <stdlib.h>
#include <time.h>

void kl_mailbox_init(struct kl_mailbox *m, size_t capacity) {
    *m = (struct kl_mailbox){.capacity = capacity};
    KL_MUST(pthread_mutex_init(&m->lock, NULL) == 0);
    pthread_condattr_t attr;
    KL_MUST(pthread_condattr_init(&attr) == 0);
    KL_MUST(pthread_condattr_setclock(&attr, CLOCK_MONOTONIC) == 0);
    KL_MUST(pthread_cond_init(&m->ready, &attr) == 0);
    pthread_condattr_destroy(&attr);
}

void kl_mailbox_deinit(struct kl_mailbox *m) {
    KL_ASSERT(m->waiting == 0);
    while (atomic_load(&m->signalling) > 0) {
        sched_yield();
    }
    pthread_cond_destroy(&m->ready);
    pthread_mutex_destroy(&m->lock);
    m->head = m->tail = NULL;
    m->count = 0;
}

/* Appends a list of n tasks, releases the lock that the caller holds, and wakes the consumers. */
static void append_and_unlock(struct kl_mailbox *m, struct kl_task *first, struct kl_task *last, size_t n) {
    /* Copy the wake callback and the mailbox's state before publishing the tasks, because the receiver of the tasks may
     * destroy the mailbox. */
    void (*wake)(void *) = m->wake;
    void *wake_ctx = m->wake_ctx;
    bool was_empty = m->head == NULL, waited_for = m->waiting > 0;
    last->next = NULL;
    if (was_empty) {
        m->head = first;
    } else {
        m->tail->next = first;
    }
    m->tail = last;
    m->count += n;
    if (waited_for) {
        atomic_fetch_add(&m->signalling, 1);
    }
    pthread_mutex_unlock(&m->lock);
    if (waited_for) {
        if (n == 1) {
            pthread_cond_signal(&m->ready);
        } else {
            pthread_cond_broadcast(&m->ready);
        }
        atomic_fetch_sub(&m->signalling, 1);
    }
    if (was_empty && wake) {
        wake(wake_ctx);
    }
}

enum kl_rc kl_mailbox_post(struct kl_mailbox *m, struct kl_task *t) {
    pthread_mutex_lock(&m->lock);
    if (m->closed || m->count >= m->capacity) {
        enum kl_rc rc = m->closed ? KL_E_SHUTTING_DOWN : KL_E_OVERLOADED;
        pthread_mutex_unlock(&m->lock);
        return rc;
    }
    append_and_unlock(m, t, t, 1);
    return KL_OK;
}

void kl_mailbox_post_always(struct kl_mailbox *m, struct kl_task *t) { kl_mailbox_post_list(m, t, t, 1); }

void kl_mailbox_post_list(struct kl_mailbox *m, struct kl_task *first, struct kl_task *last, size_t n) {
    if (n > 0) {
        pthread_mutex_lock(&m->lock);
        append_and_unlock(m, first, last, n);
    }
}

void kl_mailbox_requeue(struct kl_mailbox *m, struct kl_task *first, struct kl_task *last, size_t n) {
    pthread_mutex_lock(&m->lock);
    if (m->head == NULL) {
        m->tail = last;
    }
    last->next = m->head;
    m->head = first;
    m->count += n;
    pthread_mutex_unlock(&m->lock);
}

/* Removes up to `max` tasks and returns them as a list, or NULL. The caller holds the lock. */
static struct kl_task *take_locked(struct kl_mailbox *m, size_t max) {
    struct kl_task *first = m->head;
    if (!first || max == 0) {
        return NULL;
    }
    if (max >= m->count) {
        m->head = m->tail = NULL;
        m->count = 0;
        return first;
    }
    struct kl_task *last = first;
    for (size_t i = 1; i < max; i++) {
        last = last->next;
    }
    m->head = last->next;
    m->count -= max;
    last->next = NULL;
    return first;
}

struct kl_task *kl_mailbox_take(struct kl_mailbox *m, size_t max) {
    pthread_mutex_lock(&m->lock);
    struct kl_task *first = take_locked(m, max);
    pthread_mutex_unlock(&m->lock);
    return first;
}

/* Converts a timeout to an absolute time. The timeout is capped at one day to prevent overflow, which is harmless
 * because a caller that receives NULL waits again. */
static struct timespec deadline_after(int64_t timeout_ms) {
    timeout_ms = KL_MIN(timeout_ms, (int64_t)24 * 3600 * 1000);
    struct timespec ts;
    KL_MUST(clock_gettime(CLOCK_MONOTONIC, &ts) == 0);
    int64_t ns = ts.tv_nsec + timeout_ms % 1000 * 1000000;
    ts.tv_sec += timeout_ms / 1000 + ns / 1000000000;
    ts.tv_nsec = ns % 1000000000;
    return ts;
}

struct kl_task *kl_mailbox_wait(struct kl_mailbox *m, size_t max, int64_t timeout_ms) {
    struct timespec deadline = {0};
    pthread_mutex_lock(&m->lock);
    if (timeout_ms > 0 && !m->head && !m->closed) {
        deadline = deadline_after(timeout_ms);
    }
    m->waiting++;
    while (!m->head && !m->closed && timeout_ms != 0) {
        if (timeout_ms < 0) {
            pthread_cond_wait(&m->ready, &m->lock);
        } else if (pthread_cond_timedwait(&m->ready, &m->lock, &deadline) == ETIMEDOUT) {
            break;
        }
    }
    m->waiting--;
    struct kl_task *first = take_locked(m, max);
    pthread_mutex_unlock(&m->lock);
    return first;
}

size_t kl_mailbox_count(struct kl_mailbox *m) {
    pthread_mutex_lock(&m->lock);
    size_t n = m->count;
    pthread_mutex_unlock(&m->lock);
    return n;
}

void kl_mailbox_close(struct kl_mailbox *m) {
    pthread_mutex_lock(&m->lock);
    m->closed = true;
    pthread_cond_broadcast(&m->ready);
    pthread_mutex_unlock(&m->lock);
}

bool kl_mailbox_closed(struct kl_mailbox *m) {
    pthread_mutex_lock(&m->lock);
    bool closed = m->closed;
    pthread_mutex_unlock(&m->lock);
    return closed;
}
