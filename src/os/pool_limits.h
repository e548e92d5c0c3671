/* Limits that keep a pool with spare threads responsive, however many owners post long tasks.
 *
 * 1. Untrusted owners together leave an eighth of the spare threads to trusted owners and to tasks without an owner.
 * 2. An untrusted owner is *slow* for a while after one of its tasks was. Slow owners together leave another quarter.
 * 3. An owner is not known to be slow when its first tasks start, so those can occupy that quarter too. If another
 *    owner then has to wait, a long task of the owner with the most threads is preempted.
 * 4. A trusted owner has a share for each user for whom it acts, so that its slow tasks for one do not delay those for
 *    others. All of them together can exceed one share by a quarter of the spare threads.
 *
 * A task that waits for a silent service is *stalled*, and does not count toward its owner's share. Stalled tasks get
 * half of the spare threads, and those of one owner a quarter. Further ones must fail if they delay other tasks.
 *
 * A task is *urgent* if other owners wait for it, for example because it holds a lock. It takes its owner's next turn,
 * and starts even if the owner's other tasks use the whole share. Urgency gains an owner no larger share: the urgent
 * tasks that run at once are limited to one share, and they count toward the limit for the others. An untrusted owner
 * also repays the time for which a task has exceeded its share, by leaving one of its threads unused for as long.
 *
 * Slow owners with equal shares do not preempt each other, because an overloaded pool would then finish nothing. */
#ifndef KL_OS_POOL_LIMITS_H
#define KL_OS_POOL_LIMITS_H

#include "os/os.h"

/* How a task is scheduled. With all fields zero, it is an ordinary task of an untrusted owner. */
struct kl_pool_terms {
    bool is_trusted;
    uint64_t user; /* for a trusted owner, the hash of the user for whom it acts, or its own */
    /* Optional flag that any thread may set to make the task urgent. It must stay valid until the task starts. Only a
     * pool with spare threads reads it, every few milliseconds. */
    const _Atomic bool *is_urgent;
};
/* Works like kl_pool_post_fair, with the given terms. */
enum kl_rc kl_pool_post_with(struct kl_pool *p, struct kl_fair_task *t, struct kl_pool_terms terms);
/* Works like kl_pool_post_fair_always for a list that task.next links, and wakes the workers only once. */
void kl_pool_post_fair_list(struct kl_pool *p, struct kl_fair_task *first);
/* Allows the pool to preempt the calling task, unless its owner is trusted. The deadlines whose cancellation flag is
 * `cancelled` then expire on this thread (base/preemption.h). The caller must be a pool thread. */
void kl_pool_allow_preemption(const _Atomic bool *cancelled);
/* Reports that the calling task has waited `waited_ns` for a service that has stopped responding. If the limits allow
 * it, the task becomes stalled until it ends. Returns false if the caller must stop waiting, because other tasks need
 * its thread. Call it periodically. Any thread; it returns true outside a pool with shares and spare threads. */
bool kl_pool_stall(int64_t waited_ns);
/* Returns true if a task that is posted now would not wait for another one. Any thread. */
bool kl_pool_starts_at_once(struct kl_pool *p);

#endif
