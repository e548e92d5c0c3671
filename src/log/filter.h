/* Removes records from a log entry before it leaves the server. Any thread. */
#ifndef KL_LOG_FILTER_H
#define KL_LOG_FILTER_H

#include "log/log.h"

/* Returns true if the operation is on a record of this kind. */
bool kl_op_has_kind(const struct kl_op *op, enum kl_meta_kind kind);
/* Appends a copy of the entry without those operations. Sections that become empty are kept. */
enum kl_rc kl_entry_omit_kind(struct kl_slice entry, enum kl_meta_kind kind, struct kl_buf *out, struct kl_err *err);

#endif
