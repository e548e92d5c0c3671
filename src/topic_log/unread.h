/* Detects the messages that a partition loses before any consumer group has read them. The functions may
 * block, on any thread. */
#ifndef KL_TOPIC_LOG_UNREAD_H
#define KL_TOPIC_LOG_UNREAD_H

#include "topic_log/topic_log.h"

/* Sets *ret to true if the topic has a group in this Raft group's store, or if one was dropped there. */
enum kl_rc kl_topic_has_had_group(struct kl_topic_log *ts, const struct kl_topic *t, bool *ret, struct kl_err *err);

struct kl_topic_loss {
    uint64_t messages;
    int64_t last_us; /* time of the latest removal */
};
/* Totals the unread messages that retention has removed from the served partitions.
 * In a partition with a group, a loss counts for a day. */
enum kl_rc kl_topic_unread_loss(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_topic_loss *ret, struct kl_err *err);

#endif
