/* Commits of which several can be in progress. Writer thread only. */
#ifndef KL_RAFT_PROPOSAL_H
#define KL_RAFT_PROPOSAL_H

#include "raft/api.h"

struct kl_raft_proposal;

/* Starts to commit an entry, and takes over its memory like kl_raft_commit. The entry may depend on the proposals whose
 * outcome the caller has not fetched yet: it is never committed without them, or after an entry of another leader. */
struct kl_raft_proposal *kl_raft_propose(struct kl_raft *c, struct kl_buf *entry);
/* Waits until the outcome is known, for at most timeout_ns. Returns true if kl_raft_outcome would not block. */
bool kl_raft_await(struct kl_raft_proposal *p, int64_t timeout_ns);
/* Waits for the outcome of the oldest proposal, which must be `p`, and frees it. Returns what kl_raft_commit would. */
enum kl_rc kl_raft_outcome(struct kl_raft_proposal *p, struct kl_position *ret, struct kl_err *err);
/* Returns false if the writer should make one proposal at a time, because disk space is short, or because a leadership
 * transfer is waiting for a pause between commits. */
bool kl_raft_may_pipeline(const struct kl_raft *c);

#endif
