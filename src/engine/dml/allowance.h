/* The rows that a call of an agent writes, counted before their commit against its token's MAX_WRITES.
 *
 * The calls of one token share a meter, so that together they cannot overshoot. A meter lives while one of them is
 * under way, and begins with the sum that the log of calls has (agents/calls.h). */
#ifndef KL_ENGINE_DML_ALLOWANCE_H
#define KL_ENGINE_DML_ALLOWANCE_H

#include "auth/auth.h"

struct kl__meters;
struct kl__meters *kl__meters_new(void);
void kl__meters_free(struct kl__meters *all); /* accepts NULL */

/* A token's use of its budgets in one hour, which begins with a call. */
struct kl_agent_usage {
    int64_t since_us;
    uint64_t reads, writes; /* rows */
};

/* One call's part of a meter. It belongs to the thread that runs the call. */
struct kl_allowance {
    struct kl__meter *meter;
    const struct kl_agent *agent;
    uint64_t committed, pending; /* rows; pending: of the commit under way */
};
/* Before the log is asked for the usage; kl__allowance_grant follows with its answer. */
void kl__allowance_init(struct kl_allowance *a, struct kl__meters *all, const struct kl_agent *agent);
void kl__allowance_grant(struct kl_allowance *a, const struct kl_agent_usage *logged);
/* The commit under way has so many rows now; fewer when it runs again. KL_E_BUDGET. Accepts NULL, as the next. */
enum kl_rc kl__allowance_reserve(struct kl_allowance *a, uint64_t rows, struct kl_err *err);
void kl__allowance_commit(struct kl_allowance *a);
/* After the log has the call's rows. Twice is fine. */
void kl__allowance_deinit(struct kl_allowance *a);

/* KL_E_BUDGET for `wanted` more rows, with the time at which the hour ends and the statement that raises the budget. */
enum kl_rc kl__fail_budget(
    const struct kl_agent *agent, const struct kl_agent_usage *u, bool writes, uint64_t wanted, struct kl_err *err);

#endif
