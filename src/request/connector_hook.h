/* The commit hook that stores an incoming connector's position together with its rows. */
#ifndef KL_REQUEST_CONNECTOR_HOOK_H
#define KL_REQUEST_CONNECTOR_HOOK_H

#include "request/request.h"

struct kl__connector_hook {
    struct kl_exec_commit_hook hook;
    const struct kl_connector_commit *commit;
};
/* Returns a hook that applies the borrowed commit in the metadata shard. */
struct kl__connector_hook kl__connector_hook(const struct kl_connector_commit *commit);
/* Returns true if the request has such a hook. Because the server generated its statements, they are exempt from the
 * size limits of requests, and their EXECUTE AS USER is not audited. */
bool kl__is_connector_request(const struct kl_exec *x);

#endif
