/* Lets a thread pool stop the statement that one of its threads is running (os/pool_limits.h).
 *
 * The flag belongs to the thread, because a request can be freed before its task has returned. Once it is set, the
 * statement's deadline counts as expired on that thread. Other deadlines, such as that of a cleanup, are unaffected. */
#ifndef KL_BASE_PREEMPTION_H
#define KL_BASE_PREEMPTION_H

#include "base/deadline.h"

/* Makes `flag` apply to this thread's checks of the deadlines whose cancellation flag is `cancelled`. That pointer is
 * only compared. Pass NULL for both when the task has ended. */
void kl_preemption_attach(const _Atomic bool *flag, const _Atomic bool *cancelled);
/* Returns the flag that applies to a deadline on this thread, or NULL. Other threads may read it during the task. */
const _Atomic bool *kl_preemption_flag(const struct kl_deadline *u);

#endif
