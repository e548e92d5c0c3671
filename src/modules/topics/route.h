/* Consumer requests with sharding. Any node sends them to the leaders of the Raft groups that own the partitions, after
 * it has checked the caller's permissions. A single server uses the same path without a network.
 *
 * A request lists its partitions, and a leader rejects it unless it serves all of them. The sender then consults its
 * shard map again, so no partition is missed while shards move. A request may run twice, and is not atomic across
 * groups. The functions block unless noted, so call them in the query pool. */
#ifndef KL_MODULES_TOPICS_ROUTE_H
#define KL_MODULES_TOPICS_ROUTE_H

#include "modules/topics/topics.h"
#include "storage/writer/shard_map.h"
#include "topic_log/positions.h"
#include "topic_log/shards.h"

/* These values are sent between nodes. */
enum kl__topic_verb {
    KL__TOPIC_TAKE,
    KL__TOPIC_POSITION,
    KL__TOPIC_CREATE, /* creates the consumer group where it does not exist */
    KL__TOPIC_ACK,
    KL__TOPIC_ACK_UPTO,
    KL__TOPIC_PREPARE, /* checks a transaction's ACK and extends the lease; counts an earlier ACK in n_acknowledged */
    KL__TOPIC_SETTLE,  /* acknowledges the message for any holder, unless the generation has changed */
    KL__TOPIC_NACK,
    KL__TOPIC_RENEW,
    KL__TOPIC_RETURN,
    KL__TOPIC_RELEASE,
    KL__TOPIC_SEEK,
    KL__TOPIC_FORGET,
    KL__TOPIC_CLEAR,
    KL__TOPIC_CHECK_UPTO, /* checks an ACK_UPTO for all partitions */
    KL__TOPIC_VERBS
};
/* One partition or message of a call. */
struct kl__topic_item {
    struct kl_delivery at;
    /* outputs: whether the consumer group exists or, for RENEW, the lease is still held; and the group's position */
    bool is_found;
    uint64_t acknowledged, next;
};
struct kl__topic_call {
    enum kl__topic_verb verb;
    struct kl_consume on;      /* the topic, group, consumer, partition and offset, and the parameters of TAKE */
    struct kl__consumer by;    /* TAKE */
    enum kl_consume_from from; /* SEEK, with on.offset or on.time_ms */
    struct kl_slice reason;    /* NACK */
    int64_t delay_ns;          /* NACK */
    uint64_t generation;       /* output of PREPARE, and input of SETTLE */
    uint64_t n_acknowledged;   /* output */
    struct kl_topic_coverage coverage; /* output of CHECK_UPTO */
    /* Owned by the call. If NULL, kl__topic_route lists on.offset in on.partition, or in all partitions for -1. */
    struct kl__topic_item *items;
    size_t n_items;
};
/* Frees the items. */
void kl__topic_call_deinit(struct kl__topic_call *call);
#define kl__scoped_topic_call __attribute__((cleanup(kl__topic_call_deinit))) struct kl__topic_call
/* Returns a call for the topic, group, consumer, partition and offset of an operation. */
struct kl__topic_call kl__topic_call_of(enum kl__topic_verb verb, const struct kl_topic_op *op);
/* Sets the items to copies of the messages. */
void kl__topic_call_list(struct kl__topic_call *call, const struct kl_delivery *messages, size_t n);

/* Runs a call other than TAKE. Waits for frozen shards for at most cluster.replication_timeout_ms. */
enum kl_rc kl__topic_route(struct kl_engine *e, struct kl__topic_call *call, struct kl_err *err);
/* Releases the listed messages of the operation's consumer, or all of them if `messages` is NULL. Works with or without
 * sharding, and does not block. A lease that cannot be released expires. */
void kl__topic_give_back(
    struct kl_engine *e, const struct kl_topic_op *holder, const struct kl_delivery *messages, size_t n);
/* Works like kl__consume for the partitions of all Raft groups, with or without sharding. c->max_held applies to each
 * Raft group. c->next_due_ns includes the time at which a waiting consumer must poll the other nodes again. */
enum kl_rc kl__consume_anywhere(struct kl_engine *e, struct kl_consume *c, struct kl__consumer by,
    kl_visit_message *visit, void *ctx, struct kl_err *err);
/* Returns the number of shard partitions in each topic, which is 0 without sharding. Does not block. */
uint32_t kl_engine_shard_partitions(const struct kl_engine *e);

#endif
