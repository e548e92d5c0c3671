/* Counts the rows that an agent's call writes against its token's MAX_WRITES, before they are committed.
 *
 * Concurrent calls with the same token share a meter, so that together they cannot exceed the limit. A meter exists
 * while at least one such call is running. It starts from the total in the call log (agents/calls.h). */
#ifndef KL_TXN_DML_ALLOWANCE_H
#define KL_TXN_DML_ALLOWANCE_H

#include "auth/auth.h"

struct kl__meters;
/* Creates an empty set of meters, which count the rows written with each agent token. Free it with kl__meters_free. */
struct kl__meters *kl__meters_new(void);
void kl__meters_free(struct kl__meters *all); /* Frees the set of meters. Accepts NULL. */

/* A token's usage of its budgets within a one-hour window, which starts with a call. */
struct kl_agent_usage {
    int64_t since_us;
    uint64_t reads, writes; /* numbers of rows read and written */
};

/* One agent call's share of its token's write counter (meter). It is owned by the thread that runs the call. */
struct kl_allowance {
    struct kl__meter *meter;
    const struct kl_agent *agent;
    uint64_t committed, pending; /* rows already committed, and rows reserved for the current commit */
};
/* Attaches an agent call to its token's write counter. Call this before reading the usage from the call log, then pass
 * that usage to kl__allowance_grant. */
void kl__allowance_init(struct kl_allowance *a, struct kl__meters *all, const struct kl_agent *agent);
/* Updates the token's write counter with the usage read from the call log. */
void kl__allowance_grant(struct kl_allowance *a, const struct kl_agent_usage *logged);
/* Sets the number of rows reserved for the current commit, replacing any earlier reservation; a retry may reserve
 * fewer. Returns KL_E_BUDGET if the rows exceed the token's budget. Accepts NULL. */
enum kl_rc kl__allowance_reserve(struct kl_allowance *a, uint64_t rows, struct kl_err *err);
/* Counts the reserved rows as committed. Accepts NULL. */
void kl__allowance_commit(struct kl_allowance *a);
/* Returns the token's usage, which is zero for NULL. */
struct kl_agent_usage kl__allowance_usage(const struct kl_allowance *a);
/* Counts rows that another Raft group has committed for the call. Accepts NULL. */
void kl__allowance_add(struct kl_allowance *a, uint64_t rows);
/* Detaches the call from its token's write counter. Call this after the call log has recorded the call's rows.
 * Idempotent. */
void kl__allowance_deinit(struct kl_allowance *a);

/* Fails with KL_E_BUDGET for a call that needs `wanted` more rows. The message includes the time at which the budget
 * resets, and the statement that raises it. */
kl_failure kl__fail_budget(
    const struct kl_agent *agent, const struct kl_agent_usage *u, bool writes, uint64_t wanted, struct kl_err *err);

#endif
