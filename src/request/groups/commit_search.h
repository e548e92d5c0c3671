/* Determines the outcome of a transaction whose COMMIT is repeated with an Idempotency-Key, in a sharded cluster.
 *
 * The request names only the group in which the transaction began. The transaction may have been transferred by a
 * former leader, and the record of its commit moves with the rows that it wrote. If the group has neither, it therefore
 * queries the leaders of all groups. */
#ifndef KL_REQUEST_GROUPS_COMMIT_SEARCH_H
#define KL_REQUEST_GROUPS_COMMIT_SEARCH_H

#include "request/run.h"
#include "storage/rpc/routing.h"

/* Returns true if the request needs the search, where `rc` is the result of acquiring its transaction. */
static inline bool kl__commit_needs_search(const struct kl__run *r, enum kl_rc rc) {
    return rc == KL_E_NOT_FOUND && r->idempotency != NULL && kl__has_other_groups(r->engine);
}
/* Ends the request with the stored response, redirects it to the transaction, or reports that the transaction did not
 * commit. The result is KL_E_COMMIT_UNKNOWN while a group that may have committed it is unavailable. Called in the
 * query pool; blocks. */
void kl__commit_search(struct kl__run *r);

extern const struct kl_peer_source kl__commit_search_service;

#endif
