/* Applying another server's commits, and changing between the roles of follower and leader. */
#ifndef KL_CLUSTER_REPLICA_FOLLOW_H
#define KL_CLUSTER_REPLICA_FOLLOW_H

#include "storage/writer/writer.h"

/* Applies an entry of the leader's log to the store and to the in-memory state. Runs on writer 0, which must be the
 * only writer thread and have no pending commands. After an error, the engine is no longer a valid replica. */
enum kl_rc kl__follow(struct kl__writer *w, struct kl_slice entry, const struct kl_position *at, struct kl_err *err);

/* Commits an entry with another group's data to this group's log, and applies it as a follower does. It is not fenced,
 * and causes no topic messages or due keys. Runs on the leader's writer thread, in a kl_shard_call. */
enum kl_rc kl__commit_entry(struct kl_engine *e, struct kl_slice entry, struct kl_err *err);

/* Resumes the jobs, cleanups of dropped tables, erasures and index builds that a previous leader or process left
 * unfinished (leadership.c). Called when this server starts to accept writes. Blocks on the writer thread. */
enum kl_rc kl__resume_leader_work(struct kl_engine *e, struct kl_err *err);

#endif
