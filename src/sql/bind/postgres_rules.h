/* PostgreSQL's rules for assignments and for the case of names. A client's own write over HTTP has more assignment
 * casts, which the section "HTTP exceptions" of docs/reference/differences.md lists. Any thread. */
#ifndef KL_SQL_BIND_POSTGRES_RULES_H
#define KL_SQL_BIND_POSTGRES_RULES_H

#include "sql/plan/plan.h"

/* Returns true if PostgreSQL has an assignment cast between the types, or if it lacks the target type. */
bool kl_sql__is_assignable(struct kl_type from, struct kl_type to);
/* Fails with SQLSTATE 42804 if the dialect cannot assign a value of type `from` to the column. */
enum kl_rc kl_sql__check_assignment(
    enum kl_dialect dialect, struct kl_type from, struct kl_slice column, struct kl_type to, struct kl_err *err);
/* Applies kl_sql__check_assignment to each value that the plan of an INSERT, UPDATE or DELETE assigns. */
enum kl_rc kl_sql__check_assignments(enum kl_dialect dialect, const struct kl_plan *plan, struct kl_err *err);
/* Fails with KL_E_UNSUPPORTED if the two names differ only in case. In PostgreSQL, they would name different objects,
 * so DDL and TRUNCATE must not act on the existing one. */
enum kl_rc kl_sql__check_case(struct kl_slice written, const char *stored, struct kl_err *err);

#endif
