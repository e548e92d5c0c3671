/* Fixes the meaning of the names in a new policy. A condition is stored as text with qualified names, so that neither a
 * later object nor the search path of a user or of a dump's loader can change what it refers to. Any thread. */
#ifndef KL_SQL_BIND_POLICY_NAMES_H
#define KL_SQL_BIND_POLICY_NAMES_H

#include "sql/plan/plan.h"

/* Replaces *text, a condition for table t, with a copy in `arena` whose tables, functions and types are qualified.
 * Searches the session's path and then the table's namespace. Fails if the condition cannot be bound. */
enum kl_rc kl_policy__qualify(const struct kl_sql_ctx *ctx, const struct kl_table *t, struct kl_arena *arena,
    const char **text, struct kl_err *err);

#endif
