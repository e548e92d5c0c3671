/* Waits of HTTP requests for the global data of a cluster with several Raft groups (read_barrier.c). */
#ifndef KL_NET_CORE_FEED_WAIT_H
#define KL_NET_CORE_FEED_WAIT_H

#include "cluster/sharding/sharding.h"
#include "net/core/internal.h"

/* Calls `next` when the condition holds or the wait has timed out, or immediately if there is only one group.
 * Sets r->missing_group. */
void kl_net__after_feed(
    struct kl_net__request *r, enum kl_feed_condition condition, void (*next)(struct kl_net__request *r));

#endif
