/* Steps that engine/exec.c runs between statements, and the functions with which a step moves to the query pool. Called
 * on the request's event loop. */
#ifndef KL_REQUEST_STEPS_H
#define KL_REQUEST_STEPS_H

#include "request/run.h"

/* Lists the request as running, and posts `step` to the query pool. Returns true, with the error in r->rc, if the pool
 * has rejected it. Otherwise the caller must no longer use the run. */
bool kl__start_in_pool(struct kl__run *r, void (*step)(struct kl__run *r));
/* Posts r->write.cmd to its writer, in a turn of the run's account. Fails like kl__cmd_post. */
enum kl_rc kl__run_post_write(struct kl__run *r);
/* Posts the command of the run's transaction, in a turn of the run's account. `ws` is the workspace that it commits, or
 * NULL if it writes directly. Fails like kl__txn_command_post. */
enum kl_rc kl__run_post_commit(struct kl__run *r, struct kl__txn_command *c, const struct kl__workspace *ws);
/* Calls `work` in the query pool, and afterward `then` on the event loop. If kl__run_to_pool fails, calls neither. */
enum kl_rc kl__run_via_pool(struct kl__run *r, void (*work)(struct kl__run *r), void (*then)(struct kl__run *r));

/* Returns true if it has started to commit advanced sequences. It then calls `then`, or fails the request. */
bool kl__run_await_counters(struct kl__run *r, void (*then)(struct kl__run *r));
/* Ends a successful request. Commits its advanced sequences first, or a restart would reissue their values. */
void kl__run_end_after_counters(struct kl__run *r);
/* Records the state that a transfer of r->open takes along. Must precede anything that can return KL_E_WRONG_GROUP. */
void kl__run_mark_transfer(struct kl__run *r);

#endif
