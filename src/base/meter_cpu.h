/* Marks on a thread's meter (meter.h) whose backstop is the thread's CPU time. They cost a system call, and are for
 * limits that reject work, which a busy machine must not cause. */
#ifndef KL_BASE_METER_CPU_H
#define KL_BASE_METER_CPU_H

#include "base/meter.h"

/* Returns the CPU time after which a limit of this many steps is reached, whatever the count. */
int64_t kl_meter_cpu_backstop_ns(int64_t steps);
/* Works like kl_meter_mark. The result may be passed only to kl_meter_cpu_since. */
struct kl_meter_mark kl_meter_cpu_mark(void);
/* Works like kl_meter_since. */
int64_t kl_meter_cpu_since(struct kl_meter_mark mark);

#endif
