/* Takes the table locks that a statement needs before it runs. */
#ifndef KL_REQUEST_LOCK_TABLES_H
#define KL_REQUEST_LOCK_TABLES_H

#include "request/run.h"

/* Locks the tables that a statement of any kind names. Returns KL_E_LOCKED if the request must wait, and then call this
 * function again. It may wait for writer threads in an open transaction, and for other Raft groups. Outside the query
 * pool, it returns KL_E_NEEDS_POOL instead. */
enum kl_rc kl__lock_tables(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err);
/* Returns true if other Raft groups may have rows of the table, and transactions that write it. Any thread. */
bool kl__table_spans_groups(struct kl_engine *e, const struct kl_table *t);
/* Waits for the pending batches that began without locks before the request took its own. An attempt must call it
 * before its snapshot, which is assumed to contain the commits of all previous holders of the locks that it starts
 * with. Returns KL_E_NEEDS_POOL instead of waiting on an event loop. */
enum kl_rc kl__settle_locks(struct kl__run *r);

#endif
