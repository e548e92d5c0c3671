/* Shared by the files of statement/: each kind of statement, and the parts that several of them have. */
#ifndef KL_SQL_STATEMENT_WRITE_H
#define KL_SQL_STATEMENT_WRITE_H

#include "sql/bind/binder.h"
#include "sql/statement/statement.h"

/* ---- the statements ---- */
enum kl_rc kl_sql__bind_insert(struct kl_binder *b, PgQuery__InsertStmt *s, struct kl_err *err);
enum kl_rc kl_sql__bind_update(struct kl_binder *b, PgQuery__UpdateStmt *s, struct kl_err *err);
enum kl_rc kl_sql__bind_delete(struct kl_binder *b, PgQuery__DeleteStmt *s, struct kl_err *err);
enum kl_rc kl_sql__bind_truncate(struct kl_binder *b, const PgQuery__TruncateStmt *s, struct kl_err *err);
/* A SELECT: fills the plan, kind SELECT or DUCK. */
enum kl_rc kl_sql__plan_select(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err);
/* The same as a plan of its own, and one inside a writing statement, over its values; that in any order unless it says
 * one. */
enum kl_rc kl_sql__new_select(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_subplan(struct kl_binder *b, PgQuery__SelectStmt *s, struct kl_plan **ret, struct kl_err *err);
/* The SELECT of a subscription: fills the plan, kind SUBSCRIBE. */
enum kl_rc kl_sql__bind_live(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err);
/* live_order.c: the directions of its ORDER BY; for a query that runs again all of plan->order, which may add hidden
 * columns to s, a copy. */
enum kl_rc kl_sql__order_new(
    const PgQuery__SelectStmt *s, struct kl_arena *arena, struct kl_live_order **ret, struct kl_err *err);
enum kl_rc kl_sql__order_again(struct kl_plan *plan, PgQuery__SelectStmt *s, struct kl_err *err);
/* Returns a select list entry for `key`, named _order_<number>, or NULL if the arena is full. */
PgQuery__Node *kl_sql__hidden_target(struct kl_arena *arena, PgQuery__Node *key, size_t number);
/* Views and system tables are closed, then the role. verb: "insert". */
enum kl_rc kl_sql__may_assign(const struct kl_column *c, struct kl_err *err); /* a value other than DEFAULT */
enum kl_rc kl_sql__may_write(struct kl_binder *b, struct kl_table *t, const char *verb, struct kl_err *err);

/* ---- bind_returning.c, bind_conflict.c ---- */
/* Makes plan->write, with the CHECK constraints and the DEFAULTs of what is written. plan->kind is set. */
enum kl_rc kl_sql__open_write(struct kl_binder *b, struct kl_err *err);
/* After all else, when it is known whether the statement reads its table (bind_guards.c). */
enum kl_rc kl_sql__bind_guards(struct kl_binder *b, struct kl_err *err);
enum kl_rc kl_sql__bind_returning(struct kl_binder *b, PgQuery__Node *const *list, size_t n, struct kl_err *err);
enum kl_rc kl_sql__bind_conflict(
    struct kl_binder *b, const PgQuery__OnConflictClause *o, struct kl_plan_conflict **ret, struct kl_err *err);
/* SET lists: the columns, each once and none of the key; what one of them is given, out of (a, b) =
 * (1, 2) too; all of it as native expressions, NULL for DEFAULT. */
enum kl_rc kl_sql__bind_set_cols(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, uint16_t **ret, struct kl_err *err);
enum kl_rc kl_sql__set_value(
    struct kl_binder *b, const PgQuery__ResTarget *r, const PgQuery__Node **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_set_exprs(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, const struct kl_expr ***ret, struct kl_err *err);

/* ---- bind_source.c ---- */
/* What UPDATE and DELETE have in common. */
struct kl_change_parts {
    const char *verb; /* UPDATE */
    const PgQuery__RangeVar *relation;
    PgQuery__Node **set, **from;
    size_t n_set, n_from;
    PgQuery__Node *where;
    PgQuery__WithClause *with;
    PgQuery__Node **returning;
    size_t n_returning;
};
/* The query of INSERT ... SELECT, in which * leaves out _seq and _deleted; and its width. */
enum kl_rc kl_sql__insert_source(struct kl_binder *b, const PgQuery__InsertStmt *s, const struct kl_plan_insert *ins,
    PgQuery__SelectStmt **ret, size_t *ret_width, struct kl_err *err);
/* SELECT target._seq, assignments FROM target, others WHERE ... */
enum kl_rc kl_sql__change_source(struct kl_binder *b, const struct kl_change_parts *parts, const uint16_t *set_cols,
    PgQuery__SelectStmt **ret, struct kl_err *err);

/* ---- vector_search.c: SELECT .. FROM vector_search(..) ---- */
bool kl_sql__is_vector_search(const PgQuery__SelectStmt *s);
enum kl_rc kl_sql__plan_vector_search(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    const PgQuery__SelectStmt *s, struct kl_plan *plan, struct kl_err *err);

#endif
