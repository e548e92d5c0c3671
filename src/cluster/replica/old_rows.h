/* Reads the archived row versions that a log entry replaces, for a follower's live queries. */
#ifndef KL_CLUSTER_REPLICA_OLD_ROWS_H
#define KL_CLUSTER_REPLICA_OLD_ROWS_H

#include "storage/scan/tiers.h"

/* Returns a copy of the archived version `seq` in the writer's scratch arena, or an empty slice if it is unavailable
 * or its download takes too long. Runs on the writer thread. */
struct kl_slice kl__archived_old_row(struct kl__writer *w, struct kl_table *table, struct kl_scope scope, int64_t seq);

#endif
