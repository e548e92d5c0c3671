/* Runs the ON DELETE actions of a row in batches, if they exceed the memory of one transaction. RETAIN and erasures use
 * it, because their deletions must complete. The caller then deletes the row itself.
 *
 * The batches cannot be rolled back together. None is written if a row anywhere in the cascade is referenced with NO
 * ACTION or RESTRICT, but a trigger or a concurrent write can still stop the work halfway. It blocks. */
#ifndef KL_ENGINE_CASCADE_H
#define KL_ENGINE_CASCADE_H

#include "catalog/foreign_key.h"
#include "engine/engine.h"

struct kl__cascade {
    struct kl_engine *engine;
    struct kl_session session; /* for the queries */
    bool is_erasure;           /* the actions also run if DISABLE TRIGGER has suspended their key */
    /* Commits an UPDATE or DELETE of some rows of r->child. */
    enum kl_rc (*write)(struct kl__cascade *c, const struct kl_reference *r, struct kl_slice sql, struct kl_err *err);
};
/* Runs the actions for the rows of `t` that match `where`, whose text is a condition. Returns KL_E_TOO_LARGE if there
 * are none, or if a foreign key may protect one of the rows, and otherwise the first error of a statement. */
enum kl_rc kl__cascade_in_batches(
    struct kl__cascade *c, const struct kl_table *t, const struct kl_exec_part *where, struct kl_err *err);

#endif
