/* The parts of a request that need other cluster nodes and do not go through the replicated log. Called on the event
 * loop. */
#ifndef KL_REQUEST_REMOTE_ROWS_H
#define KL_REQUEST_REMOTE_ROWS_H

#include "request/run.h"

/* Waits for STREAM rows that have not reached this node yet, and fetches the rows of system tables that cover all
 * nodes. The statements must already be bound. Then calls `next` on the event loop with r->rc set, immediately if there
 * is nothing to do. */
void kl__run_fetch_remote_rows(struct kl__run *r, void (*next)(struct kl__run *r));
/* Starts statement r->current, which is KILL QUERY or KILL LIVE QUERY. Returns true if it has finished, with the result
 * in r->rc. Returns false if other nodes must be contacted; r->resume is called afterwards. */
bool kl__kill_start(struct kl__run *r);

#endif
