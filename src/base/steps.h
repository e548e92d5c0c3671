/* A CPU budget for computations. Code that does significant work per input byte, or reads long values, charges steps of
 * about one nanosecond each.
 *
 * A budget with the flag `brief` is used on a thread that other requests wait for. When such a budget is exhausted, the
 * computation fails with KL_E_COSTLY and is repeated on another thread. Any other budget is renewed when it is
 * exhausted, unless the deadline has passed or the computation was canceled. */
#ifndef KL_BASE_STEPS_H
#define KL_BASE_STEPS_H

#include "base/deadline.h"
#include "base/meter.h"

struct kl_steps {
    int64_t left;
    bool brief;
    struct kl_deadline until;
};
#define KL_BRIEF_STEPS 1000000
/* Returns a CPU budget of about one millisecond, which is not renewed. */
static inline struct kl_steps kl_steps_brief(void) { return (struct kl_steps){.left = KL_BRIEF_STEPS, .brief = true}; }
/* Returns a budget that is renewed until the deadline passes or the computation is canceled. */
static inline struct kl_steps kl_steps_with_deadline(struct kl_deadline until) {
    return (struct kl_steps){.left = KL_BRIEF_STEPS, .until = until};
}
/* Handles an exhausted budget for kl_steps_charge: renews it, or returns the error that stops the computation. */
enum kl_rc kl_steps_renew(struct kl_steps *s, struct kl_err *err);
/* Subtracts n steps, of about one nanosecond each, from the CPU budget. Returns KL_E_COSTLY, KL_E_CANCELLED or
 * KL_E_TIMEOUT if the computation must stop. If s is NULL, nothing is counted. */
static inline enum kl_rc kl_steps_charge(struct kl_steps *s, uint64_t n, struct kl_err *err) {
    if (s == NULL) {
        return KL_OK;
    }
    if ((s->left -= (int64_t)n) < 0) {
        KL_TRY(kl_steps_renew(s, err));
    }
    kl_meter_add(n);
    return KL_OK;
}

#endif
