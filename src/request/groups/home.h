/* The home of a statement is the Raft group that must run it. The engine never forwards a request. It fails with
 * KL_E_WRONG_GROUP and the home in err->argument, and the protocol sends the statements from x->statement on to that
 * group. The earlier statements are final, and the others have had no effect.
 *
 * A plan does not show the home of a function call, a DO block, a sequence function or UNDO. Such a statement starts
 * where it is, and is rolled back if it reaches a fence (storage/writer/shard_map.h).
 *
 * An open transaction follows such a statement to its home, if nothing binds it to its group yet (txn/transfer.h).
 *
 * Call these functions only if kl__has_other_groups. Those that take a run are called on its event loop. */
#ifndef KL_REQUEST_GROUPS_HOME_H
#define KL_REQUEST_GROUPS_HOME_H

#include "request/run.h"
#include "storage/rpc/routing.h"

/* Works like kl_engine_exec, but skips the first x->statement statements. Copies `last_ids`, the values that they
 * drew from sequences, unless it is NULL. */
void kl_engine_resume(struct kl_engine_loop *l, struct kl_exec *x, const struct kl_last_ids *last_ids);
/* Returns the values that a redirected request has drawn from sequences. They are in its arena. */
static inline const struct kl_last_ids *kl_engine_last_ids(const struct kl_exec *x) {
    return &((const struct kl__run *)x->run)->last_ids;
}
/* Checks that this group is the home of statement r->current, or of the transaction that it begins. */
enum kl_rc kl__run_check_home(struct kl__run *r);
/* Returns true if the plan reads a shared table of this type, or runs statements that are not bound yet. Ignores
 * triggers. Any thread. */
bool kl__plan_may_read_shared(const struct kl_plan *p, enum kl_table_type type);
/* Outside group 0, returns KL_E_CLUSTER_UNAVAILABLE unless the request may read SHARED tables. Any thread. */
enum kl_rc kl__run_check_global_data(const struct kl__run *r, struct kl_err *err);
/* Works like kl__run_check_global_data for a statement of a routine, if it reads shared tables. A NULL plan may read
 * any table. Also works without sharding. */
enum kl_rc kl__run_check_routine_plan(const struct kl__run *r, const struct kl_plan *p, struct kl_err *err);
/* Returns KL_E_WRONG_GROUP if another group must run a statement of a routine. Any thread. */
enum kl_rc kl__check_statement_home(struct kl_engine *e, const struct kl__stmt *s, struct kl_err *err);
/* Returns true if the statement that has failed with KL_E_WRONG_GROUP also needs this group. */
bool kl__run_needs_two_groups(const struct kl__run *r);
/* Handles KL_E_WRONG_GROUP in a transaction from an earlier request. Returns true if it has started to transfer the
 * transaction, after which it ends the request. Otherwise the caller must do so with kl__run_fail. Defined in
 * request/txn/transfer.c. */
bool kl__run_transfer(struct kl__run *r);
/* Returns the final error of a failed statement. It is KL_E_WRONG_GROUP only if the request can be resumed. */
enum kl_rc kl__run_redirect(struct kl__run *r, enum kl_rc rc);
/* Converts KL_E_WRONG_GROUP to the KL_E_CONFLICT of a transaction that the client must restart in that group. */
kl_failure kl__fail_restart(struct kl_err *err);
/* Returns the group that an error names for the next attempt, or -1. */
int kl_engine_error_group(enum kl_rc rc, const struct kl_err *err);
/* Returns the group in which a transaction began, or this node's group if the id is invalid. */
uint16_t kl_engine_transaction_group(struct kl_engine *e, struct kl_slice id);
/* Checks that this group owns the partitions that a subscription reads for the user. */
enum kl_rc kl_engine_check_subscription(
    struct kl_engine *e, const struct kl_plan *p, struct kl_slice user, struct kl_err *err);

#endif
