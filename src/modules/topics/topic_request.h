/* Consuming, acknowledging and publishing messages without SQL, for HTTP and WebSocket clients. */
#ifndef KL_MODULES_TOPICS_TOPIC_REQUEST_H
#define KL_MODULES_TOPICS_TOPIC_REQUEST_H

#include "storage/writer/shard.h"
#include "topic_log/topic_log.h"

#define KL_CONSUME_WAIT_MS 20000 /* longest wait for messages; clients time out after 30 s */

struct kl_topic_request {
    /* Input fields, set by the caller. */
    enum kl_topic_action {
        KL_TOPIC_DO_CONSUME,
        KL_TOPIC_DO_ACK,
        KL_TOPIC_DO_NACK,
        KL_TOPIC_DO_RENEW,
        KL_TOPIC_DO_PUBLISH
    } action;
    const struct kl_session *session;
    /* The caller checks its login before it delivers messages. If has_grant is set, the leader also checks `grant`
     * for a forwarded CONSUME, because this node may not know of a revocation yet. */
    struct kl_grant grant;
    bool has_grant;
    struct kl_slice topic;           /* qualified name, as in "ns.name" */
    struct kl_slice group, consumer; /* if consumer is empty, the account itself is the consumer */
    int partition;                   /* -1 means any partition for CONSUME, and all partitions for ACK with `upto` */
    enum kl_topic_start start;       /* CONSUME: start position for a new group, or when reading without a group */
    uint64_t offset;                 /* CONSUME: start offset for KL_START_OFFSET; ACK, NACK: offset of the message */
    bool upto;                       /* ACK: also acknowledge all earlier messages */
    size_t limit;                    /* CONSUME: maximum number of messages */
    /* CONSUME: maximum number of leases that the consumer may hold, and of bytes to deliver; see struct kl_consume */
    size_t max_held, max_bytes;
    int64_t wait_ms;  /* CONSUME: how long to wait for the first message; 0 means no wait */
    int64_t delay_ms; /* NACK: delay before the message is delivered again, or -1 as for kl_topic_nack */
    /* PUBLISH: the message, with key.ptr NULL if it has no key; NACK: value is the reason */
    struct kl_slice key, value;
    /* RENEW: the messages whose leases to renew; on return, the array starts with the messages whose lease was lost. */
    struct kl_delivery *held;
    size_t n_held;
    const _Atomic bool *cancelled; /* set when the client has disconnected */
    kl_visit_message *visit;       /* CONSUME: called for each message on a pool thread, before `done` */
    /* CONSUME, optional: called on the event loop with false when the request starts to wait, and with true before it
     * fetches again. If that call returns false, the request completes without messages. */
    bool (*reserve)(struct kl_topic_request *x, bool reserves);
    /* Called exactly once on the event loop, after kl_engine_topic has returned. */
    void (*done)(struct kl_topic_request *x);
    void *ctx;
    /* Output fields, set by the engine. */
    enum kl_rc rc;
    struct kl_err err;
    uint32_t ret_partition; /* partition that ret_offset refers to */
    /* CONSUME: offset after the last message. ACK, NACK: last acknowledged offset. PUBLISH: offset of the new
     * message. */
    uint64_t ret_offset;
    size_t count;     /* CONSUME: number of messages; RENEW: number of lost leases */
    uint32_t lease_s; /* RENEW: duration of a lease */
    bool waited;      /* CONSUME: the request had to wait for messages */
    /* Private to the engine. */
    void *run;
};
/* Starts a request. Call on the event loop. *x and its inputs must remain valid until x->done is called. */
void kl_engine_topic(struct kl_engine_loop *l, struct kl_topic_request *x);
/* Wakes a waiting request, so that it notices its cancellation immediately. Call on the event loop, before `done`. */
void kl_engine_topic_cancelled(struct kl_topic_request *x);
/* Releases all messages that the request's consumer holds. Call on the event loop, when the consumer has no open
 * request. */
void kl_engine_topic_release(struct kl_engine_loop *l, const struct kl_topic_request *x);
/* Releases individual messages that could not be delivered to the consumer. Call on the event loop, after `done`. */
void kl_engine_topic_return(
    struct kl_engine_loop *l, const struct kl_topic_request *x, const struct kl_delivery *deliveries, size_t n);
/* Wakes a request that is waiting because its consumer holds max_held messages. Call on the event loop, after some of
 * them were acknowledged or released. */
void kl_engine_topic_credit(struct kl_topic_request *x);

#endif
