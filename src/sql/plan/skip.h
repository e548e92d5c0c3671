/* Skip scans: ranges of a key or index whose first column the filter says nothing about (docs/adr/067).
 *
 * Such a path has a list for that column, and the values of the list are those that the entries have when the statement
 * runs. Its in_set is a constant, which stands for them. They may be too many, so a skip scan is never the path of a
 * statement, only the last of its `others`. The scan of a partition may have one too. */
#ifndef KL_SQL_PLAN_SKIP_H
#define KL_SQL_PLAN_SKIP_H

#include "sql/expr/node.h"
#include "sql/plan/plan.h"

static inline bool kl_access_skips(const struct kl_access_path *p) {
    return p->in_set != NULL && p->in_set->kind == KL_EXPR_KIND_CONST;
}

#endif
