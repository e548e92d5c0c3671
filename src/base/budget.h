/* Accounting for memory that the server holds on behalf of users: results, responses that a client has not read yet,
 * and intermediate rows.
 *
 * One budget limits all of this memory. Each user is limited to a share, and may never hold more than the amount that
 * is still free. A user who holds little can therefore allocate even if many others are at their limit. An allocation
 * that would exceed these limits fails, and only the request that made it is affected.
 *
 * Every user also has a guaranteed minimum. A reserve is kept free for requests within that minimum. If the reserve is
 * in use, or a request was rejected because of other users, the user with the most idle memory is evicted: see
 * kl_charge_is_evicted.
 *
 * A charge tracks the memory of one owner, such as a request, and is used by one thread at a time. Its first 64 KiB are
 * not counted, so that short requests touch no shared state. A charge that is attached to a kl_buf or a kl_arena
 * follows their size automatically. */
#ifndef KL_BASE_BUDGET_H
#define KL_BASE_BUDGET_H

#include "base/err.h"
#include "base/slice.h"

struct kl_budget; /* a budget may be used from any thread */
/* Creates a budget of `bytes` in total, of which one user may hold at most `user_bytes`. */
struct kl_budget *kl_budget_new(size_t bytes, size_t user_bytes);
void kl_budget_free(struct kl_budget *b); /* Frees the budget. Its charges must no longer be in use. Accepts NULL. */

struct kl_charge { /* a zeroed charge has no budget and never rejects an allocation */
    struct kl_budget *budget;
    struct kl_slice user; /* the user who is charged; borrowed until the charge ends */
    /* counters of all memory that this user holds, or NULL if the charge has taken nothing from the budget */
    struct kl_holder *holder;
    int64_t bytes; /* number of bytes in use */
    size_t taken;  /* bytes reserved from the budget, which grants memory in large increments */
    /* If set, memory is counted but never rejected. Used to report the result of work that is already done. */
    bool forced;
    /* size that the charge would have reached when an allocation was last rejected, or 0 if none was rejected */
    size_t refused;
    bool by_others;   /* true if the last allocation that failed did so because other users held the memory */
    int64_t taken_ms; /* monotonic time at which `taken` last became nonzero */
    /* number of the time interval (of RECENT_MS, see budget.c) in which this charge was last counted as idle memory */
    int64_t idle_period;
    /* true if the owner must release this memory because the server is short of it; see kl_charge_is_evicted */
    bool is_evicted;
};
/* Starts tracking the memory of one owner, such as a request, in `c`. The memory counts toward the share of `user` in
 * the budget `b`. `c` must be zeroed or ended. */
void kl_charge_begin(struct kl_charge *c, struct kl_budget *b, struct kl_slice user);
void kl_charge_end(struct kl_charge *c); /* Returns all memory of the charge to the budget, and zeroes the charge. */
/* Returns the per-user limit of the charge's budget in bytes, or 256 MiB if `c` is NULL or has no budget. */
size_t kl_charge_limit(const struct kl_charge *c);
/* Adds `bytes` to the charge. Returns false and adds nothing if that would exceed the user's share. */
bool kl_charge_add(struct kl_charge *c, size_t bytes);
/* Works like kl_charge_add for memory that only saves time. It leaves half of the user's share and of the budget to
 * other charges, and its failure causes no eviction. */
bool kl_charge_add_optional(struct kl_charge *c, size_t bytes);
/* Subtracts `bytes` from the charge after the owner has freed them. */
void kl_charge_sub(struct kl_charge *c, size_t bytes);
/* Returns true if the owner must release the memory of this charge, by closing its connection or transaction with the
 * message KL_BUDGET_EVICTED. An owner that keeps memory for a client between requests calls this function at least once
 * a second during that time, which marks the memory as idle. */
bool kl_charge_is_evicted(struct kl_charge *c);
#define KL_BUDGET_EVICTED "the server is low on memory, and this user holds the most idle memory"
/* Sets err after a rejected allocation. Returns KL_E_TOO_LARGE if the request alone exceeds the per-user limit, and
 * KL_E_OVERLOADED otherwise. */
enum kl_rc kl_charge_error(const struct kl_charge *c, struct kl_err *err);
/* Returns rc, or the error of kl_charge_error if the work has failed and the budget has rejected an allocation of `c`,
 * which may be NULL. A lack of memory can cause many different errors, but only that one explains what to do. */
enum kl_rc kl_charge_prefer_error(const struct kl_charge *c, enum kl_rc rc, struct kl_err *err);

struct kl_budget_stats {
    uint64_t bytes, max_bytes; /* bytes currently in use, and the total limit */
    uint64_t user_bytes;       /* bytes held by the user who holds the most */
    uint64_t refused;          /* number of rejected allocations since startup */
};
/* Reads the current metrics of the budget. */
void kl_budget_stats(struct kl_budget *b, struct kl_budget_stats *ret);
/* Returns the most bytes that were in use since the previous call. */
size_t kl_budget_take_peak(struct kl_budget *b);

#endif
