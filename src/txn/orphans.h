/* Ends the open transactions of PostgreSQL connections whose node has failed or restarted. No ROLLBACK arrives for
 * them, and a backend's transaction would keep its locks until execution.transaction_idle_ms. */
#ifndef KL_TXN_ORPHANS_H
#define KL_TXN_ORPHANS_H

#include "raft/bulk.h"
#include "txn/open.h"

/* Rolls back such transactions. Called by a timer, and may wait for other nodes. */
void kl__orphans_sweep(struct kl_engine *e);
extern const struct kl_peer_source kl__orphans_service;

#endif
