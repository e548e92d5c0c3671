/* The memory that subscriptions retain: parameters, plans, results and policy sets. memory.c explains the limits.
 *
 * Functions that take a subscription run on its event loop, and those that take a member on its result loop. None of
 * them ends a subscription: an evicted one is ended by a later task of its loop, unless the caller ends it first. */
#ifndef KL_LIVE_MEMORY_H
#define KL_LIVE_MEMORY_H

#include "live/internal.h"

/* Creates the accounts of a server. `budget` may be NULL. `end_evicted` is posted to a hub, as its task `end_evicted`,
 * when kl_live__memory_next_evicted has a subscription for it. */
struct kl_live__memory *kl_live__memory_new(struct kl_budget *budget, void (*end_evicted)(struct kl_task *t));
void kl_live__memory_free(struct kl_live__memory *m); /* Frees the accounts, after all subscriptions have ended. */

/* Charges a query that the client has requested, in place of the subscription's previous one. Returns KL_E_OVERLOADED
 * if there is no space at present, or KL_E_TOO_LARGE if there never is, and then charges nothing. `err` may be NULL. */
enum kl_rc kl_live__memory_admit_query(struct kl_live__sub *s, const struct kl_live__query *q, struct kl_err *err);
/* Charges a query that the server has put in place of the previous one. */
void kl_live__memory_set_query(struct kl_live__sub *s, const struct kl_live__query *q);

/* Charges `bytes` for the policy sets, in place of their previous size. After an error, which is one of those of
 * kl_live__memory_admit_query, the caller must end the subscription. */
enum kl_rc kl_live__memory_charge_sets(struct kl_live__sub *s, size_t bytes, struct kl_err *err);
/* Charges the rows from which the subscription's next result starts. Returns false and changes nothing unless there is
 * ample space. */
bool kl_live__memory_try_rows(struct kl_live__sub *s, size_t bytes);
/* Ends the charge for the policy sets or the result of a subscription that leaves its group. Its member, if it has one,
 * can no longer be charged. */
void kl_live__memory_drop_state(struct kl_live__sub *s);

/* Works like kl_live__memory_charge_sets for a member's result. If the member has left, this and the next two
 * functions succeed without a charge, because its task `leave` will pass the charge to another one. */
enum kl_rc kl_live__memory_charge_result(struct kl_live__member *payer, size_t bytes, struct kl_err *err);
/* Does the same for memory that only saves time. Returns false and changes nothing unless there is ample space. */
bool kl_live__memory_try_result(struct kl_live__member *payer, size_t bytes);
/* Sets the charge for memory that is already in use, or ends it with 0. This never fails, but may evict
 * subscriptions. */
void kl_live__memory_set_result(struct kl_live__member *payer, size_t bytes);
/* Returns the size above which none of a result's members, starting with `first`, could keep it at present, or SIZE_MAX
 * if only the limit of each user applies. A run stops at that size, because its memory is not charged until it ends. */
size_t kl_live__memory_result_limit(const struct kl_live__member *first);
/* Returns KL_E_TOO_LARGE if `bytes` exceed the memory limit of a user. */
enum kl_rc kl_live__memory_check_size(const struct kl_live *l, size_t bytes, struct kl_err *err);

void kl_live__memory_release(struct kl_live__sub *s); /* Ends all charges of a subscription that has left its group. */
/* Returns an evicted subscription of the hub and sets `err` to its error, or returns NULL. The caller must end it. */
struct kl_live__sub *kl_live__memory_next_evicted(struct kl_live__hub *h, struct kl_err *err);

#endif
