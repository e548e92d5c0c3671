/* An observer receives the operations on the rows of one table, instead of the changes of a query's result.
 *
 * An insert or update is reported if the new row passes the policies and the filter, and a delete if the old row does.
 * Policies read other tables as they are after the commit. For a delete, they see those tables and the row as they were
 * before it. A row that only becomes visible or hidden causes no event.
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

/* Applies the per-user limits of a client without subscriptions to a copy of `payer` instead of its user. */
void kl_live_client_set_payer(struct kl_live_client *c, const char *payer);
/* Lets the client's subscriptions to shared tables continue, without changes, while group 0 is unreachable. */
void kl_live_client_accept_stale(struct kl_live_client *c);
/* Returns the number of bytes that have been queued but not sent. */
size_t kl_live_client_unsent(const struct kl_live_client *c);
/* Records that a message was dropped; see kl_live_client_overrun. */
void kl_live_client_set_overrun(struct kl_live_client *c);

/* Adds `amount` to a counter of this node. Returns false instead if it is positive and the sum would exceed `limit`,
 * where 0 means no limit. The counter whose key is a payer holds that payer's subscriptions. Thread-safe. */
bool kl_live_count(struct kl_live *l, struct kl_slice key, int64_t amount, size_t limit);
/* Returns the maximum number of subscriptions per user, or 0 if there is no limit. */
uint32_t kl_live_max_per_user(const struct kl_live *l);
/* Returns the maximum number of subscriptions per connection, or 0 if there is no limit. */
uint32_t kl_live_max_per_connection(const struct kl_live *l);

#endif
