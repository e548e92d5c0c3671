/* Commits on a single server and in a cluster. Writer thread only, unless noted. */
#ifndef KL_STORAGE_WRITER_REPLICATE_H
#define KL_STORAGE_WRITER_REPLICATE_H

#include "storage/writer/writer.h"

struct kl_raft_proposal;

/* Appends the commits to the Raft log as one entry, and waits until the entry is committed. Does nothing outside a
 * cluster. KL_E_NOT_LEADER means that nothing was written. After KL_E_COMMIT_UNKNOWN, the entry arrives through the log
 * if it was committed. */
enum kl_rc kl__replicate(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);
/* Starts kl__replicate without waiting. Sets *ret to a proposal for kl__replicate_end, or to NULL outside a cluster. */
enum kl_rc kl__replicate_begin(
    struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_raft_proposal **ret, struct kl_err *err);
/* Completes kl__replicate for the oldest proposal, and frees that. */
enum kl_rc kl__replicate_end(struct kl_engine *e, const struct kl_commit *commits, size_t n,
    struct kl_raft_proposal *proposal, struct kl_err *err);
/* Returns KL_E_DISK_FULL if the remaining disk space, on this node or on a quorum, is reserved for deletions. Call it
 * before commands that add data. */
enum kl_rc kl__check_disk_space(struct kl_engine *e, struct kl_err *err);
/* Releases this node's reserved disk space if its disk is full and no quorum has space, so that deletions can proceed.
 * Called periodically. Any thread. */
void kl__release_disk_reserve(struct kl_engine *e);
/* Writes the commits to the store, after kl__replicate. KL_E_COMMIT_UNKNOWN means that the cluster committed them but
 * this node could not store them and is shutting down. */
enum kl_rc kl__commit(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);
/* Fails with KL_E_NOT_LEADER and includes the leader's address if it is known. Code that writes must first check
 * whether this node is a follower (e->follows), and return this error if it is. */
enum kl_rc kl__fail_not_leader(const struct kl_engine *e, struct kl_err *err);
/* Logs the cause and shuts down the process, because this node's data may differ from the cluster's and must not be
 * served. The other nodes have the data, and a restart may fix the problem. Any thread. */
void kl__leave_cluster(struct kl_engine *e, const struct kl_err *cause);
/* Handles the failure to apply a committed entry by leaving the cluster. If the store is corrupt, a restart would fail
 * again, so the node instead keeps its log current and waits for a repair. */
void kl__stop_applying(struct kl_engine *e, const struct kl_err *cause);
/* Writes the commits of the replicated log entry at e->replication.applied to the store. Retries while the disk is
 * full. */
enum kl_rc kl__apply_commits(struct kl_engine *e, const struct kl_commit *commits, size_t n, struct kl_err *err);

#endif
