/* A deadline combined with a cancellation flag. Long-running work checks it periodically. */
#ifndef KL_BASE_DEADLINE_H
#define KL_BASE_DEADLINE_H

#include "base/err.h"

struct kl_deadline {
    int64_t deadline_ns;           /* deadline on the kl_clock_mono_ns clock, or 0 for none */
    const _Atomic bool *cancelled; /* cancellation flag, or NULL if the work cannot be canceled */
};
/* Returns KL_E_CANCELLED or KL_E_TIMEOUT if the work must stop, and KL_OK otherwise or if u is NULL. */
enum kl_rc kl_deadline_status(const struct kl_deadline *u);
/* Works like kl_deadline_status, and also sets PostgreSQL's message for a canceled or timed-out statement. */
enum kl_rc kl_deadline_check(const struct kl_deadline *u, struct kl_err *err);
/* Sets PostgreSQL's message for rc, which must be KL_E_CANCELLED or KL_E_TIMEOUT. Returns rc. */
kl_failure kl_deadline_fail(enum kl_rc rc, struct kl_err *err);

#endif
