/* The plan of MERGE. Its source query (kl_plan_write.query) joins the source with the target, and the first WHEN clause
 * that applies to a joined row writes one row of the target. */
#ifndef KL_SQL_PLAN_MERGE_H
#define KL_SQL_PLAN_MERGE_H

#include "sql/plan/plan.h"

/* One WHEN clause. Its condition and values read the joined row as outer parameters, and no slots. */
struct kl_merge_action {
    bool is_matched;
    const struct kl_expr *condition; /* NULL if the clause has none */
    bool does_nothing;
    enum kl_plan_kind kind; /* INSERT, UPDATE or DELETE, unless does_nothing is set */
    struct kl_plan_insert *insert;
    struct kl_plan_dml *dml;
    /* The policy filter that the existing row must pass, and the filters of struct kl_plan_write. Each may be NULL. */
    const struct kl_policy_filter *policy_filter, *insert_policy_filter, *update_policy_filter, *file_policy_filter;
};

struct kl_plan_merge {
    struct kl_merge_action *actions;
    size_t n_actions;
};

#endif
