/* Splits a log entry into operations, and builds an entry from some of them. Any thread. */
#ifndef KL_COMMIT_FILTER_H
#define KL_COMMIT_FILTER_H

#include "commit/commit.h"

/* Returns true if the operation is on a record of this kind. */
bool kl_op_has_kind(const struct kl_op *op, enum kl_meta_kind kind);
/* Appends an operation that was read from `e`, with its own PREFIX, so that it depends on no other operation. */
void kl_entry_encode_op(const struct kl_entry *e, const struct kl_op *op, struct kl_buf *out);
/* Adds such an operation to the current section. The entry must not also use kl_entry_add. */
void kl_entry_add_encoded(struct kl_entry_writer *w, struct kl_slice op);
/* Ends the current section, which may be empty, with the section header in `e`. */
enum kl_rc kl_entry_end_section(struct kl_entry_writer *w, const struct kl_entry *e, struct kl_err *err);
/* Works like kl_entry_apply, but the batch borrows a long value from the entry, which must outlive the operation. */
enum kl_rc kl_entry_apply_borrowed(
    const struct kl_entry *e, const struct kl_op *op, struct kl_batch *b, struct kl_err *err);

#endif
