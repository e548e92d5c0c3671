/* Internal declarations of statement/: the binder for each kind of statement, and the parts that several of them share.
 * Results are allocated in the plan's arena unless a function creates a plan of its own. */
#ifndef KL_SQL_STATEMENT_WRITE_H
#define KL_SQL_STATEMENT_WRITE_H

#include "sql/statement/statement.h"
#include "sql/statement/write_scope.h"

/* ---- Statements ---- */
/* Binds an INSERT into b->plan. */
enum kl_rc kl_sql__bind_insert(struct kl_binder *b, PgQuery__InsertStmt *s, struct kl_err *err);
/* Binds an UPDATE into b->plan. */
enum kl_rc kl_sql__bind_update(struct kl_binder *b, PgQuery__UpdateStmt *s, struct kl_err *err);
/* Binds a DELETE into b->plan. */
enum kl_rc kl_sql__bind_delete(struct kl_binder *b, PgQuery__DeleteStmt *s, struct kl_err *err);
/* Binds a MERGE into b->plan. */
enum kl_rc kl_sql__bind_merge(struct kl_binder *b, PgQuery__MergeStmt *s, struct kl_err *err);
/* Binds the INSERT action of a MERGE. `values` is the binder of its row scope. */
enum kl_rc kl_sql__bind_insert_action(struct kl_binder *b, struct kl_binder *values,
    const PgQuery__MergeWhenClause *clause, struct kl_plan_insert **ret, struct kl_err *err);
/* Resolves the target table, checks that the caller may write to it, and brings its columns into scope. */
enum kl_rc kl_sql__open_target(struct kl_binder *b, const PgQuery__RangeVar *v, const char *verb, struct kl_err *err);
/* Binds a TRUNCATE of one table into b->plan, as a DELETE plan with `truncate` set. */
enum kl_rc kl_sql__bind_truncate(struct kl_binder *b, const PgQuery__TruncateStmt *s, struct kl_err *err);
/* Binds a SELECT into an existing plan, whose kind becomes KL_PLAN_SELECT. */
enum kl_rc kl_sql__plan_select(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err);
/* Binds a SELECT into a new plan. On success, the caller owns a reference to *ret. */
enum kl_rc kl_sql__new_select(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan **ret, struct kl_err *err);
/* Binds the SELECT of a subscription into an existing plan, whose kind becomes KL_PLAN_SUBSCRIBE. */
enum kl_rc kl_sql__bind_live(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err);
/* Returns true if clients can sort the values of a type by their JSON form (live_order.c). */
bool kl_sql__client_sorts(struct kl_type t);
/* Appends to the select list of s, which must be a copy, the sort keys that it appears to lack. Counts them in
 * *ret_n. */
enum kl_rc kl_sql__add_sort_columns(PgQuery__SelectStmt *s, struct kl_arena *arena, size_t *ret_n, struct kl_err *err);
/* Sets plan->order from the bound plan->query, and completes plan->layout. Its n_sent must include the columns of
 * kl_sql__add_sort_columns. */
enum kl_rc kl_sql__choose_live_order(struct kl_plan *plan, struct kl_err *err);
/* Appends `value` to the select list of s, which must be a copy. Its name is a control character followed by `name`, so
 * that no name in ORDER BY refers to it. */
enum kl_rc kl_sql__append_target(
    PgQuery__SelectStmt *s, PgQuery__Node *value, const char *name, struct kl_arena *arena, struct kl_err *err);
/* Fails if the column is GENERATED ALWAYS, and therefore cannot be assigned a value other than DEFAULT. */
enum kl_rc kl_sql__may_assign(const struct kl_column *c, struct kl_err *err);
/* Checks that the caller may write to t. Views and system tables are rejected before the role is checked. `verb` names
 * the operation in error messages, for example "insert". */
enum kl_rc kl_sql__may_write(struct kl_binder *b, struct kl_table *t, const char *verb, struct kl_err *err);

/* ---- bind_returning.c, bind_conflict.c ---- */
/* Creates plan->write and, except for DELETE, binds the table's CHECK constraints and DEFAULTs. plan->kind must already
 * be set. */
enum kl_rc kl_sql__open_write(struct kl_binder *b, struct kl_err *err);
/* Binds the policy filters of a write. Must be called after all clauses are bound, when it is known whether the
 * statement reads its table (bind_write_policies.c). */
enum kl_rc kl_sql__bind_write_policies(struct kl_binder *b, struct kl_err *err);
/* Creates a policy filter of t that all rows pass, or none, in the arena of b. */
enum kl_rc kl_sql__constant_policy_filter(struct kl_binder *b, const struct kl_table *t, unsigned command, bool passes,
    const struct kl_policy_filter **ret, struct kl_err *err);
struct kl_returning {
    PgQuery__Node **list;
    size_t n;
    PgQuery__WithClause *with;
    struct kl_write_source *joined; /* the open source query if the statement has FROM or USING; otherwise NULL */
};
/* Binds a RETURNING list into plan->write. Does nothing if it is empty. */
enum kl_rc kl_sql__bind_returning(struct kl_binder *b, const struct kl_returning *returning, struct kl_err *err);
/* Binds the ON CONFLICT clause of an INSERT: its target key, and any DO UPDATE assignments and condition. */
enum kl_rc kl_sql__bind_conflict(
    struct kl_binder *b, const PgQuery__InsertStmt *s, struct kl_plan_conflict **ret, struct kl_err *err);

/* ---- bind_set.c ---- */
/* A SET list in which each item assigns a whole column. */
struct kl_set_list {
    /* the value of each item, or NULL for DEFAULT; a multiple-assignment node for (a, b) = (SELECT ..) */
    PgQuery__Node **values;
    uint16_t *cols;
    size_t n;
};
/* Resolves the targets of a SET list. Assignments to parts of a column become one expression for its new value.
 * Rejects system columns, generated values, and columns that are assigned twice. */
enum kl_rc kl_sql__resolve_set(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, struct kl_set_list *ret, struct kl_err *err);
/* Binds the values of a SET list. The entry for DEFAULT is NULL. */
enum kl_rc kl_sql__bind_set_exprs(
    struct kl_binder *b, const struct kl_set_list *set, const struct kl_expr ***ret, struct kl_err *err);

/* ---- bind_source.c ---- */
/* The clauses that UPDATE and DELETE have in common. */
struct kl_change_parts {
    PgQuery__RangeVar *relation;
    struct kl_set_list set;
    PgQuery__Node **from;
    size_t n_from;
    PgQuery__Node *where;
    PgQuery__WithClause *with;
    PgQuery__Node **returning;
    size_t n_returning;
};
/* Returns the number of VALUES rows that have DEFAULT at a position. */
size_t kl_sql__count_defaults(const PgQuery__SelectStmt *s, size_t position);
/* Builds the source query of an INSERT, and sets the plan's lists_defaults (plan/insert_owners.h). */
enum kl_rc kl_sql__insert_source(struct kl_binder *b, const PgQuery__InsertStmt *s, const struct kl_plan_insert *ins,
    PgQuery__SelectStmt **ret, struct kl_err *err);
/* Builds the query that finds the rows of an UPDATE or DELETE and computes their new values:
 *   SELECT assignments FROM target, other tables WHERE ... */
enum kl_rc kl_sql__change_source(
    struct kl_binder *b, const struct kl_change_parts *parts, PgQuery__SelectStmt **ret, struct kl_err *err);

/* ---- vector_search.c: SELECT .. FROM vector_search(..) ---- */
/* Returns true if the only FROM item of s is a call of vector_search(). */
bool kl_sql__is_vector_search(const PgQuery__SelectStmt *s);
/* Rewrites a vector_search() query as ORDER BY a distance with a LIMIT, and binds that into `plan`. */
enum kl_rc kl_sql__plan_vector_search(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    const PgQuery__SelectStmt *s, struct kl_plan *plan, struct kl_err *err);

/* Binds a parsed statement, and records which of its result columns hold a _seq (statement.c). */
enum kl_rc kl_sql__bind_statement(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *n,
    struct kl_plan *plan, struct kl_err *err);
/* Binds the part ctx->step of a parsed statement with a data-modifying WITH (data_cte.c). */
enum kl_rc kl_sql__bind_step(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *statement,
    struct kl_plan *plan, struct kl_err *err);

#endif
