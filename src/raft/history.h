/* Read access to applied entries of the Raft log, for backups that archive the commits made after them. */
#ifndef KL_RAFT_HISTORY_H
#define KL_RAFT_HISTORY_H

#include "raft/api.h"

/* Returns a positive id for the log. Indexes are comparable only between logs with the same id, and the id changes when
 * a cluster is bootstrapped or recovered. It reveals nothing else about the cluster. Any thread. */
int64_t kl_raft_log_id(struct kl_raft *c);

/* Returns a random number that identifies the Raft group from its bootstrap on, even after a recovery. Any thread. */
uint32_t kl_raft_identity(struct kl_raft *c);

/* Makes all nodes retain the entries from `index` on while this node is the leader, limited to the newest
 * log_keep_bytes. An index of 0 retains that whole amount. UINT64_MAX, the initial value, means that no backup needs
 * the log. Any thread. */
void kl_raft_retain_log(struct kl_raft *c, uint64_t index);

#define KL_RAFT_READ_MAX 64
/* Reads one or more applied entries, starting at `index`. The caller owns the references. Returns KL_E_END if this node
 * has not applied `index` yet, or KL_E_NOT_FOUND if the entry has been compacted. Blocks; any thread except the cluster
 * thread. */
enum kl_rc kl_raft_read(
    struct kl_raft *c, uint64_t index, struct kl_raft_entry *ret[KL_RAFT_READ_MAX], size_t *ret_n, struct kl_err *err);

#endif
