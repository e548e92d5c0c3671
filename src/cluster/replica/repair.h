/* File repair: a dedicated thread on each cluster node fetches the files that the node's store references but that are
 * missing locally. */
#ifndef KL_CLUSTER_REPLICA_REPAIR_H
#define KL_CLUSTER_REPLICA_REPAIR_H

#include "storage/writer/writer.h"

/* Starts the repair thread, and registers the handlers for other nodes' requests about files. Call it after e->cluster
 * is set. */
struct kl__repair *kl__repair_start(struct kl_engine *e);
/* Joins the repair thread. Call it after e->stopping is set. Accepts NULL. */
void kl__repair_stop(struct kl__repair *r);
void kl__repair_free(struct kl__repair *r); /* Frees the repair state after the thread has stopped. Accepts NULL. */

/* Adds the key of an operation in a replicated log entry to `records`, if the operation writes a record that may
 * reference a file. */
void kl__repair_collect(struct kl_map *records, const struct kl_entry *entry, const struct kl_op *op);
/* Queues the store keys in `records` (from kl__repair_collect), so that the repair thread fetches any missing files
 * that those records reference. Call it after their log entry is committed. Does not wait for the files. r may be
 * NULL. */
void kl__repair_enqueue(struct kl__repair *r, const struct kl_map *records);

#endif
