/* Binds the statements that PostgreSQL's parser reads: SELECT, INSERT, UPDATE, DELETE, MERGE and TRUNCATE. The
 * functions may be called on any thread. */
#ifndef KL_SQL_STATEMENT_STATEMENT_H
#define KL_SQL_STATEMENT_STATEMENT_H

#include "sql/bind/bind.h"

/* Parses and binds the statement in in->text. If ctx->live is set, the result is a subscription plan. On success, the
 * caller owns a reference to the plan in *ret. */
enum kl_rc kl_sql__bind_query(
    const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan **ret, struct kl_err *err);

/* One step of a statement whose WITH list modifies rows (data_cte.c). It is a WITH item that modifies rows or that
 * several steps read, or the main statement, which is the last step. */
struct kl_sql_step {
    struct kl_slice name;        /* name of the WITH item; empty for the last step */
    const struct kl_slice *cols; /* column names declared for the WITH item */
    size_t n_cols;
    const struct kl_with_list *list;
    size_t position; /* index of the item in the WITH list, or the number of items for the last step */
};
/* Splits a statement whose WITH list modifies rows into steps that run in order. The steps are allocated in `arena`.
 * Sets *ret_n to 0 for any other statement. To bind a step, bind the whole statement with kl_sql_ctx.step set. */
enum kl_rc kl_sql_steps(struct kl_slice stmt, struct kl_sql_budget *budget, struct kl_arena *arena,
    struct kl_sql_step **ret, size_t *ret_n, struct kl_err *err);
/* Creates a table definition with this ID for the rows that the plan of a step returns. The caller owns one reference
 * to *ret. Sets it to NULL if later steps do not read the rows; a read-only WITH item then need not run. */
enum kl_rc kl_sql_cte_result_table(
    const struct kl_sql_step *step, const struct kl_plan *p, uint32_t id, struct kl_table **ret, struct kl_err *err);

#endif
