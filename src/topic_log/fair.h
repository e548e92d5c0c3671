/* The building blocks of round-robin delivery, which fair topics and connectors share.
 *
 * In each partition, the messages of a user form a queue. All messages without a user form the shared queue. Queues
 * exist only in memory, and are built by scanning the headers of the unacknowledged messages. */
#ifndef KL_TOPIC_LOG_FAIR_H
#define KL_TOPIC_LOG_FAIR_H

#include "topic_log/topic_log.h"

#include <sys/queue.h>

#define KL_FAIR_WAITING_MAX 10000000 /* offsets that one group keeps in its queues */
#define KL_FAIR_SCAN_MAX 2048
#define KL_FAIR_SCAN_NS INT64_C(5000000000) /* maximum time for which the scan of a backlog delays deliveries */
#define KL_FAIR_SHARED 2                    /* id of the shared queue; those of users are odd */

/* Returns the id of a user's queue, or KL_FAIR_SHARED if `user` is empty. */
uint64_t kl_fair_queue_of(struct kl_slice user);

/* A min-heap of offsets. It starts zeroed, and the owner frees `offsets`. */
struct kl_fair_heap {
    uint64_t *offsets;
    size_t n, cap;
};
/* Adds an offset, in constant time if it is the highest. */
void kl_fair_push(struct kl_fair_heap *h, uint64_t offset);
/* Removes and returns the lowest offset. The heap must not be empty. */
uint64_t kl_fair_pop(struct kl_fair_heap *h);

struct kl_fair_queue {
    TAILQ_ENTRY(kl_fair_queue) link;
    uint64_t id;
    struct kl_fair_heap waiting; /* never empty */
};

/* The queues of a consumer group in one partition. */
struct kl_fair {
    struct kl_map queues;              /* id -> owned struct kl_fair_queue */
    TAILQ_HEAD(, kl_fair_queue) turns; /* the same queues, in the order of their next turns */
    struct kl_fair_heap rest;          /* ids of the queues whose messages did not fit into a response */
    size_t n_waiting;
    bool is_scanning;   /* a consumer is reading headers, and will signal kl_topic_log.scanned */
    uint64_t trimmed;   /* kl_progress.trimmed minus the estimated number of removed messages in the queues */
    uint64_t scanned;   /* first offset whose header has not been read */
    uint64_t last_turn; /* value of kl_topic__state.turns when this partition was last served */
};
/* Frees the queues. Accepts NULL. */
void kl_fair_free(struct kl_fair *f);

/* The stored messages in a range of offsets. */
struct kl_fair_scan {
    uint64_t from, to;
    size_t n;
    struct {
        uint64_t offset, queue;
    } messages[KL_FAIR_SCAN_MAX];
};

/* Returns true if a partition may be scanned, given the offsets that wait in it and in its whole group. A partition
 * with few of them is exempt from the limit, so that the backlog of another one cannot stop it. */
static inline bool kl_fair_may_scan(size_t in_partition, size_t in_group) {
    return in_group < KL_FAIR_WAITING_MAX || in_partition < KL_FAIR_SCAN_MAX;
}

#endif
