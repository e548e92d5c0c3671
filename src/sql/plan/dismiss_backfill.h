/* The plan of ALTER TABLE ... DISMISS BACKFILL. It needs the permissions, locks and routing of ALTER TABLE, but leaves
 * the definition unchanged, so for the catalog it is an empty list of options. */
#ifndef KL_SQL_PLAN_DISMISS_BACKFILL_H
#define KL_SQL_PLAN_DISMISS_BACKFILL_H

#include "sql/plan/plan.h"

#define KL_ALTER_DISMISS_BACKFILL ((struct kl_alter){.op = KL_ALTER_QUOTAS, .force = true})

/* Returns true for the plan of that statement. */
static inline bool kl_plan_dismisses_backfill(const struct kl_plan *p) {
    return p->kind == KL_PLAN_ALTER_TABLE && p->table != NULL && p->alter->op == KL_ALTER_QUOTAS && p->alter->force;
}

#endif
