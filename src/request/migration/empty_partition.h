/* Rejects a statement that a trusted account has meant for all users, but that would see only its own empty partition
 * of a USER table. It would succeed without an effect, and frameworks show no notices. */
#ifndef KL_REQUEST_MIGRATION_EMPTY_PARTITION_H
#define KL_REQUEST_MIGRATION_EMPTY_PARTITION_H

#include "request/run.h"

struct kl__workspace;

/* Returns true if `p`, which the current statement runs, needs kl__empty_partition_check. */
bool kl__empty_partition_concerns(const struct kl__run *r, const struct kl_plan *p);
/* Fails if `p` exports, updates or deletes the rows of USER tables in which only other users have rows. `ws` is the
 * statement's transaction, or NULL. Returns KL_E_NEEDS_POOL if it would block a thread outside the query pool. */
enum kl_rc kl__empty_partition_check(
    struct kl__run *r, const struct kl__workspace *ws, const struct kl_plan *p, struct kl_err *err);

#endif
