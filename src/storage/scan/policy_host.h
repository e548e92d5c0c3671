/* The interface between policy_state.c and policy_host.c. */
#ifndef KL_STORAGE_SCAN_POLICY_HOST_H
#define KL_STORAGE_SCAN_POLICY_HOST_H

#include "storage/scan/policy_state.h"

/* ---- policy_state.c ---- */
/* Sets *ret to a scan of q's table at the snapshot of the policies, and adds the read to the transaction's read set.
 * The caller sets the scan's columns and policy filter. */
enum kl_rc kl__policy_begin_scan(struct kl_policy_state *g, const struct kl_subquery *q,
    const struct kl_access_path *path, struct kl_eval *ev, struct kl_scan *ret, struct kl_err *err);

/* ---- policy_host.c ---- */
/* Implements kl_subqueries.call. Returns KL_E_NEEDS_POOL on a thread for which other requests wait. */
enum kl_rc kl__policy_call(struct kl_subqueries *s, struct kl_frame *f, size_t n_args, struct kl_eval *ev,
    struct kl_val *ret, struct kl_err *err);
/* Frees the host and the cached results of a state. */
void kl__policy_calls_deinit(struct kl_policy_state *g);

#endif
