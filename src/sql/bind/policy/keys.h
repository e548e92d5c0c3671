/* Relates the subqueries of a subscription's policies to the columns of its table. */
#ifndef KL_SQL_BIND_POLICY_KEYS_H
#define KL_SQL_BIND_POLICY_KEYS_H

#include "sql/plan/plan.h"

/* Sets kl_subquery.link where it applies. The plan must have its policy filter and its access path. */
enum kl_rc kl_sql__link_subqueries(struct kl_plan *plan, struct kl_err *err);

#endif
