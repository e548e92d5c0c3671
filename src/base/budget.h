/* Memory that users make the server hold: results, answers that wait for their readers, rows between two steps.
 *
 * One budget bounds all of it. Each user has a share, and may never hold more than what is still free: however many
 * others are at their limit, whoever holds little gets some. What would pass that is refused, to the one who asks for
 * it.
 *
 * Every user also has a guaranteed minimum. A reserve is kept free for requests within it. When the reserve is in use,
 * or a request was refused because of other users, the largest idle holder is evicted: see kl_charge_is_evicted.
 *
 * A charge belongs to one holder of memory, a request say, and is used by one thread at a time. Its first 64 KiB are
 * free, so that short requests touch nothing that others share. Attached to a kl_buf or a kl_arena it follows their
 * size. */
#ifndef KL_BASE_BUDGET_H
#define KL_BASE_BUDGET_H

#include "base/err.h"
#include "base/slice.h"

struct kl_budget; /* any thread */
struct kl_budget *kl_budget_new(size_t bytes, size_t user_bytes);
void kl_budget_free(struct kl_budget *b); /* no charge is used any more; accepts NULL */

struct kl_charge { /* all zero: counts nothing, refuses nothing */
    struct kl_budget *budget;
    struct kl_slice user;     /* who is charged; borrowed until the charge ends */
    struct kl_holder *holder; /* NULL: nothing is taken from the budget */
    int64_t bytes;            /* in use */
    size_t taken;             /* from the budget, in large steps */
    bool forced;              /* counts, but refuses nothing: what must be answered has happened already */
    size_t refused;           /* what it would have come to when it was refused more; 0: never */
    bool by_others;           /* that refusal was due to the memory of other users */
    int64_t taken_ms;         /* since when it has taken from the budget without a break */
    int64_t idle_period;      /* in which it was last counted as idle */
    bool is_evicted;          /* its owner is releasing its memory */
};
void kl_charge_begin(struct kl_charge *c, struct kl_budget *b, struct kl_slice user);
void kl_charge_end(struct kl_charge *c); /* gives everything back */
/* False: past the user's share, and nothing has changed. */
bool kl_charge_add(struct kl_charge *c, size_t bytes);
void kl_charge_sub(struct kl_charge *c, size_t bytes);
/* Returns whether the owner must release the memory of this charge, by ending its connection or transaction with the
 * message KL_BUDGET_EVICTED. An owner that keeps memory for a client between requests calls it at least once a second
 * during that time, and so marks the user as idle. */
bool kl_charge_is_evicted(struct kl_charge *c);
#define KL_BUDGET_EVICTED "the server is short of memory, and this user holds the most while idle"
/* The error of whoever was refused: KL_E_OVERLOADED, or KL_E_TOO_LARGE when it would never fit. */
enum kl_rc kl_charge_error(const struct kl_charge *c, struct kl_err *err);

struct kl_budget_stats {
    uint64_t bytes, most_bytes; /* now; that are allowed */
    uint64_t user_bytes;        /* of the user who holds the most */
    uint64_t refused;           /* since the start */
};
void kl_budget_stats(struct kl_budget *b, struct kl_budget_stats *ret);

#endif
