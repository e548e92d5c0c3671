/* Runs DO statements. The functions are called on the event loop. Each ends by calling either the `run` callback, which
 * must run the statements from r->current on, or r->resume with the result of the whole block. */
#ifndef KL_QUERY_REQUEST_DO_BLOCK_H
#define KL_QUERY_REQUEST_DO_BLOCK_H

#include "query/request/run.h"

/* Starts the DO statement or function call (function_call.h) at r->current, inside r->open. */
void kl__do_start(struct kl__run *r, void (*run)(struct kl__run *r));
/* Continues r->do_block after its current SQL statement has ended with the result rc. */
void kl__do_continue(struct kl__run *r, enum kl_rc rc);

#endif
