/* Takes the table locks that a statement needs before it runs. */
#ifndef KL_REQUEST_LOCK_TABLES_H
#define KL_REQUEST_LOCK_TABLES_H

#include "request/run.h"

/* Locks the tables that a statement of any kind names. Returns KL_E_LOCKED if the request must wait, and then call this
 * function again. It may wait for writer threads in an open transaction, and for other Raft groups. Outside the query
 * pool, it returns KL_E_NEEDS_POOL instead. */
enum kl_rc kl__lock_tables(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);

#endif
