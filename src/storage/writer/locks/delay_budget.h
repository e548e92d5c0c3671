/* Limits the total time for which slow Raft groups can delay a transaction, and with it the users who wait for its
 * table locks. All of its waits share the limit, because each of them could otherwise end just before a limit of its
 * own. One thread uses a budget at a time. */
#ifndef KL_STORAGE_WRITER_LOCKS_DELAY_BUDGET_H
#define KL_STORAGE_WRITER_LOCKS_DELAY_BUDGET_H

#include "os/os.h"

#define KL__GROUP_LATE_MS 5000  /* DDL waits at most this long for a group that is behind, or does not respond */
#define KL__GROUP_PROMPT_MS 500 /* a shorter wait is free, so that distance alone does not limit a migration's length */

/* To initialize it, zero it. */
struct kl__delay_budget {
    int64_t spent_ms;
    int64_t charged_until_ms; /* monotonic time; delays that overlap are charged once */
};

/* Charges a delay that has lasted from since_ms until now. Returns true if it is not free and the budget is used up. */
static inline bool kl__delay_charge(struct kl__delay_budget *b, int64_t since_ms) {
    const int64_t now_ms = kl_clock_mono_ms();
    if (now_ms - since_ms < KL__GROUP_PROMPT_MS) {
        return false;
    }
    b->spent_ms += now_ms - KL_MAX(since_ms, b->charged_until_ms);
    b->charged_until_ms = now_ms;
    return b->spent_ms >= KL__GROUP_LATE_MS;
}

/* Returns the time for which the next request may wait. A group that responds promptly always has enough. */
static inline int64_t kl__delay_left_ms(const struct kl__delay_budget *b) {
    return KL_MAX(KL__GROUP_LATE_MS - b->spent_ms, (int64_t)KL__GROUP_PROMPT_MS);
}

#endif
