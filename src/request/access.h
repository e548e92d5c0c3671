/* Checks, while a request runs, that its caller still has the access with which it began. Runs on the request's event
 * loop. */
#ifndef KL_REQUEST_ACCESS_H
#define KL_REQUEST_ACCESS_H

#include "request/request.h"

struct kl__run;

/* Checks the caller before statement r->current begins, and binds it again if its user's claims have changed. */
enum kl_rc kl__run_renew_access(struct kl__run *r);
/* Checks the caller of a statement that has begun. Also fails if the claims of its user now give other access. */
enum kl_rc kl__run_check_access(struct kl__run *r);

#endif
