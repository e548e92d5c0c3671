/* A statement that is described, not run: struct kl_description. */
#ifndef KL_ENGINE_REQUEST_DESCRIBE_H
#define KL_ENGINE_REQUEST_DESCRIBE_H

#include "engine/request/run.h"

/* In place of kl__run_prepare: finds the types of the parameters, and binds the statement for them. */
enum kl_rc kl__describe_prepare(struct kl__run *r, struct kl_plan_cache *cache);
/* Finds the columns, and ends the request. On the loop. */
void kl__describe_start(struct kl__run *r);

#endif
