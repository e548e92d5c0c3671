/* Limits each call of a trigger in an erasure to the ordinary statement timeout. The erasure's own statement may run
 * much longer, because of its cascades, and all other erasures wait for it. Runs on the statement's thread. */
#ifndef KL_TXN_DML_TRIGGER_LIMIT_H
#define KL_TXN_DML_TRIGGER_LIMIT_H

#include "txn/dml/trigger_queue.h"

/* Shortens the deadline of an erasure's statement. Returns the deadline to restore, or 0 if it is unchanged. */
int64_t kl__trigger_limit_begin(const struct kl_engine *e, struct kl__context *ctx);
/* Restores that deadline and returns rc, the trigger's result. Explains a timeout in *err. */
enum kl_rc kl__trigger_limit_end(struct kl__context *ctx, int64_t deadline_ns, enum kl_rc rc, struct kl_err *err);
/* Fires the BEFORE triggers of an updated or deleted row within the limit. */
enum kl_rc kl__triggers_fire_before(
    struct kl__dml *d, const struct kl_bound_trigger *triggers, struct kl_trigger_row *row);

#endif
