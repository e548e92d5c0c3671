#include "base/deadline.h"

#include "base/clock.h"
#include "base/meter.h"
#include "base/preemption.h"
#include "base/timeout_cause.h"

#include <stdatomic.h>

static thread_local struct { const _Atomic bool *flag, *cancelled; } preemption;

static bool is_set(const _Atomic bool *flag) {
    return flag != NULL && atomic_load_explicit(flag, memory_order_relaxed);
}

void kl_preemption_attach(const _Atomic bool *flag, const _Atomic bool *cancelled) {
    KL_ASSERT((flag == NULL) == (cancelled == NULL));
    preemption.flag = flag;
    preemption.cancelled = cancelled;
}

const _Atomic bool *kl_preemption_flag(const struct kl_deadline *u) {
    return u->cancelled == preemption.cancelled ? preemption.flag : NULL;
}

enum kl_rc kl_deadline_status(const struct kl_deadline *u) {
    if (u == NULL) {
        return KL_OK;
    }
    if (is_set(u->cancelled)) {
        return KL_E_CANCELLED;
    }
    bool is_exhausted = kl_meter.max_steps != 0 && kl_meter.steps > kl_meter.max_steps;
    bool is_expired = u->deadline_ns > 0 && (is_exhausted || kl_clock_mono_ns() >= u->deadline_ns);
    return is_expired || is_set(kl_preemption_flag(u)) ? KL_E_TIMEOUT : KL_OK;
}

kl_failure kl_deadline_fail(enum kl_rc rc, struct kl_err *err) {
    KL_ASSERT(rc == KL_E_CANCELLED || rc == KL_E_TIMEOUT);
    if (rc == KL_E_CANCELLED) {
        return kl_fail(err, rc, "canceling statement due to user request");
    }
    if (is_set(preemption.flag)) {
        kl_fail(err, rc, "canceling long statement because other users are waiting for a query thread");
        kl_err_hint(err, "Retry later, and run fewer long statements at the same time.");
        kl_err_mark_delayed(err);
        return rc;
    }
    return kl_fail(err, rc, "canceling statement due to statement timeout");
}

enum kl_rc kl_deadline_check(const struct kl_deadline *u, struct kl_err *err) {
    enum kl_rc rc = kl_deadline_status(u);
    return rc != KL_OK ? kl_deadline_fail(rc, err) : KL_OK;
}
