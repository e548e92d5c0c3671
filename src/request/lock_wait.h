/* The time limits of a request's wait for a lock. run.h declares the wait itself. */
#ifndef KL_REQUEST_LOCK_WAIT_H
#define KL_REQUEST_LOCK_WAIT_H

#include "request/run.h"

/* Fails if the wait must end because of a shutdown, a cancellation or a timeout. */
enum kl_rc kl__check_lock_wait(struct kl__run *r, int64_t waited_ms, struct kl_err *err);

#endif
