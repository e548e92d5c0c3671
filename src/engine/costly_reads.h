/* Remembers the queries that keep exceeding an event loop's budget. Such a query runs twice, because it starts again in
 * the query pool. Each event loop has its own record, and must call these functions on its thread. */
#ifndef KL_ENGINE_COSTLY_READS_H
#define KL_ENGINE_COSTLY_READS_H

#include "os/os.h"
#include "sql/plan/plan.h"

/* Records whether a run of the plan on this event loop had to move to the query pool. */
void kl__costly_reads_note(const struct kl_plan *plan, bool has_moved);
/* Returns true if this run of the plan should start in `pool`. That requires a free thread, because the plan may be
 * cheap for this caller, who must not wait for the users for whom it is costly. */
bool kl__costly_reads_skip_loop(const struct kl_plan *plan, struct kl_pool *pool);

#endif
