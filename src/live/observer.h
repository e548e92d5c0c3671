/* An observer receives the operations on the rows of one table, instead of the changes of a query's result.
 *
 * An insert or update is reported if the new row passes the policies and the filter, and a delete if the old row does.
 * Policies read other tables as they are after the commit. A row that only becomes visible or hidden causes no event.
 * Storage does not record operations, so a subscription that misses one ends with an error.
 *
 * All functions and callbacks run on the event loop of the subscription's client. */
#ifndef KL_LIVE_OBSERVER_H
#define KL_LIVE_OBSERVER_H

#include "live/live.h"

struct kl_live_observer;
/* Receives the JSON members `type`, `commit_timestamp`, `columns`, `record` and `old_record`, without braces. It may
 * queue output, but must not end a subscription or free an observer. */
typedef void kl_live_observer_fn(void *ctx, struct kl_slice members);
/* Creates an observer. `operations` has the bit 1 << op for each enum kl_change_op to report. */
struct kl_live_observer *kl_live_observer_new(unsigned operations, kl_live_observer_fn *receive, void *ctx);
/* Frees an observer whose subscriptions have ended. Accepts NULL. */
void kl_live_observer_free(struct kl_live_observer *o);

/* Works like kl_live_subscribe for a filter on one table, but the client's queue receives only the acknowledgement and
 * errors. With its acknowledgement, the subscription replaces the observer's previous one, which may belong to another
 * client. No operation is lost or repeated at that point. */
void kl_live_observe(struct kl_live_client *c, const struct kl_live_subscribe *s, struct kl_live_observer *o);

/* Queues a copy of a message that cannot be produced again later, and may therefore exceed the ordinary limit of the
 * queue. Returns false if the client is too far behind. */
bool kl_live_client_offer(struct kl_live_client *c, struct kl_slice json);
/* Returns the maximum number of subscriptions per connection, or 0 if there is no limit. */
uint32_t kl_live_max_per_connection(const struct kl_live *l);

#endif
