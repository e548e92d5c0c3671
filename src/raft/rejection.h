/* The reason why two nodes reject each other's connections, such as a different secret or master key. */
#ifndef KL_RAFT_REJECTION_H
#define KL_RAFT_REJECTION_H

#include "raft/api.h"

/* Appends the reason if this node's latest connection to a member was rejected by either side. The reason is not part
 * of kl_raft_state, which requests copy often. Any thread. */
void kl_raft_rejection(struct kl_raft *c, const struct kl_raft_member *m, struct kl_buf *out);

#endif
