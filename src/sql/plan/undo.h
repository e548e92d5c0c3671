/* Plans for UNDO and SHOW CHANGE. They reference no table, because the history determines which tables are affected
 * (modules/undo/). */
#ifndef KL_SQL_PLAN_UNDO_H
#define KL_SQL_PLAN_UNDO_H

#include "sql/plan/plan.h"

struct kl_plan_undo {
    int64_t change;        /* ID of the change, or 0 for UNDO ALL BY TOKEN */
    struct kl_slice token; /* name or ID of the token */
    int64_t since_us;      /* earliest time of the changes to undo, or 0 for the entire history */
};

/* The constraints and policies that apply to one table when a change is undone. */
struct kl_undo_rules {
    /* An owned reference to a plan that holds the table's CHECK constraints and its policy filters for UPDATE and
     * INSERT, in the same fields as the plans of those statements. */
    struct kl_plan *plan;
    const struct kl_policy_filter *read_policy_filter,
        *delete_policy_filter; /* NULL if policies do not apply to the calling user */
};
/* Binds the constraints and policies that UNDO must obey on a table. Returns KL_E_PERMISSION_DENIED if the user may not
 * read the table, or if `writes` is set and the user may not write to it. */
enum kl_rc kl_sql_bind_undo_rules(
    const struct kl_sql_ctx *ctx, struct kl_table *t, bool writes, struct kl_undo_rules *ret, struct kl_err *err);

#endif
