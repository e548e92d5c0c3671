/* Protects concurrent writes from statements that overwrite a whole table. Called in the query pool. See validate.c. */
#ifndef KL_ENGINE_TXN_VALIDATE_H
#define KL_ENGINE_TXN_VALIDATE_H

#include "engine/txn/txn.h"

/* Records that a statement has completed, and so may have copied rows of the partitions that are open. */
void kl__workspace_note_used(struct kl__workspace *ws);
/* Returns KL_E_CONFLICT if another transaction has written to the table since an earlier statement of this one used its
 * rows. Also checks the tables to which the statement has cascaded. Call after a TRUNCATE or a column rewrite, before
 * kl__workspace_leave. */
enum kl_rc kl__workspace_check_overwrite(const struct kl__workspace *ws, uint32_t table, struct kl_err *err);

#endif
