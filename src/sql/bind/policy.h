/* Binds the conditions of policies. Shared by bind_policy.c and bind_subquery.c. */
#ifndef KL_SQL_BIND_POLICY_H
#define KL_SQL_BIND_POLICY_H

#include "sql/bind/binder.h"

/* A name scope in a policy condition. There is one scope for the policy's table, and a nested scope for each table of a
 * subquery. */
struct kl_policy_scope {
    struct kl_binder binder;
    struct kl_policy_scope *outer; /* the enclosing scope, or NULL in the scope of the policy's table */
    struct kl_expr **args; /* values from the enclosing scope that this scope refers to; parameter i is args[i] */
    size_t n_args;
    /* tables in the same FROM clause whose scopes will be nested inside this one */
    const PgQuery__RangeVar *const *later;
    size_t n_later;
    /* number of scopes that the whole condition may still open; limited because joins are tried in several orders */
    unsigned *attempts;
};

/* Initializes the outermost scope, for the policy's table t. In that scope, position i of the row holds column i. */
enum kl_rc kl_sql__policy_scope(struct kl_policy_scope *s, const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    const struct kl_table *t, unsigned *attempts, struct kl_err *err);
/* Binds a condition in a context where NULL is equivalent to false. Its subqueries are added to the plan. */
enum kl_rc kl_sql__policy_condition(
    struct kl_policy_scope *s, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

#endif
