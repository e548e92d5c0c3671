/* Binds the conditions of policies. Shared by policy.c, bind_subquery.c and the files policy_*.c. */
#ifndef KL_SQL_BIND_POLICY_POLICY_H
#define KL_SQL_BIND_POLICY_POLICY_H

#include "sql/bind/routine/inline.h"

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
};

/* A subquery of a policy, with the facts that only the binder needs. It cannot run until it has been finished. */
struct kl_policy_subquery {
    struct kl_subquery base;
    int16_t *slots;              /* base.slots, with space for all columns */
    struct kl_expr **conditions; /* the conjuncts as they were written, with space for one more */
    size_t n_conditions;
    bool in_function, in_definer;   /* whether a function, or a SECURITY DEFINER function, contains the subquery */
    const struct kl_policy *policy; /* borrowed from its table; set by kl_policy__bind_conditions */
    bool restricts_select;          /* whether it is in the USING condition of a policy FOR SELECT or FOR ALL */
};
/* Returns subquery i of a plan that is being bound. */
static inline struct kl_policy_subquery *kl_policy__subquery(const struct kl_plan *plan, size_t i) {
    return KL_CONTAINER_OF((struct kl_subquery *)plan->subqueries[i], struct kl_policy_subquery, base);
}

/* ---- policy.c ---- */
/* Selects those policies of a table that apply to one kind of access. */
struct kl_policy_selection {
    const struct kl_table *table;
    struct kl_policy_use use;
    bool only_restrictive;
};
struct kl_policy_conditions {
    struct kl_policy_filter_part *parts;
    size_t n;
    struct kl_expr *test; /* the combination of the parts; NULL if only_restrictive selects none */
    uint16_t uses;        /* enum kl_plan_uses */
};
/* Binds the selected policies that apply to the caller. Their subqueries are added to the plan, but not finished. */
enum kl_rc kl_policy__bind_conditions(const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    struct kl_policy_selection which, struct kl_policy_conditions *ret, struct kl_err *err);
/* Binds one condition for table t with a search path that ends with the table's namespace, and discards the result. */
enum kl_rc kl_policy__try_condition(
    const struct kl_sql_ctx *ctx, const struct kl_table *t, const char *text, const char *path, struct kl_err *err);
/* Returns a table with row-level security that policy p of table t reads, and whose hidden rows can make p allow more
 * rows, as with NOT EXISTS. Otherwise returns NULL. The table t counts as having row-level security. */
const struct kl_table *kl_policy__negated_table(
    const struct kl_cat *cat, const struct kl_table *t, const struct kl_policy *p);
/* Returns a table with a policy that would allow more rows if rows of t were hidden, or NULL. */
const struct kl_table *kl_policy__negating_reader(const struct kl_cat *cat, const struct kl_table *t);

/* ---- bind_subquery.c ---- */
/* Adds the condition `visibility`, unless it is NULL, and chooses the subquery's access paths. That condition is
 * evaluated first, so that the others never see a hidden row. */
enum kl_rc kl_policy__finish_subquery(struct kl_policy_subquery *bound, struct kl_expr *visibility,
    const struct kl_plan *plan, struct kl_expr_builder *eb, struct kl_err *err);
/* Adds a subquery of the kind KL_SUBQUERY_TABLE for t, unless the plan has one. */
enum kl_rc kl_policy__declare_table(struct kl_plan *plan, struct kl_table *t, struct kl_err *err);
/* Initializes the outermost scope, for the policy's table t. In that scope, position i of the row holds column i. */
enum kl_rc kl_sql__policy_scope(struct kl_policy_scope *s, const struct kl_sql_ctx *ctx, struct kl_plan *plan,
    const struct kl_table *t, unsigned *attempts, struct kl_err *err);
/* Binds a condition in a context where NULL is equivalent to false. Its subqueries are added to the plan. */
enum kl_rc kl_sql__policy_condition(
    struct kl_policy_scope *s, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

/* ---- calls.c ---- */
/* Makes s resolve names as the body of a function does. Saves the previous state in *ret_saved. */
enum kl_rc kl_policy__enter_call(struct kl_policy_scope *s, struct kl_call *call, struct kl_policy_scope *ret_saved);
/* Reverts kl_policy__enter_call. */
void kl_policy__leave_call(struct kl_policy_scope *s, const struct kl_policy_scope *saved);
/* Binds the body of an inlined function. */
enum kl_rc kl_policy__bind_body(
    struct kl_binder *b, struct kl_call *call, const PgQuery__SubLink *link, struct kl_expr **ret);
/* Returns the variable of s->call that a reference names, or NULL. */
struct kl_expr *kl_policy__variable(const struct kl_policy_scope *s, const PgQuery__ColumnRef *ref);
/* Returns the call if a query is SELECT f(..) or SELECT * FROM f(..), and f returns rows. Otherwise returns NULL. */
const PgQuery__FuncCall *kl_policy__set_call(const struct kl_policy_scope *s, const PgQuery__Node *query);

/* ---- routines.c ---- */
/* Returns true if e calls an interpreted function to whose queries the caller's policies apply. */
bool kl_policy__interprets_as_caller(const struct kl_expr *e);
/* Implements kl_binder.interpret_call. A set is returned as an array, and must have one column (kl_call__describe). */
enum kl_rc kl_policy__interpret_call(struct kl_binder *b, struct kl_call *call, struct kl_expr **ret);

#endif
