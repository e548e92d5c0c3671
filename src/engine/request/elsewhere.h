/* What a request needs of the other servers of a cluster, beside the log. On the loop. */
#ifndef KL_ENGINE_REQUEST_ELSEWHERE_H
#define KL_ENGINE_REQUEST_ELSEWHERE_H

#include "engine/request/run.h"

/* With its statements bound: waits for rows of STREAM tables that are on their way, and fetches those of relations that
 * show all servers. Then `next` runs on the loop, at once if there is nothing to do, with r->rc set. */
void kl__run_with_others(struct kl__run *r, void (*next)(struct kl__run *r));
/* KILL QUERY or KILL LIVE QUERY, as statement r->i. True: it is done, with its code in r->rc. False: r->go_on follows.
 */
bool kl__kill_start(struct kl__run *r);

#endif
