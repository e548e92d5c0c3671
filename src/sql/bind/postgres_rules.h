/* PostgreSQL's rules for assignments and for the case of names. Any thread. */
#ifndef KL_SQL_BIND_POSTGRES_RULES_H
#define KL_SQL_BIND_POSTGRES_RULES_H

#include "sql/plan/plan.h"

/* Returns true if PostgreSQL has an assignment cast between the types, or if it lacks the target type. */
bool kl_sql__is_assignable(struct kl_type from, struct kl_type to);
/* Fails with SQLSTATE 42804 if a value of type `from` cannot be assigned to the column. */
enum kl_rc kl_sql__check_assignment(struct kl_type from, struct kl_slice column, struct kl_type to, struct kl_err *err);
/* Applies kl_sql__check_assignment to each value that the plan of an INSERT, UPDATE or DELETE assigns. */
enum kl_rc kl_sql__check_assignments(const struct kl_plan *plan, struct kl_err *err);
/* Fails with KL_E_UNSUPPORTED if the two names differ only in case. In PostgreSQL, they would name different objects,
 * so DDL and TRUNCATE must not act on the existing one. */
enum kl_rc kl_sql__check_case(struct kl_slice written, const char *stored, struct kl_err *err);

#endif
