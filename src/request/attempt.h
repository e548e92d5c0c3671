/* Attempts to run a statement on an event loop or a writer thread, where other requests wait for it. An attempt that
 * exceeds its budget is abandoned: it is rolled back, and the statement runs again in the query pool. */
#ifndef KL_REQUEST_ATTEMPT_H
#define KL_REQUEST_ATTEMPT_H

#include "storage/writer/sequence.h"
#include "txn/dml/dml.h"

/* The effects of an attempt that a rollback does not undo. */
struct kl__attempt {
    struct kl__counter_moves moves;
    struct kl_last_ids last_ids;
    struct kl_settings *settings;
    size_t settings_mark;
};
/* Starts to record such effects in *a, until kl__attempt_end. */
void kl__attempt_begin(struct kl__attempt *a, struct kl__context *ctx);
/* Returns rc. If the statement will run again, in the pool or after a wait for a lock, undoes its set_config()
 * calls. If it moves to the pool, also gives its sequence values back. The caller must have unlocked their keys. */
enum kl_rc kl__attempt_end(struct kl__attempt *a, struct kl_engine *e, struct kl__context *ctx, enum kl_rc rc);

/* The limits of a statement before kl__limit_steps has lowered them. */
struct kl__outer_limits {
    int64_t deadline_ns;
    uint64_t max_steps;
};
/* Makes the statement's deadline pass after this many more steps of the calling thread. Calls can nest. */
struct kl__outer_limits kl__limit_steps(struct kl__context *ctx, int64_t steps);
/* Restores the limits. Returns rc, or KL_E_NEEDS_POOL if only the lower ones have stopped the statement. */
enum kl_rc kl__restore_limits(struct kl__context *ctx, struct kl__outer_limits outer, enum kl_rc rc);

/* Returns true if the plan suggests that a writer thread can run the statement. */
bool kl__plan_may_be_short(const struct kl_plan *p);

/* Returns true for a write that has AFTER triggers, or BEFORE triggers that run statements. */
bool kl__plan_has_triggers(const struct kl_plan *p);
/* Returns true if a statement should start in the query pool, because the triggers of similar ones were recently too
 * costly for a writer thread. Call it once for each statement, on its event loop. */
bool kl__attempt_is_bypassed(struct kl_engine_loop *l, const struct kl_plan *p);
/* Records the result of a statement on a writer thread, for the function above and the metrics. Event loop only. */
void kl__attempt_record(struct kl_engine_loop *l, const struct kl_plan *p, enum kl_rc rc);

#endif
