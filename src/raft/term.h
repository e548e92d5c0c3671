/* The term of a leader that may answer a request from its own store, provided that it then proves its leadership. */
#ifndef KL_RAFT_TERM_H
#define KL_RAFT_TERM_H

#include "raft/api.h"

/* Returns the term in which this node considers itself the leader, if it has applied the entries of all earlier terms,
 * and otherwise 0. Another node may already lead a later term. Lock-free; any thread. */
uint64_t kl_raft_serving_term(const struct kl_raft *c);
/* Returns true if this node is the leader, is not transferring its leadership, and has reached a quorum within an
 * election timeout. The result relies on the clock, so it proves nothing. Lock-free; any thread. */
bool kl_raft_has_recent_quorum(const struct kl_raft *c);

#endif
