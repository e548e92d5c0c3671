#include "base/deadline.h"

#include "base/clock.h"

#include <stdatomic.h>

enum kl_rc kl_deadline_status(const struct kl_deadline *u) {
    if (u != NULL && u->cancelled != NULL && atomic_load_explicit(u->cancelled, memory_order_relaxed)) {
        return KL_E_CANCELLED;
    }
    return u != NULL && u->deadline_ns > 0 && kl_clock_mono_ns() >= u->deadline_ns ? KL_E_TIMEOUT : KL_OK;
}

enum kl_rc kl_deadline_fail(enum kl_rc rc, struct kl_err *err) {
    KL_ASSERT(rc == KL_E_CANCELLED || rc == KL_E_TIMEOUT);
    if (rc == KL_E_CANCELLED) {
        return kl_fail(err, rc, "canceling statement due to user request");
    }
    return kl_fail(err, rc, "canceling statement due to statement timeout");
}

enum kl_rc kl_deadline_check(const struct kl_deadline *u, struct kl_err *err) {
    enum kl_rc rc = kl_deadline_status(u);
    return rc != KL_OK ? kl_deadline_fail(rc, err) : KL_OK;
}
