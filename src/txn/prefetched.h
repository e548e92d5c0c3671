/* Lets a write of all users' partitions use prefetched rows (scan/prefetch.h). Called in the query pool. */
#ifndef KL_TXN_PREFETCHED_H
#define KL_TXN_PREFETCHED_H

#include "storage/scan/prefetch.h"
#include "txn/dml/dml.h"
#include "txn/txn.h"

/* Reads the user's partition of t into write->prefetched, through a reader at the workspace's snapshot. That field
 * stays NULL if kl__prefetch declines, or if the transaction has opened the partition and so may have changed it. */
enum kl_rc kl__workspace_prefetch(const struct kl__workspace *ws, struct kl__prefetcher *reader,
    const struct kl_table *t, struct kl_slice user, struct kl__write *write, struct kl_err *err);
/* Works like kl__workspace_open, but reads nothing if the partition's `rows` are not NULL. */
enum kl_rc kl__workspace_open_prefetched(struct kl__workspace *ws, struct kl_table *t, struct kl_slice user,
    const struct kl__prefetched *rows, struct kl_err *err);

#endif
