/* Runtime state for row-level security. It determines the snapshot that the subqueries of policy filters read, and
 * provides the context for testing stored rows. Policy filters are described in sql/plan/policy_filter.h. */
#ifndef KL_STORAGE_SCAN_POLICY_STATE_H
#define KL_STORAGE_SCAN_POLICY_STATE_H

#include "sql/exec/subquery.h"
#include "storage/scan/scan.h"
#include "storage/writer/writer.h"

/* Policy evaluation state for one execution of a plan. Not thread-safe. */
struct kl_policy_state {
    struct kl_subqueries subqueries;
    struct kl_engine *engine;
    struct kl_eval ev;      /* evaluation context with the statement's session, clock and step counter */
    bool uses_shared_batch; /* base_scan.batch belongs to a user's shard, so subqueries need that of the shared shard */
    /* Template for the scans of policy subqueries. It supplies thread, snap, batch, plan_checked, view
     * and until. All SHARED tables are in one shard, so one write batch serves all of them. */
    struct kl_scan base_scan;
    /* if this is the private writer of an optimistic transaction, subquery reads are added to its read set; may be NULL
     * otherwise */
    struct kl__writer *writer;
    struct kl_arena arena;    /* scratch memory for testing one row */
    struct kl_charge *charge; /* the statement's memory account, or NULL */
    /* The following fields belong to policy_host.c. */
    struct kl_policy_host *host;   /* owned, unless `is_nested` is set; NULL before the first call */
    bool is_nested;                /* the plan is a statement of a function that another plan's policy has called */
    struct kl_call_cache *results; /* owned; NULL before the first call */
};
/* Initializes the state with a copy of *ev. Also sets ev->subqueries, because an access path may evaluate policy
 * subqueries. The caller sets base_scan, or only its thread to read the latest state. Allocates no memory before
 * the first row is tested. */
void kl_policy_state_init(
    struct kl_policy_state *g, struct kl_engine *e, const struct kl_plan *plan, struct kl_eval *ev);
void kl_policy_state_deinit(struct kl_policy_state *g); /* Frees the state's memory. Accepts a zeroed struct. */

#endif
