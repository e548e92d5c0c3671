/* Shard partitions. With sharding, every topic has the additional partition KL_SHARD_PARTITION0 + n for user shard n.
 * It receives the messages of that shard's commits, and is stored with the shard, including its consumer groups and
 * schemas. A node uses only the partitions that its Raft group serves, and reloads a partition whose shard has a new
 * epoch, so a shard move needs to copy only the keys and the leases. Any thread. */
#ifndef KL_TOPIC_LOG_SHARDS_H
#define KL_TOPIC_LOG_SHARDS_H

#include "commit/placement.h"
#include "topic_log/topic_log.h"

/* Callbacks that describe the shard map. They receive the context of struct kl_topic_commits, and must not block. */
struct kl_topic_sharding {
    uint32_t (*n_shards)(void *ctx);             /* returns 0 while sharding is off */
    int64_t (*epoch)(void *ctx, uint16_t shard); /* returns -1 if this Raft group does not serve the shard */
    enum kl_rc (*fence)(void *ctx, uint16_t shard, struct kl_err *err);
};
/* Sets the callbacks, before the first use of any topic. */
void kl_topic_log_set_sharding(struct kl_topic_log *ts, const struct kl_topic_sharding *sharding);

/* Returns the shard that stores a partition, numbered as in struct kl_scope. */
static inline uint16_t kl_topic_shard_of(uint32_t partition) {
    return partition < KL_SHARD_PARTITION0 ? KL_SHARD_META
                                           : (uint16_t)(partition - KL_SHARD_PARTITION0 + KL_SHARD_USER0);
}
/* Returns the partition of a user shard. */
static inline uint32_t kl_topic_partition_of(uint16_t shard) { return KL_SHARD_PARTITION0 + shard - KL_SHARD_USER0; }
/* Returns the number of a topic's partitions in all Raft groups, including the shard partitions. */
uint32_t kl_topic_n_partitions(const struct kl_topic_log *ts, const struct kl_topic *t);
/* Returns the partition at an index below kl_topic_n_partitions. */
static inline uint32_t kl_topic_partition_at(const struct kl_topic *t, uint32_t index) {
    return index < t->options.partitions ? index : index - t->options.partitions + KL_SHARD_PARTITION0;
}
/* Returns the index of a partition, as the inverse of kl_topic_partition_at. */
static inline uint32_t kl_topic_index_of(const struct kl_topic *t, uint32_t partition) {
    return partition < KL_SHARD_PARTITION0 ? partition : partition - KL_SHARD_PARTITION0 + t->options.partitions;
}
/* Returns KL_E_NOT_FOUND if the topic has no such partition in any Raft group. */
enum kl_rc kl_topic_find_partition(
    const struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition, struct kl_err *err);
/* Advances *partition to the first one, starting with itself, that this Raft group serves. Returns false if there is
 * none. */
bool kl_topic_next_partition(const struct kl_topic_log *ts, const struct kl_topic *t, uint32_t *partition);

/* Adds records that start the existing consumer groups at the beginning of all shard partitions. Called for the commit
 * that enables sharding. Increments *n_lagging for each partition in which a group has unacknowledged messages. */
enum kl_rc kl_topic_extend_groups(struct kl_topic_log *ts, const struct kl_topic *t, uint32_t n_shards,
    struct kl_batch *batch, size_t *n_lagging, struct kl_err *err);
/* Sets *ret to true if the consumer's group is stored in all of the requested partitions that are served here. */
enum kl_rc kl_topic_has_group(struct kl_topic_log *ts, const struct kl_consume *c, bool *ret, struct kl_err *err);
/* Creates the consumer's group in c->partition, unless it exists. Sets c->began as kl_topic_take does. */
enum kl_rc kl_topic_create_group(struct kl_topic_log *ts, struct kl_consume *c, struct kl_err *err);
/* Gets the generation of the operation's group in its partition, which changes when the group is created or
 * repositioned, and whether the operation's message is acknowledged. */
enum kl_rc kl_topic_generation(
    struct kl_topic_log *ts, const struct kl_topic_op *op, uint64_t *ret, bool *ret_is_done, struct kl_err *err);

/* Appends the leases, delays and delivery counts of a frozen shard's partitions, which was served in `epoch`. Each
 * record (leases.c) has a length prefix. */
void kl_topic_log_export_leases(struct kl_topic_log *ts, uint16_t shard, int64_t epoch, struct kl_buf *out);
/* Stores such records on the leader of the group that will serve the shard, and replicates them. `clock_ns` is how far
 * the local monotonic clock is ahead of the sender's. */
enum kl_rc kl_topic_log_import_leases(
    struct kl_topic_log *ts, struct kl_slice records, int64_t clock_ns, struct kl_err *err);

#endif
