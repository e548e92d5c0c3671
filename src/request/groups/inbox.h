/* ACK in a transaction, with sharding. If the message's partition is not stored with the transaction's data, the commit
 * includes an inbox record instead, and the ACK is sent afterward. A transaction that finds the record fails as if the
 * message were acknowledged, and sends the ACK again. A message thus takes effect once for each user that is written.
 *
 * An inbox record is an idempotency record in the transaction's scope (kl__footprint_scope), with the name
 *
 *     topic id u32 | partition u32 | offset u64 | generation u64 | consumer group */
#ifndef KL_REQUEST_GROUPS_INBOX_H
#define KL_REQUEST_GROUPS_INBOX_H

#include "topic_log/topic_log.h"
#include "txn/topic_ops.h"

/* Queues a transaction's ACK or PUBLISH. Returns KL_E_NEEDS_POOL on a writer thread, because it needs a workspace. */
enum kl_rc kl__inbox_add_op(struct kl__writer *w, struct kl_topic_op op, struct kl_err *err);
/* Returns true if the transaction has an ACK that its commit cannot include. Accepts NULL. */
bool kl__inbox_is_used(struct kl__workspace *ws);
/* Adds the inbox records to the commit, on the writer thread. Fails if one of them exists. */
enum kl_rc kl__inbox_store(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err);
/* Sends the ACKs that have a committed record. `rc` is the result of the commit or of a failed statement, and the
 * function returns the result for the client. Blocks. */
enum kl_rc kl__inbox_settle(struct kl_engine *e, struct kl__workspace *ws, enum kl_rc rc, struct kl_err *err);

#endif
