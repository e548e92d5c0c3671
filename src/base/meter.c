#include "base/meter.h"

#include "base/clock.h"
#include "base/self_check.h"

#define BACKSTOP_FACTOR 4
#define TEST_BACKSTOP_FACTOR 1000 /* neither a busy machine nor a sanitizer may change the path in a test */

thread_local struct kl_meter kl_meter;

int64_t kl_meter_backstop_ns(int64_t steps) {
    return steps * (kl_self_checks ? TEST_BACKSTOP_FACTOR : BACKSTOP_FACTOR);
}

struct kl_meter_mark kl_meter_mark(void) {
    return (struct kl_meter_mark){.steps = kl_meter.steps, .ns = kl_clock_mono_ns()};
}

int64_t kl_meter_since(struct kl_meter_mark mark) {
    const struct kl_meter_mark now = kl_meter_mark();
    return KL_MAX((int64_t)(now.steps - mark.steps), (now.ns - mark.ns) / kl_meter_backstop_ns(1));
}
