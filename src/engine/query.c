/* Starts a SELECT outside a transaction, on the event loop or in the query pool.
 *
 * A query that exceeds the loop's budget runs twice, because it starts again in the pool. Each loop therefore remembers
 * such plans by their address. If an address is reused, the new plan only starts in the pool a few times. */
#include "engine/exec.h"
#include "os/pool_limits.h"
#include "request/migration/backfill.h"
#include "request/migration/empty_partition.h"
#include "request/migration/empty_result.h"
#include "request/notices.h"
#include "request/steps.h"

#define MIN_MOVES 4 /* consecutive runs that must move to the pool before a plan counts as costly */
#define SKIPS 31    /* runs of a costly plan that start in the pool between two attempts on the event loop */

struct record {
    uintptr_t plan;
    unsigned moves, skips_left;
};
static thread_local struct record records[61]; /* the length is prime, because addresses are aligned */

static struct record *record_of(const struct kl_plan *plan) { return &records[(uintptr_t)plan % KL_LEN(records)]; }

/* Records whether a run of the plan on this event loop had to move to the query pool. */
static void note_run(const struct kl_plan *plan, bool has_moved) {
    struct record *r = record_of(plan);
    bool is_known = r->plan == (uintptr_t)plan;
    if (has_moved) {
        unsigned moves = is_known ? r->moves + 1 : 1;
        *r = (struct record){(uintptr_t)plan, moves, moves >= MIN_MOVES ? SKIPS : 0};
    } else if (is_known) {
        *r = (struct record){0};
    }
}

/* Returns true if this run of the plan should start in `pool`. That requires a free thread, because the plan may be
 * cheap for this caller, who must not wait for the users for whom it is costly. */
static bool skips_loop(const struct kl_plan *plan, struct kl_pool *pool) {
    struct record *r = record_of(plan);
    bool skips = r->plan == (uintptr_t)plan && r->skips_left > 0 && kl_pool_starts_at_once(pool);
    r->skips_left -= skips;
    return skips;
}

/* Runs the current query, and returns the request to its event loop. */
static void read_in_pool(struct kl__run *r) {
    struct kl__empty_watch watch;
    kl__run_reset_notices(r);
    r->rc = kl__backfill_note(r, r->stmts[r->current].bound.plan, r->err);
    if (r->rc == KL_OK) {
        r->rc = kl__empty_partition_check(r, NULL, r->stmts[r->current].bound.plan, r->err);
    }
    if (r->rc != KL_OK) {
        kl__run_resume(r);
        return;
    }

    kl__empty_watch_start(r, &watch);
    r->rc = kl__read(r, &r->stmts[r->current].bound, r->request->sink, kl_pool_thread_state(), r->err);
    if (kl__empty_watch_stop(r, &watch)) {
        kl__empty_result_end(r);
        return;
    }
    kl__run_resume(r);
}

bool kl__start_query(struct kl__run *r, const struct kl_bound *b) {
    const bool needs_checks = kl__backfill_may_be_partial(r, b->plan) || kl__empty_partition_concerns(r, b->plan);
    if (kl__runs_on_loop(r, b) && !needs_checks && !skips_loop(b->plan, r->engine->pool)) {
        struct kl__empty_watch watch;
        kl__empty_watch_start(r, &watch);
        r->rc = kl__read_on_loop(r, b, r->request->sink, r->err);
        note_run(b->plan, kl__needs_pool(r->rc));
        if (kl__empty_watch_stop(r, &watch)) {
            kl__run_enter(r);
            if (kl__run_to_pool(r, kl__empty_result_end) == KL_OK) {
                return false;
            }
            r->request->sink->end(r->request->sink, 0); /* a full pool only suppresses the notice */
        }
        if (!kl__needs_pool(r->rc)) {
            return true;
        }
        kl_err_clear(r->err);
    }
    return kl__start_in_pool(r, read_in_pool);
}
