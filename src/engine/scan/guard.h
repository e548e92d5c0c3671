/* Row-level security while a statement runs: where the subqueries of its guards read, and the test of stored rows.
 * sql/plan/guard.h says what a guard is. */
#ifndef KL_ENGINE_SCAN_GUARD_H
#define KL_ENGINE_SCAN_GUARD_H

#include "engine/scan/scan.h"
#include "engine/shard/writer.h"
#include "sql/exec/subquery.h"

/* Of one execution of one plan. One thread. */
struct kl_guarding {
    struct kl_subqueries subqueries;
    struct kl_engine *engine;
    struct kl_eval ev; /* session, clock and steps of the statement */
    /* The moment at which subqueries read: snap, batch, is_asked, view, here and until. All SHARED tables are in one
     * shard, so one batch serves them all. */
    struct kl_scan moment;
    struct kl__writer *writer; /* KL__PRIVATE: its commit rests on what subqueries read; else it may be NULL */
    struct kl_arena arena;     /* of one test */
};
/* ev: is copied, and gets the subqueries too, since an access path may ask them. The moment is `latest` until it is
 * set. Takes no memory before the first test. */
void kl_guarding_init(struct kl_guarding *g, struct kl_engine *e, const struct kl_plan *plan, struct kl_eval *ev);
void kl_guarding_deinit(struct kl_guarding *g); /* accepts one that is zero */

#endif
