/* Guards: the policies of a table as one condition, bound for one role and one kind of access (docs/adr/053).
 *
 * A guard is tested where a row leaves the store, before any expression of the caller sees it. Its expressions have no
 * parameters of the statement; slot i is column i of the table. Guards and their subqueries belong to a plan. */
#ifndef KL_SQL_PLAN_GUARD_H
#define KL_SQL_PLAN_GUARD_H

#include "sql/plan/plan.h"

#define KL_SUBQUERIES_MAX 256 /* of the guards of one plan */

/* A subquery of a policy: one SHARED table, read without its own policies. A join is one subquery inside another.
 *
 * Its node (KL_EXPR_KIND_SUBQUERY) has the outer values that it names as arguments; here they are parameters. It is
 * answered either by a lookup in the table for these values, or from its *set*: the rows that meet `fixed`, in memory.
 * See exec/subquery.h. */
struct kl_subquery {
    enum kl_subquery_kind {
        KL_SUBQUERY_EXISTS,
        KL_SUBQUERY_COUNT,
        KL_SUBQUERY_VALUE, /* of its only row; more are an error */
        KL_SUBQUERY_FIRST, /* LIMIT 1 */
    } kind;
    struct kl_table *table; /* counted by the plan */
    const int16_t *slots;   /* the columns that it reads, then KL_COL_SEQ */
    size_t n_slots;
    const struct kl_expr *fixed; /* conditions that name no outer value; NULL: none */
    const struct kl_expr *rest;  /* the others; NULL: none */
    const struct kl_expr *value; /* VALUE, FIRST */
    /* `slot = key` is a condition of rest, and the set is sorted by that slot. key NULL: there is none. */
    const struct kl_expr *key;
    unsigned key_slot;
    struct kl_access_path lookup;    /* by all conditions */
    bool is_narrow;                  /* that path uses an outer value; else one set is cheaper than two lookups */
    bool entry_tells;                /* an entry on that path is a row that meets all conditions: the row is not read */
    struct kl_access_path all;       /* by `fixed` */
    struct kl_predicate_range range; /* of `fixed`: a change outside of it leaves the set as it is */
};

struct kl_guard_part {
    const char *policy; /* its name */
    bool restrictive;
    const struct kl_expr *test;
};
struct kl_guard {
    const struct kl_table *table;
    unsigned command;           /* enum kl_policy_command */
    const struct kl_expr *test; /* one of the permissive parts, and all restrictive ones */
    const struct kl_guard_part *parts;
    size_t n_parts;
    const int16_t *cols; /* that it reads */
    size_t n_cols;
    uint8_t uses;                /* enum kl_plan_uses */
    const struct kl_guard *next; /* of another command, which the row has to pass as well; or NULL */
};

#endif
