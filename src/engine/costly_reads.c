/* Plans are identified by their address. If an address is reused, the new plan only starts in the pool a few times. */
#include "engine/costly_reads.h"

#include "os/pool_limits.h"

#define MIN_MOVES 4 /* consecutive runs that must move to the pool before a plan counts as costly */
#define SKIPS 31    /* runs of a costly plan that start in the pool between two attempts on the event loop */

struct record {
    uintptr_t plan;
    unsigned moves, skips_left;
};
static _Thread_local struct record records[61]; /* the length is prime, because addresses are aligned */

static struct record *record_of(const struct kl_plan *plan) { return &records[(uintptr_t)plan % KL_LEN(records)]; }

void kl__costly_reads_note(const struct kl_plan *plan, bool has_moved) {
    struct record *r = record_of(plan);
    bool is_known = r->plan == (uintptr_t)plan;
    if (has_moved) {
        unsigned moves = is_known ? r->moves + 1 : 1;
        *r = (struct record){(uintptr_t)plan, moves, moves >= MIN_MOVES ? SKIPS : 0};
    } else if (is_known) {
        *r = (struct record){0};
    }
}

bool kl__costly_reads_skip_loop(const struct kl_plan *plan, struct kl_pool *pool) {
    struct record *r = record_of(plan);
    bool skips = r->plan == (uintptr_t)plan && r->skips_left > 0 && kl_pool_starts_at_once(pool);
    r->skips_left -= skips;
    return skips;
}
