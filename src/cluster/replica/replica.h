/* A server as a member of a cluster: applying the leader's log, and changing roles. */
#ifndef KL_CLUSTER_REPLICA_H
#define KL_CLUSTER_REPLICA_H

#include "commit/commit.h"
#include "storage/writer/shard.h"

struct kl_raft_options;

/* ---- replicating another server (follow.c) ---- */
/* Applies an entry of another server's log (commit/entry.c), whose position in that log is `at`. Requires the option
 * `follows`. After an error, this engine is no longer a valid replica. Blocks, so it must not be called on an event
 * loop or a writer thread. */
enum kl_rc kl_engine_follow(
    struct kl_engine *e, struct kl_slice entry, const struct kl_position *at, struct kl_err *err);

/* ---- cluster membership (leadership.c) ---- */
/* Joins a cluster. The engine then applies the entries that the cluster commits, and accepts writes while it is the
 * leader. Requires the option `follows` and a store without its own write-ahead log. The engine supplies the fields
 * `applied`, `has_data`, `ops` and `ctx` of `o` itself. Call it before the first request. */
enum kl_rc kl_engine_join(struct kl_engine *e, const struct kl_raft_options *o, struct kl_err *err);
/* Returns the engine's cluster, or NULL on a standalone server. */
struct kl_raft *kl_engine_cluster(const struct kl_engine *e);
/* The signal that the engine sends to its own process to request a restart, when a received snapshot is ready for
 * kl_raft_install_snapshot or the store is deadlocked. */
#define KL_ENGINE_RESTART SIGRTMIN
/* Returns true if this server has the STREAM rows that were written before the last kl_raft_read_barrier began. They
 * are replicated outside the log. */
bool kl_engine_has_streams(const struct kl_engine *e);
/* Waits up to a second until kl_engine_has_streams returns true, that is, until this node has received the recent
 * STREAM rows. Returns false on timeout. Call it in the query pool. */
bool kl_engine_wait_for_streams(struct kl_engine *e);
/* Waits up to a few seconds for the followers to receive this node's STREAM rows, and logs a warning if they do not.
 * Call it before a stopping server transfers leadership. If the node is elected afterward, it accepts no writes. */
void kl_engine_sync_streams(struct kl_engine *e);
/* Returns true if the engine has signaled its process to exit because it can no longer take part in the cluster. The
 * process should then exit with an error status. */
bool kl_engine_left_cluster(const struct kl_engine *e);

#endif
