/* Topic operations as a part of a commit. */
#ifndef KL_TXN_TOPIC_OPS_H
#define KL_TXN_TOPIC_OPS_H

#include "storage/shard/writer.h"

/* Validates a topic operation, such as a publish or an acknowledgment, and adds it to the current commit. Call on a
 * writer thread or in an optimistic transaction. */
enum kl_rc kl__topic_add(struct kl__writer *w, const struct kl_topic_op *op, struct kl_err *err);

#endif
