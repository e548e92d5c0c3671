/* Counts the work of each thread, in steps of about a nanosecond. Limits on that count choose the path of a statement,
 * so a busy or slow machine runs the same code as an idle one.
 *
 * The CPU budgets (steps.h), the binder and the store report their work. Not all work is counted, so each limit has a
 * backstop: it is also reached after several times as many nanoseconds. */
#ifndef KL_BASE_METER_H
#define KL_BASE_METER_H

#include "base/assert.h"

#include <stdatomic.h>

/* Only the thread itself changes its meter. The counters are atomic so that a test server can read them. */
struct kl_meter {
    _Atomic uint64_t steps;
    _Atomic uint64_t keys; /* keys of the store that were looked up or stepped over */
    uint64_t max_steps;    /* value of `steps` above which every deadline counts as passed, or 0 */
};
extern thread_local struct kl_meter kl_meter;

/* Adds n to a counter of the calling thread, without the cost of an atomic addition. */
static inline void kl_meter_count(_Atomic uint64_t *counter, uint64_t n) {
    atomic_store_explicit(counter, atomic_load_explicit(counter, memory_order_relaxed) + n, memory_order_relaxed);
}

/* Counts n steps. */
static inline void kl_meter_add(uint64_t n) { kl_meter_count(&kl_meter.steps, n); }

/* Returns the time after which a limit of this many steps is reached, whatever the count. */
int64_t kl_meter_backstop_ns(int64_t steps);

struct kl_meter_mark {
    uint64_t steps;
    int64_t ns;
};
/* Returns the calling thread's count and the time. */
struct kl_meter_mark kl_meter_mark(void);
/* Returns the steps that the calling thread has done since `mark`, or the limit whose backstop has passed since then
 * if that is larger. */
int64_t kl_meter_since(struct kl_meter_mark mark);

#endif
