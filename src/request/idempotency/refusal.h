/* Stores the final error of a request under its Idempotency-Key, so that no delayed attempt can commit afterward.
 *
 * An attempt can store its response in two places (request/idempotency.c), and its writer checks at least its own. The
 * refusal is therefore stored in both, one after the other, before the client receives the error. If a place already
 * has a response, the client receives that instead. A refusal in one place alone proves nothing, so a request that
 * fails because of it repeats these steps.
 *
 * An upload can fail before its digest is known. The digest of its refusal has only zeros, and matches any request. */
#ifndef KL_REQUEST_IDEMPOTENCY_REFUSAL_H
#define KL_REQUEST_IDEMPOTENCY_REFUSAL_H

#include "request/request.h"

/* Stores the error of a request that has ended. It needs x->session, x->arena and x->idempotency_key, even if the
 * request has not reached the engine. Changes x->rc to KL_OK if an earlier attempt has committed, and to another error
 * if the refusal cannot be stored. Called in the query pool; blocks. */
void kl_engine_store_refusal(struct kl_engine *e, struct kl_exec *x);

#endif
