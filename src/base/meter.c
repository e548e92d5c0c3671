#include "base/meter_cpu.h"

#include "base/clock.h"
#include "base/self_check.h"

#define CPU_BACKSTOP_FACTOR 2
#define BACKSTOP_FACTOR 4 /* larger, because the thread may also wait */

thread_local struct kl_meter kl_meter;

int64_t kl_meter_backstop_ns(int64_t steps) { return steps * BACKSTOP_FACTOR * kl_backstop_scale; }

int64_t kl_meter_cpu_backstop_ns(int64_t steps) { return steps * CPU_BACKSTOP_FACTOR * kl_backstop_scale; }

struct kl_meter_mark kl_meter_mark(void) {
    return (struct kl_meter_mark){.steps = kl_meter.steps, .ns = kl_clock_mono_ns()};
}

struct kl_meter_mark kl_meter_cpu_mark(void) {
    return (struct kl_meter_mark){.steps = kl_meter.steps, .ns = kl_clock_cpu_ns()};
}

int64_t kl_meter_since(struct kl_meter_mark mark) {
    return KL_MAX((int64_t)(kl_meter.steps - mark.steps), (kl_clock_mono_ns() - mark.ns) / kl_meter_backstop_ns(1));
}

int64_t kl_meter_cpu_since(struct kl_meter_mark mark) {
    return KL_MAX((int64_t)(kl_meter.steps - mark.steps), (kl_clock_cpu_ns() - mark.ns) / kl_meter_cpu_backstop_ns(1));
}
