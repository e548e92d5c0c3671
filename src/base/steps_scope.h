/* Makes a CPU budget (steps.h) available to code that has no parameter for it, such as the comparison of two values
 * or the output function of a type. That code then charges the work that it really does, and no caller has to estimate
 * it.
 *
 * A scope belongs to one thread. It must enclose only a computation whose result the caller discards on failure. */
#ifndef KL_BASE_STEPS_SCOPE_H
#define KL_BASE_STEPS_SCOPE_H

#include "base/buf.h"
#include "base/steps.h"

#define KL_PRINTF_STEPS 400 /* cost of one call of snprintf or strtod */

extern __thread struct kl_steps *kl_base__steps;

/* Makes s the thread's budget, and returns the previous one for kl_steps_leave. If s is NULL, nothing is counted. */
static inline struct kl_steps *kl_steps_enter(struct kl_steps *s) {
    struct kl_steps *outer = kl_base__steps;
    kl_base__steps = s;
    return outer;
}

/* Returns the thread's budget, or NULL outside a scope. */
static inline struct kl_steps *kl_steps_current(void) { return kl_base__steps; }

/* Works like kl_steps_charge on the thread's budget. After a failure, every later call in the scope fails too, and so
 * does kl_steps_leave. A caller that cannot return the error may therefore stop early, or continue. */
static inline enum kl_rc kl_steps_spend(uint64_t n, struct kl_err *err) {
    return kl_steps_charge(kl_base__steps, n, err);
}

/* Charges n steps for one iteration of a loop that appends to `out`. Returns false, with `out` marked as failed, if the
 * loop must stop for lack of time or memory. */
static inline bool kl_steps_may_append(struct kl_buf *out, uint64_t n) {
    out->failed |= kl_steps_spend(n, NULL) != KL_OK;
    return !out->failed;
}

/* Charges work to the thread's budget without checking it. */
static inline void kl_steps_record(uint64_t n) {
    if (kl_base__steps != NULL) {
        kl_base__steps->left -= (int64_t)n;
        kl_meter_add(n);
    }
}

/* Returns the budget for the iterations of a loop that was charged in advance. That is NULL for a brief budget, which
 * must not pay twice, and otherwise s, so that its deadline can interrupt the loop. */
static inline struct kl_steps *kl_steps_prepaid(struct kl_steps *s) { return s != NULL && !s->brief ? s : NULL; }

/* Restores the budget `outer`. Returns the error of the scope's budget if that is exhausted, and otherwise rc. */
static inline enum kl_rc kl_steps_leave(struct kl_steps *outer, enum kl_rc rc, struct kl_err *err) {
    enum kl_rc stopped = kl_steps_spend(0, err);
    kl_base__steps = outer;
    return stopped != KL_OK ? stopped : rc;
}

#endif
