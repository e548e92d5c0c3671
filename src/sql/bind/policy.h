/* Binds the conditions of policies. Shared by bind_policy.c, bind_subquery.c and policy_calls.c. */
#ifndef KL_SQL_BIND_POLICY_H
#define KL_SQL_BIND_POLICY_H

#include "sql/bind/routine_inline.h"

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
    /* The function whose body is being bound in this scope, or NULL. Its variables hide the names of this scope and of
     * the enclosing ones. */
    struct kl_call *call;
    struct kl_scope_item variables;
    bool *in_definer; /* if not NULL, records for each subquery whether a SECURITY DEFINER function contains it */
};

/* Initializes the outermost scope, for the policy's table t. In that scope, position i of the row holds column i. */
enum kl_rc kl_sql__policy_scope(struct kl_policy_scope *s, const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    const struct kl_table *t, unsigned *attempts, struct kl_err *err);
/* Binds a condition in a context where NULL is equivalent to false. Its subqueries are added to the plan. */
enum kl_rc kl_sql__policy_condition(
    struct kl_policy_scope *s, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

/* ---- policy_calls.c ---- */
/* Makes s resolve names as the body of a function does. Saves the previous state in *ret_saved. */
enum kl_rc kl_policy__enter_call(struct kl_policy_scope *s, struct kl_call *call, struct kl_policy_scope *ret_saved);
/* Reverts kl_policy__enter_call. */
void kl_policy__leave_call(struct kl_policy_scope *s, const struct kl_policy_scope *saved);
/* Implements kl_binder.bind_body. */
enum kl_rc kl_policy__bind_body(
    struct kl_binder *b, struct kl_call *call, const PgQuery__SubLink *link, struct kl_expr **ret);
/* Returns the variable of s->call that a reference names, or NULL. */
struct kl_expr *kl_policy__variable(const struct kl_policy_scope *s, const PgQuery__ColumnRef *ref);
/* Returns the call if a query is SELECT f(..) or SELECT * FROM f(..), and f returns rows. Otherwise returns NULL. */
const PgQuery__FuncCall *kl_policy__set_call(const struct kl_policy_scope *s, const PgQuery__Node *query);

#endif
