/* Finds the Raft group and the node to which a request should be sent. The results are hints, which the receiver's
 * fences verify. Any thread. */
#ifndef KL_STORAGE_RPC_ROUTING_H
#define KL_STORAGE_RPC_ROUTING_H

#include "raft/bulk.h"
#include "storage/rpc/group_requests.h"

#define KL__TRANSACTION_GROUP_AT 11 /* offset of the group's number in the UUID of an open transaction */

/* Returns true if the group exists and has finished joining. */
static inline bool kl__group_is_active(struct kl_engine *e, uint16_t group) {
    return kl__raft_group(e, group).state > KL__GROUP_JOINING;
}
/* Returns the group that owns a user's shard. */
static inline uint16_t kl__group_of_user(struct kl_engine *e, struct kl_slice user) {
    return kl__shard_placement(e, kl_shard_of_user(user, e->user_shards)).owner;
}
/* Works like kl__fence_shard for a user's shard. Also works without sharding. */
static inline enum kl_rc kl__fence_user(struct kl_engine *e, struct kl_slice user, struct kl_err *err) {
    return kl__may_lack_shards(e) ? kl__fence_shard(e, kl_shard_of_user(user, e->user_shards), NULL, NULL, err) : KL_OK;
}
/* Replaces KL_E_WRONG_GROUP for an operation that also needs this group, so that no group can run it. */
static inline kl_failure kl__fail_two_groups(const struct kl_engine *e, struct kl_err *err) {
    return kl_fail(err, KL_E_UNSUPPORTED, "this operation needs both group %u and group %u, which is not supported yet",
        kl__own_group(e), err->argument);
}

/* Returns the group of a node, or this node's group if no other group has it. Describes a node of another group in
 * *ret, which may be NULL. */
uint16_t kl__group_of_node(struct kl_engine *e, uint16_t node, struct kl__group_node *ret);
/* Gets the presumed leader of another group. Its id is 0 if no address is known. */
void kl__group_leader(struct kl_engine *e, uint16_t group, struct kl__group_node *ret);
/* Records that a node of another group is unreachable or not the leader, so that the next attempt tries another. */
void kl__group_skip_node(struct kl_engine *e, uint16_t group, uint16_t node);
/* Blocks until this node has applied the feed up to a position that another node has seen. Returns
 * KL_E_CLUSTER_UNAVAILABLE after cluster.replication_timeout_ms. */
enum kl_rc kl__wait_for_feed(struct kl_engine *e, uint64_t position, struct kl_err *err);
/* Blocks until this node has everything that its group has committed. Returns KL_E_NOT_LEADER if that fails, or if
 * `needs_leader` is set on a follower. */
enum kl_rc kl__wait_until_current(struct kl_engine *e, bool needs_leader, struct kl_err *err);
/* Pauses after KL_E_WRONG_GROUP. Returns KL_E_CLUSTER_UNAVAILABLE once cluster.replication_timeout_ms has passed since
 * the first call, before which *since_ms must be 0. */
enum kl_rc kl__wait_for_move(struct kl_engine *e, int64_t *since_ms, struct kl_err *err);
/* Works like kl__request_from_leader for the group that owns a shard, and follows the shard if it moves. */
enum kl_rc kl__request_from_owner(struct kl_engine *e, uint16_t shard, const struct kl_peer_source *kind,
    struct kl_slice body, struct kl_buf *response, struct kl_err *err);

extern const struct kl_peer_source kl__notify_service;

#endif
