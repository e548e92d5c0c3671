/* Sharding: several Raft groups that serve one database. See README.md. */
#ifndef KL_GROUPS_GROUPS_H
#define KL_GROUPS_GROUPS_H

#include "query/request/run.h"
#include "storage/shard/shard_map.h"

/* Rejects the settings for sharding that this server does not support. Called at startup. */
enum kl_rc kl__sharding_check_options(const struct kl_sharding_options *o, struct kl_err *err);
/* Enables sharding if cluster.sharding is set and this node is the leader. Blocks on the writer thread. */
void kl__sharding_apply_setting(struct kl_engine *e);
/* Starts a CLUSTER statement that manages shards or groups, and calls r->resume when it has finished. Called on the
 * event loop. */
void kl__groups_statement_start(struct kl__run *r, struct kl__stmt *s);

#endif
