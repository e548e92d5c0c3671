/* Declarations that are private to os/. */
#ifndef KL_OS_INTERNAL_H
#define KL_OS_INTERNAL_H

#include "base/map.h"
#include "os/pool_limits.h"

/* Starts a thread like kl_thread_start, but with the default stack size, for threads that run no statements. */
int kl_os__thread_start(pthread_t *ret_thread, void *(*main)(void *), void *arg);
/* Starts a thread like kl_thread_start, but on a separately mapped stack. Used for the many threads of event loops and
 * pools. kl_os__thread_join frees *ret_stack. */
int kl_os__thread_start_on_stack(pthread_t *ret_thread, void **ret_stack, void *(*main)(void *), void *arg);
/* Waits for a thread to exit, and unmaps its stack unless `stack` is NULL. */
void kl_os__thread_join(pthread_t thread, void *stack);
/* Returns the total size of the separately mapped stacks, which do not count toward RLIMIT_DATA. Any thread. */
uint64_t kl_os__stack_bytes(void);

/* Returns the kernel's ID of the calling thread, for use with kl_os__thread_lower_priority. */
pid_t kl_os__thread_id(void);
/* Lowers the priority of the thread `id` of this process by `levels` nice levels. Returns false on failure. */
bool kl_os__thread_lower_priority(pid_t id, int levels);

/* ---- fair_queue.c ---- */

/* A fair queue schedules tasks round-robin among their owners, regardless of how many tasks each owner has queued. The
 * tasks of an owner wait in a lane, which exists while the owner has queued or running tasks. The queue has no threads
 * or locks; the pool provides those. pool_limits.h describes the classes of owners.
 *
 * A trusted owner has a child lane for each user for whom it acts. Their parent is a lane without a queue, which counts
 * all of their running tasks. */
enum kl_os__owner_class { KL_OS__TRUSTED, KL_OS__UNTRUSTED, KL_OS__SLOW };
enum kl_os__lane_kind { KL_OS__UNOWNED_LANE, KL_OS__UNTRUSTED_LANE, KL_OS__PARENT_LANE, KL_OS__CHILD_LANE };
struct kl_os__lane_key {
    uint64_t kind; /* enum kl_os__lane_kind; this size leaves no padding */
    uint64_t owner;
    uint64_t user; /* 0 except in a child */
};
struct kl_os__lane {
    struct kl_task *head, *tail;
    struct kl_os__lane *next; /* next lane that has queued tasks */
    size_t queued;            /* number of tasks in `head` */
    unsigned running;         /* number of this lane's tasks that were dequeued and have not finished */
    unsigned stalled;         /* number of those that do not count toward the share; see kl_pool_stall */
    struct kl_os__lane_key key;
    struct kl_os__lane *parent; /* NULL except in a child */
    unsigned n_children;
    /* The queued tasks that can become urgent, in the same order as in `head`. The lane owns the list. */
    struct kl_os__candidate *first_candidate, *last_candidate;
    unsigned urgent;        /* number of running tasks that were urgent when they started */
    int64_t debt_ns;        /* time for which tasks have exceeded the share, and whose repayment has not begun */
    int64_t rests_until_ns; /* time until which one thread of the share stays unused as a repayment, or 0 */
};
/* A task that was dequeued, as kl_os__fair_queue_done needs it. */
struct kl_os__turn {
    struct kl_os__lane *lane;
    bool is_urgent;
    int64_t borrowed_since_ns; /* when the task started, if it exceeded the share; otherwise 0 */
};
struct kl_os__fair_queue {
    struct kl_map lanes;            /* maps a key to its lane */
    struct kl_os__lane unowned;     /* the tasks that have no owner */
    struct kl_os__slow_owner *slow; /* a hash table without chaining, or NULL if no owner has been slow yet */
    struct kl_os__lane *first, *last;
    size_t count;
    unsigned share;        /* maximum number of tasks of one owner that run concurrently; 0 means no limit */
    unsigned parent_share; /* the same for all lanes of a trusted owner together */
};
/* Initializes an empty queue that runs at most `share` tasks per lane concurrently (0 means no limit). The lanes of a
 * trusted owner together can run `extra` more. */
void kl_os__fair_queue_init(struct kl_os__fair_queue *q, unsigned share, unsigned extra);
/* Frees the lanes of the queue. Queued tasks are not run. */
void kl_os__fair_queue_deinit(struct kl_os__fair_queue *q);
/* Enqueues a task. `fair` is the struct that contains `t`, or NULL if the task has no owner. */
void kl_os__fair_queue_put(
    struct kl_os__fair_queue *q, struct kl_task *t, const struct kl_fair_task *fair, struct kl_pool_terms terms);
/* Returns the number of tasks in the lane to which kl_os__fair_queue_put would add a task with these arguments. */
size_t kl_os__fair_queue_count_own(
    const struct kl_os__fair_queue *q, const struct kl_fair_task *fair, struct kl_pool_terms terms);
/* Returns the class of a lane's owner. */
enum kl_os__owner_class kl_os__fair_queue_class(
    const struct kl_os__fair_queue *q, const struct kl_os__lane *l, int64_t now_ns);
/* Treats a lane's owner as slow until at least the given time, unless it is trusted. */
void kl_os__fair_queue_mark_slow(struct kl_os__fair_queue *q, const struct kl_os__lane *l, int64_t until_ns);
/* Returns true if a lane's owner is below its concurrency limit. */
bool kl_os__fair_queue_has_share(const struct kl_os__fair_queue *q, const struct kl_os__lane *l);
/* Returns true if a task of the lane's owner waits because of a limit toward which the lane's running tasks count. */
bool kl_os__fair_queue_waits_for_share(const struct kl_os__fair_queue *q, const struct kl_os__lane *l);
/* Returns true if a lane has a task that its owner's limits allow to start. */
bool kl_os__fair_queue_may_start(const struct kl_os__fair_queue *q, const struct kl_os__lane *l);
/* Dequeues the next task that may start and whose owner's class is at most `admitted`, or returns NULL. When the task
 * has finished, pass *ret_turn to kl_os__fair_queue_done. */
struct kl_task *kl_os__fair_queue_take(
    struct kl_os__fair_queue *q, enum kl_os__owner_class admitted, int64_t now_ns, struct kl_os__turn *ret_turn);
/* Dequeues a task that is first in its owner's queue and past its deadline, ignoring the concurrency limit. Returns
 * NULL if there is none. */
struct kl_task *kl_os__fair_queue_take_expired(
    struct kl_os__fair_queue *q, int64_t now_ns, struct kl_os__turn *ret_turn);
/* Records that a running task of this lane no longer counts toward the share. */
void kl_os__fair_queue_stall(struct kl_os__lane *l);
/* Records that a dequeued task has finished, which may free its lane. */
void kl_os__fair_queue_done(struct kl_os__fair_queue *q, struct kl_os__turn turn, bool was_stalled, int64_t now_ns);

#endif
