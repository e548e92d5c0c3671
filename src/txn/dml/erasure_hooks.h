/* The callbacks with which an erasure observes and restricts its own statements, including their referential actions
 * and triggers. They run on the statement's thread, and again if the statement is retried. */
#ifndef KL_TXN_DML_ERASURE_HOOKS_H
#define KL_TXN_DML_ERASURE_HOOKS_H

#include "catalog/catalog.h"

struct kl__erasure_hooks {
    /* Receives each change of a SHARED row, and may add records to the batch that commits it. */
    enum kl_rc (*on_change)(
        struct kl__erasure_hooks *h, const struct kl_change *c, struct kl_batch *batch, struct kl_err *err);
    /* Returns an error if ON DELETE CASCADE must not delete this row of r->child. */
    enum kl_rc (*check_cascade)(
        struct kl__erasure_hooks *h, const struct kl_reference *r, const struct kl_row_view *row, struct kl_err *err);
    /* Receives the _seq of a row that the statement itself has written, and for which a foreign key or check_cascade
     * has failed. If it returns true, the statement continues to find further such rows before it fails. */
    bool (*on_blocked)(struct kl__erasure_hooks *h, int64_t seq, const struct kl_err *reason);
};

#endif
