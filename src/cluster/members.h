/* Changes that an administrator asks for: another leader, a server more, a server less.
 *
 * All calls block for some seconds at most: for pools, not for loops, the writer or the cluster's thread.
 * KL_E_NOT_LEADER: this member does not lead, and nothing has happened. KL_E_EXEC: refused, and `err` says what to do.
 * KL_E_TIMEOUT: not done in time, for the reason in `err`. */
#ifndef KL_CLUSTER_MEMBERS_H
#define KL_CLUSTER_MEMBERS_H

#include "cluster/cluster.h"

/* Returns when that node leads. node 0: any other one. */
enum kl_rc kl_cluster_hand_over(struct kl_cluster *c, uint16_t node, uint16_t *ret_leader, struct kl_err *err);

#endif
