/* Topic operations as a part of a commit. */
#ifndef KL_TXN_TOPIC_OPS_H
#define KL_TXN_TOPIC_OPS_H

#include "storage/writer/writer.h"
#include "txn/footprint.h"

struct kl_topic_op;

/* Validates a topic operation, such as a publish or an acknowledgment, and adds it to the current commit. Call on a
 * writer thread or in an optimistic transaction. */
enum kl_rc kl__topic_add(struct kl__writer *w, const struct kl_topic_op *op, struct kl_err *err);
/* Returns true for a transaction's ACK whose partition is not stored with the transaction's data. The commit omits it,
 * and request/groups/inbox.h sends it afterward. */
bool kl__topic_op_is_foreign(struct kl__workspace *ws, const struct kl_topic_op *op);
/* Returns the operations that the transaction has queued. */
const struct kl_publisher *kl__workspace_publisher(const struct kl__workspace *ws);
/* Adds the transaction's other operations to the commit of a writer thread. */
enum kl_rc kl__workspace_commit_topic_ops(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);

#endif
