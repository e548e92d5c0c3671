/* The repair of a store that is too corrupt for the server to start. */
#ifndef KL_RAFT_REPAIR_H
#define KL_RAFT_REPAIR_H

#include "raft/api.h"

/* An empty file in the log's directory. Its modification time is that of the last repair, of any kind of corruption. */
#define KL_RAFT_REPAIRED_FILE "repaired"

/* Runs the node without a store until it has received a snapshot for kl_raft_install_snapshot. Call this instead of
 * kl_raft_open. Of o->ops, it uses only verify_checkpoint, whose context is o->ctx. Blocks, and fails if no intact node
 * has been reachable for a while, or once `is_stopping` returns true. */
enum kl_rc kl_raft_repair(const struct kl_raft_options *o, bool (*is_stopping)(void), struct kl_err *err);

#endif
