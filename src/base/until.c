#include "base/until.h"

#include "base/clock.h"

#include <stdatomic.h>

enum kl_rc kl_until_over(const struct kl_until *u) {
    if (u != NULL && u->cancelled != NULL && atomic_load_explicit(u->cancelled, memory_order_relaxed)) {
        return KL_E_CANCELLED;
    }
    return u != NULL && u->deadline_ns > 0 && kl_clock_mono_ns() >= u->deadline_ns ? KL_E_TIMEOUT : KL_OK;
}

enum kl_rc kl_until_fail(enum kl_rc rc, struct kl_err *err) {
    KL_ASSERT(rc == KL_E_CANCELLED || rc == KL_E_TIMEOUT);
    if (rc == KL_E_CANCELLED) {
        return kl_fail(err, rc, "canceling statement due to user request");
    }
    return kl_fail(err, rc, "canceling statement due to statement timeout");
}

enum kl_rc kl_until_check(const struct kl_until *u, struct kl_err *err) {
    enum kl_rc rc = kl_until_over(u);
    return rc != KL_OK ? kl_until_fail(rc, err) : KL_OK;
}
