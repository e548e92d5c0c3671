/* Rules of PostgreSQL that ordinary HTTP requests relax, because existing clients depend on that. The section "HTTP
 * exceptions" of docs/reference/differences.md lists them. Any thread. */
#ifndef KL_SQL_BIND_POSTGRES_RULES_H
#define KL_SQL_BIND_POSTGRES_RULES_H

#include "sql/plan/plan.h"

/* Returns true if names, column types and assignments have PostgreSQL's meaning in the session. */
static inline bool kl_sql__follows_postgres(const struct kl_session *s) {
    return s->connection != NULL || s->cause == KL_CAUSE_MIGRATION;
}

/* Returns true if PostgreSQL has an assignment cast between the types, or if it lacks the target type. */
bool kl_sql__is_assignable(struct kl_type from, struct kl_type to);
/* Fails with SQLSTATE 42804 if the session cannot assign a value of type `from` to the column. */
enum kl_rc kl_sql__check_assignment(
    const struct kl_session *s, struct kl_type from, struct kl_slice column, struct kl_type to, struct kl_err *err);
/* Applies kl_sql__check_assignment to each value that the plan of an INSERT, UPDATE or DELETE assigns. */
enum kl_rc kl_sql__check_assignments(const struct kl_session *s, const struct kl_plan *plan, struct kl_err *err);
/* Fails with KL_E_UNSUPPORTED if the two names differ only in case and the session follows PostgreSQL, where they would
 * name different objects. */
enum kl_rc kl_sql__check_case(
    const struct kl_session *s, struct kl_slice written, const char *stored, struct kl_err *err);

#endif
