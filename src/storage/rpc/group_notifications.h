/* Sends committed notifications to the other Raft groups in the background. Any thread. */
#ifndef KL_STORAGE_RPC_GROUP_NOTIFICATIONS_H
#define KL_STORAGE_RPC_GROUP_NOTIFICATIONS_H

#include "base/base.h"

struct kl_engine;

struct kl__group_queues *kl__group_queues_new(void);      /* Creates an empty queue for each group. */
void kl__group_queues_free(struct kl__group_queues *all); /* Frees the queues, after their pool has stopped. */

/* Queues a copy of length-prefixed batches for each other group. */
void kl__notify_groups(struct kl_engine *e, struct kl_slice batches);
/* Blocks briefly until the queued batches have been sent, and reports a gap to the groups that still lack some. Call it
 * before a shard leaves, because the broadcasts of its next group could overtake them. */
void kl__notify_groups_flush(struct kl_engine *e);
/* Reports a gap to all other groups. A new leader calls this, because its predecessor may not have sent everything. */
void kl__notify_groups_of_failover(struct kl_engine *e);
/* Tries again to send the gaps that are owed. Call it periodically. */
void kl__notify_groups_of_gaps(struct kl_engine *e);
/* Calls `deliver` for the batches of another group's request, unless that is repeated or late. `name` is the part of
 * the request's name after notify/. */
void kl__receive_from_group(struct kl_engine *e, const char *name, struct kl_slice batches,
    void (*deliver)(struct kl_engine *e, struct kl_slice batches));

#endif
