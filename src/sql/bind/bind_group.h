/* Binds the stages of a SELECT between WHERE and ORDER BY: aggregates, GROUP BY, HAVING, windows and DISTINCT
 * (exec/stages.h). Used by bind_select.c and bind_func.c. */
#ifndef KL_SQL_BIND_BIND_GROUP_H
#define KL_SQL_BIND_BIND_GROUP_H

#include "sql/bind/binder.h"
#include "sql/exec/stages.h"

#define KL_RESULTS_MAX 256 /* maximum number of aggregates in a query, and separately of window functions */

/* State in kl_binder.stages while the clauses that may call aggregates and window functions are being bound. */
struct kl_stage_binder {
    const PgQuery__SelectStmt *select;
    /* true if aggregates or window functions, respectively, are not allowed in the current expression */
    bool no_aggregates, no_windows;
    struct kl_window *windows;
    size_t n_windows;
};

/* ---- bind_group.c ---- */
/* Sets up b->stages for a SELECT. Must be called before the select list is bound. */
enum kl_rc kl_sql__begin_stages(struct kl_binder *b, const PgQuery__SelectStmt *s, struct kl_err *err);
/* Binds DISTINCT, HAVING and GROUP BY, and sets the aggregates and stages of `sel`. The outputs and ORDER BY keys of
 * `sel` must already be bound. If the query has no ORDER BY, a default order may be added. */
enum kl_rc kl_sql__bind_stages(struct kl_binder *b, struct kl_select *sel, struct kl_err *err);
/* Returns true if every result row corresponds to one row of FROM, that is, if there is no aggregation or DISTINCT. */
static inline bool kl_sql__preserves_rows(const struct kl_select *sel) {
    return sel->n_aggs == 0 && (sel->stages == NULL || (!sel->stages->grouped && sel->stages->distinct.n_keys == 0));
}

/* ---- bind_aggregate.c ---- */
/* Returns true if the call names a native aggregate function, and stores its kind in *ret. */
bool kl_sql__aggregate_kind(const PgQuery__FuncCall *f, enum kl_agg_kind *ret);
/* Binds an aggregate call and adds it to b->aggs, unless an identical call is already there. *ret is a node that reads
 * the aggregate's result. */
enum kl_rc kl_sql__bind_aggregate(
    struct kl_binder *b, const PgQuery__FuncCall *f, enum kl_agg_kind kind, struct kl_expr **ret, struct kl_err *err);
/* Binds a call with OVER. The result node has the temporary index 2 * KL_RESULTS_MAX plus the window's number, until
 * kl_sql__bind_stages assigns the final one. */
enum kl_rc kl_sql__bind_window(
    struct kl_binder *b, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err);
/* Returns true if two expressions are structurally equal, and therefore have the same value for every row. Two NULL
 * pointers are equal. */
bool kl_sql__same_expr(const struct kl_expr *a, const struct kl_expr *b);
/* Returns true if the first n keys of both lists have the same expressions, directions and NULL ordering. */
bool kl_sql__same_order(const struct kl_order_key *a, const struct kl_order_key *b, size_t n);

/* ---- bind_func.c ---- */
/* Binds an argument that is converted to JSON. Unlike the operands of other native expressions, it may be a whole
 * row. */
enum kl_rc kl_sql__bind_as_json(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);
/* Binds the argument of count(), for which only nullness matters. A whole-row argument therefore need not be built. */
enum kl_rc kl_sql__bind_counted(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err);

#endif
