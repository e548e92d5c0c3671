/* The cluster's log, read again: for backups that keep what is committed after them. */
#ifndef KL_CLUSTER_HISTORY_H
#define KL_CLUSTER_HISTORY_H

#include "cluster/cluster.h"

/* Indexes mean the same in logs with the same id: a cluster gets another one when it is founded or recovered. Positive;
 * it tells nothing else of the cluster. Any thread. */
int64_t kl_cluster_log_id(struct kl_cluster *c);

/* While this member leads, all members keep the entries from `index` on, as far as they are among the newest
 * log_keep_bytes. 0: all of those. UINT64_MAX, as after the start: nobody reads. Any thread. */
void kl_cluster_keep(struct kl_cluster *c, uint64_t index);

#define KL_CLUSTER_READ_MAX 64
/* One or more entries from `index` on that this member has applied; the caller holds them. KL_E_END: it has not come so
 * far. KL_E_NOT_FOUND: its log has them no longer. Blocks; any thread but the cluster's. */
enum kl_rc kl_cluster_read(struct kl_cluster *c, uint64_t index, struct kl_log_entry *ret[KL_CLUSTER_READ_MAX],
    size_t *ret_n, struct kl_err *err);

#endif
