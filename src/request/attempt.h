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

/* Lets the statement run for at most limit_ns from now, and returns its own deadline. */
int64_t kl__deadline_shorten(struct kl__context *ctx, int64_t limit_ns);
/* Restores that deadline. Returns rc, or KL_E_NEEDS_POOL if only the shorter one has passed. */
enum kl_rc kl__deadline_restore(struct kl__context *ctx, int64_t deadline_ns, enum kl_rc rc);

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
