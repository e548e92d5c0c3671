/* Declarations shared by the access*.c files, which choose the access path for one table of a statement.
 *
 *   conds.c    splits the filter and the policy filter into conditions on single columns
 *   order.c    determines how much of ORDER BY a key or index provides
 *   access.c          builds candidate paths from the conditions and the order, and ranks them
 *   system.c   restricts a system table to some users
 *   ranges.c   derives predicate ranges, which are used to skip files and to match subscriptions */
#ifndef KL_SQL_BIND_ACCESS_ACCESS_H
#define KL_SQL_BIND_ACCESS_ACCESS_H

#include "sql/bind/binder.h"
#include "sql/bind/table_expressions.h"

#define KL_CONDS_MAX 64 /* maximum number of conditions in one conjunction; each has one bit in a uint64_t */
#define KL_ORS_MAX 6

/* Condition operators in addition to KL_OP_EQ .. KL_OP_GE and KL_OP_LIKE, which take a single value. */
enum {
    KL_COND_IN = KL_OP_NONE,
    KL_COND_IS_NULL = 256, /* `column IS NULL`; values[0] holds the whole test expression */
    KL_COND_NOT_NULL,
    KL_COND_IN_SET,      /* `column IN (subquery)` or `= ANY(array)`; values[0] holds the subquery or the ANY test */
    KL_COND_WHEN,        /* a condition that does not depend on the row; it has no column and is stored in values[0] */
    KL_COND_WHEN_POLICY, /* the same with a subquery of a policy, which access paths do not use */
};

/* A comparison of one column with values that are known before the table is read. */
struct kl_cond {
    int col; /* column index in the table, KL_COL_SEQ, or the number of an expression (struct kl_bound_index) */
    unsigned op;
    const struct kl_expr **values;
    size_t n;
    bool is_weak; /* true if the condition is not selective: most rows may satisfy it */
    /* true if the condition is used only for access paths, not for the ranges that skip files and match
     * subscriptions */
    bool only_path;
    /* true if a more precise OR implies the condition, which is then not used for access paths, but only to skip files
     * and to match subscriptions */
    bool only_range;
};
/* A conjunction (AND) of conditions. */
struct kl_conds {
    struct kl_cond *list;
    size_t n;
    bool is_complete; /* true if the conditions are equivalent to the source expression, with nothing omitted */
};
/* A disjunction (OR) whose arms are conjunctions. */
struct kl_arms {
    struct kl_conds *list;
    size_t n;
};

/* State for choosing an access path. It holds the decomposed filter: a matching row satisfies `top` and at least one
 * arm of each entry in `ors`. */
struct kl_chooser {
    const struct kl_access_input *in;
    struct kl_err *err;
    struct kl_arena arena; /* holds the conditions; the values that they refer to are allocated in in->arena */
    struct kl_conds top;
    struct kl_arms ors[KL_ORS_MAX + 1];
    size_t n_ors;
    /* the entry of `ors` that combines all ORs of the filter, or NULL if there is no OR */
    const struct kl_arms *all_ors;
    /* true while a policy filter is being decomposed; its expressions refer to columns by their index in the table */
    bool in_policy_filter;
    const struct kl_table_expressions *indexed; /* NULL if the table has no partial or expression index */
    struct kl_index_matcher matcher;
};

/* ---- conds.c ---- */
/* Initializes the chooser and decomposes the filter and the policy filters of `in`. The caller must call
 * kl_chooser__deinit afterwards, even on failure. */
enum kl_rc kl_chooser__init(struct kl_chooser *c, const struct kl_access_input *in, struct kl_err *err);
/* Frees the chooser's conditions. Access paths and value ranges built from them stay valid, because they are in
 * in->arena. */
void kl_chooser__deinit(struct kl_chooser *c);
/* Returns the column that e reads directly or through widening casts, or KL_COL_NONE if e is any other expression. */
int kl_chooser__column(const struct kl_chooser *c, const struct kl_expr *e);
/* Returns true if e is not volatile and can be evaluated before the table is read. */
bool kl_chooser__is_known(const struct kl_chooser *c, const struct kl_expr *e);
/* Looks for two equalities on the same column, such as `a = $1 AND a = $2`, which result from combining filters. Such a
 * filter matches no rows unless $1 = $2, so *ret is set to that test. *ret is unchanged if there is no such pair. */
enum kl_rc kl_chooser__consistency_test(const struct kl_chooser *c, const struct kl_expr **ret);
/* Returns true if another partial or expression index might apply if the filter's parameters were constants. */
bool kl_chooser__misses_constants(const struct kl_chooser *c);
/* Returns the first condition with the given column and operator that an access path may use, or NULL. */
const struct kl_cond *kl_conds__find(const struct kl_conds *conds, int col, unsigned op);

/* ---- order.c ---- */
/* The columns by which the entries of a primary key or index are sorted. */
struct kl_key_cols {
    const uint16_t *cols;
    size_t n;
    uint32_t index_id; /* ID of the index, or 0 for the primary key */
    bool unique, is_partial;
    bool is_unordered; /* the index must not be used for ORDER BY */
};
/* Determines how much of ORDER BY the key or index provides, and sets the ordering fields of *p. n_fixed is the number
 * of leading columns that have a single value within each index range that the path scans. */
void kl_chooser__order(
    const struct kl_chooser *c, const struct kl_key_cols *key, size_t n_fixed, struct kl_access_path *p);
/* Returns true if reading rows in _seq order satisfies ORDER BY, and then sets *ret_backward if the order is
 * descending. */
bool kl_chooser__seq_order(const struct kl_chooser *c, bool *ret_backward);

/* ---- system.c ---- */
/* Sets the conditions and the order that a system table's source can apply. Leaves *ret unchanged if there are none. */
enum kl_rc kl_sql__choose_system_access(
    const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err);

/* ---- ranges.c ---- */
/* Returns in *ret the range of possible values for each column that the filter's conditions outside any OR restrict.
 * The list is allocated in c->in->arena. */
enum kl_rc kl_chooser__ranges(const struct kl_chooser *c, struct kl_predicate_range **ret, size_t *ret_n);
/* Returns a range for each arm of the first OR whose arms all have one, in c->in->arena. Otherwise sets *ret_n to 0. */
enum kl_rc kl_chooser__arm_ranges(const struct kl_chooser *c, const struct kl_predicate_range **ret, size_t *ret_n);

#endif
