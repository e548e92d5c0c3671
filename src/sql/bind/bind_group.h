/* Binding what a SELECT does between WHERE and ORDER BY (exec/stages.h): for bind_select.c and bind_func.c. */
#ifndef KL_SQL_BIND_BIND_GROUP_H
#define KL_SQL_BIND_BIND_GROUP_H

#include "sql/bind/binder.h"
#include "sql/exec/stages.h"

#define KL_RESULTS_MAX 256 /* aggregates of a query; its window functions likewise */

/* b->stages, while the clauses that may call aggregates and window functions are bound. */
struct kl_stage_binder {
    const PgQuery__SelectStmt *select;
    bool no_aggregates, no_windows; /* in the expression at hand */
    struct kl_window *windows;
    size_t n_windows;
};

/* What array_agg gives: JSON in a text, which clients see as an array. No operator or function takes it as that. */
static inline bool kl_expr__is_array(const struct kl_expr *e) {
    return e->type.id == KL_T_TEXT && kl_pg_is_array(e->type);
}

/* ---- bind_group.c ---- */
/* Before the select list is bound. */
enum kl_rc kl_sql__begin_stages(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err);
/* When sel has its outputs and the keys of ORDER BY: sets its aggregates and stages, and may give it an order. */
enum kl_rc kl_sql__bind_stages(struct kl_binder *b, struct kl_select *sel, struct kl_err *err);
/* Each row of the result is one row of FROM. */
static inline bool kl_sql__keeps_rows(const struct kl_select *sel) {
    return sel->n_aggs == 0 && (sel->stages == NULL || (!sel->stages->grouped && sel->stages->distinct.n_keys == 0));
}

/* ---- bind_aggregate.c ---- */
bool kl_sql__aggregate_kind(const PgQuery__FuncCall *f, enum kl_agg_kind *ret);
enum kl_rc kl_sql__bind_aggregate(
    struct kl_binder *b, const PgQuery__FuncCall *f, enum kl_agg_kind kind, struct kl_expr **ret, struct kl_err *err);
/* A call with OVER. Until kl_sql__bind_stages its result has the index 2 * KL_RESULTS_MAX + its number. */
enum kl_rc kl_sql__bind_window(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
/* Whether both have the same value for every row, as far as their form tells. Two NULLs are the same. */
bool kl_sql__same_expr(const struct kl_expr *a, const struct kl_expr *b);
/* Whether the first n keys of both are the same, and in the same direction. */
bool kl_sql__same_order(const struct kl_order_key *a, const struct kl_order_key *b, size_t n);

/* ---- bind_func.c ---- */
/* An argument that becomes JSON: it may be a whole row or an array, which no other native expression takes. */
enum kl_rc kl_sql__bind_as_json(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
enum kl_rc kl_sql__bind_array_to_json(
    struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* Any COALESCE; also that of an array and an empty one. */
enum kl_rc kl_sql__bind_coalesce(
    struct kl_binder *b, const PgQuery__CoalesceExpr *c, struct kl_expr **ret, struct kl_err *err);
/* The argument of count(), of which only NULL or not matters. */
enum kl_rc kl_sql__bind_counted(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* The relation whose whole row the node is; NULL: it is something else. */
const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n);

#endif
