/* Runs the ON DELETE actions of a row in batches, if they exceed the memory of one transaction. RETAIN and erasures use
 * it, because their deletions must complete. The caller then deletes the row itself.
 *
 * The batches cannot be rolled back together. None is written if a foreign key or the caller's rule protects a row
 * anywhere in the cascade, or if the cascade is too deep to decide that. A trigger, another constraint or a concurrent
 * write can still stop the work halfway. It blocks. */
#ifndef KL_ENGINE_CASCADE_H
#define KL_ENGINE_CASCADE_H

#include "catalog/foreign_key.h"
#include "engine/engine.h"
#include "modules/users/erasure/batches.h"

struct kl__cascade {
    struct kl_engine *engine;
    bool is_erasure;                     /* also runs the keys that DISABLE TRIGGER has suspended */
    const struct kl__cascade_rule *rule; /* restricts the rows that may be deleted, or is NULL */
    /* Runs a query whose SQL, sink and timeout are set, in a session that can read the tables of the cascade. */
    enum kl_rc (*query)(struct kl__cascade *c, struct kl_exec *exec, struct kl_err *err);
    /* Commits an UPDATE or DELETE of some rows of r->child. */
    enum kl_rc (*write)(struct kl__cascade *c, const struct kl_reference *r, struct kl_slice sql, struct kl_err *err);
};
/* Runs the actions for the rows of `t` that match `where`, whose text is a condition. Returns KL_E_TOO_LARGE if there
 * are none, or if a foreign key may protect one of the rows, and otherwise the first error of the rule or a write. */
enum kl_rc kl__cascade_in_batches(
    struct kl__cascade *c, const struct kl_table *t, const struct kl_exec_part *where, struct kl_err *err);
/* Returns the error with which a foreign key or the rule would reject a single DELETE of those rows, if its memory had
 * no limit. Returns KL_E_CONSTRAINT if the cascade is too large to decide that. Fires no trigger. */
enum kl_rc kl__cascade_check(
    struct kl__cascade *c, const struct kl_table *t, const struct kl_exec_part *where, struct kl_err *err);

#endif
