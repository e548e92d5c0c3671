/* Writes to SHARED tables that a user's Raft group has group 0 run, as one half of an operation that commits in both
 * groups. Such an operation cannot be redirected as a whole. Each write is idempotent, because it may be sent again.
 * The sender has authenticated the caller, and group 0 checks privileges, policies and the agent's budget. */
#ifndef KL_REQUEST_GROUPS_SHARED_WRITE_H
#define KL_REQUEST_GROUPS_SHARED_WRITE_H

#include "request/durable_row.h"
#include "request/run.h"
#include "sql/plan/undo.h"

/* Has group 0 run x, whose statement is one of those in `row`. Sets x->rc, x->err, x->change and the outputs of `row`.
 * Blocks. */
void kl_durable_row_send(struct kl_engine *e, struct kl_durable_row *row, struct kl_exec *x);
/* Has group 0 undo the shared changes of the running UNDO ALL, and passes the result rows to `to`. Blocks. */
enum kl_rc kl__shared_undo_send(
    struct kl__run *r, const struct kl_plan_undo *plan, struct kl_sink *to, struct kl_err *err);
/* Returns the plan that the request must use if another group has sent it with kl__shared_undo_send, or else NULL. */
const struct kl_plan_undo *kl__shared_undo_of(const struct kl_exec *x);

/* Runs a request as one transaction, and blocks. Provides its arena, its callback, and a sink if it has none. */
typedef enum kl_rc kl__run_blocking(struct kl_engine *e, struct kl_exec *x, struct kl_err *err);
/* Handles the peer request "shared-write" on the leader of group 0. */
enum kl_rc kl__shared_write_serve(
    struct kl_engine *e, kl__run_blocking *run, struct kl_slice request, struct kl_buf *response, struct kl_err *err);

#endif
