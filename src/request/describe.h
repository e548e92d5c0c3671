/* Describes the parameters and result columns of a statement without running it. See struct kl_description. */
#ifndef KL_REQUEST_DESCRIBE_H
#define KL_REQUEST_DESCRIBE_H

#include "request/run.h"

/* Infers the types of the statement's parameters and binds it with those types. Called instead of kl__run_prepare. */
enum kl_rc kl__describe_prepare(struct kl__run *r, struct kl_plan_cache *cache);
/* Determines the statement's result columns and ends the request. Called on the event loop. */
void kl__describe_start(struct kl__run *r);

#endif
