/* Binding the conditions of policies: shared by bind_guard.c and bind_subquery.c. */
#ifndef KL_SQL_BIND_POLICY_H
#define KL_SQL_BIND_POLICY_H

#include "sql/bind/binder.h"

/* The tables that a condition can name: that of the policy, and one more for each table of a subquery. */
struct kl_policy_scope {
    struct kl_binder b;
    struct kl_policy_scope *outer; /* NULL: that of the policy's table */
    struct kl_expr **args;         /* values of the outer scope that are named here; parameter i is args[i] */
    size_t n_args;
    const PgQuery__RangeVar *const *later; /* tables of the same FROM that will lie inside this one */
    size_t n_later;
    unsigned *attempts; /* left for the whole condition: joins are tried in several orders */
};

/* The scope of a policy's table, in which slot i is column i. */
enum kl_rc kl_sql__policy_scope(struct kl_policy_scope *s, const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    const struct kl_table *t, unsigned *attempts, struct kl_err *err);
/* A condition of which only "true or not" matters. Its subqueries are added to the plan. */
enum kl_rc kl_sql__policy_condition(
    struct kl_policy_scope *s, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

#endif
