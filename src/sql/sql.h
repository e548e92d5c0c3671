/* Turns SQL text into plans.
 *
 *   text --kl_sql_split--> statements --kl_sql_bind--> plan (shared, immutable) + values (for this execution)
 *
 * kl_sql_bind scans a statement and replaces its literals with parameters. It looks up the resulting fingerprint in the
 * caller's plan cache. On a miss, KalamDB's own statements are parsed by a recursive-descent parser, and all others by
 * PostgreSQL's parser. The binder then resolves names, types and permissions against one catalog snapshot. No later
 * stage sees a parse tree. If the fingerprint cannot be planned with parameters in place of the literals, the statement
 * is planned again from its original text, so that error messages and positions refer to what the caller wrote.
 *
 * A plan is valid for one catalog version. Executors check the table's identity and version again where necessary, such
 * as on the writer thread. */
#ifndef KL_SQL_H
#define KL_SQL_H

#include "sql/bind/bind.h"
#include "sql/command/command.h"
#include "sql/statement/statement.h"

/* Binds one statement. The caller releases *ret with kl_bound_release. `params` holds the values of $1, $2 and so on;
 * those with KL_VAL_FROM_JSON are converted to the type of their context. Returns KL_E_INVALID_PARAMETER if a
 * parameter has no value. Unused values are allowed, because all statements of a request share them;
 * kl_sql_check_params checks them against the whole request. */
enum kl_rc kl_sql_bind(const struct kl_sql_ctx *ctx, struct kl_slice stmt, const struct kl_val *params, size_t n_params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err);
/* Returns true if the statement is one of KalamDB's own commands rather than a query or DML. For EXECUTE AS USER, tests
 * the wrapped statement. */
bool kl_sql_is_command(struct kl_slice stmt);
/* Parses EXECUTE AS USER 'name' (statement) without binding it, so that the caller can create the session to run it in.
 * The name may be a parameter. Sets *ret_user to the name and *ret_inner to the wrapped statement. For any other
 * statement, returns KL_OK with a NULL ret_user->ptr. */
enum kl_rc kl_sql_execute_as(struct kl_slice stmt, struct kl_params params, struct kl_arena *arena,
    struct kl_slice *ret_user, struct kl_slice *ret_inner, struct kl_err *err);
/* Sets *ret_inner to the statement inside EXECUTE AS ALL USERS (statement), or its ptr to NULL for other statements.
 * kl_sql_execute_as and kl_sql_bind reject this form, so it works only where the caller unwraps it. */
enum kl_rc kl_sql_execute_as_all(struct kl_slice stmt, struct kl_slice *ret_inner, struct kl_err *err);
/* Appends the statement EXECUTE AS USER 'user' (inner). This is the inverse of kl_sql_execute_as. */
void kl_sql_as_text(struct kl_slice user, struct kl_slice inner, struct kl_buf *out);
/* Binds the query of a subscription, SELECT or SUBSCRIBE TO, into a plan of kind KL_PLAN_SUBSCRIBE. The caller releases
 * *ret with kl_bound_release. A query for columns of one table, with a condition that depends only on the row,
 * sets plan->live. Any other SELECT sets plan->query, which is run again with the same values when the rows that it
 * reads change. Queries that differ only in literals share a plan through ctx->cache. Column names may be qualified as
 * ns.table.col.
 *
 * Rejects queries whose result can change without a row change (clock or random functions), queries on system tables,
 * and queries that read no table. Errors are KL_E_INVALID_SQL, KL_E_UNSUPPORTED, KL_E_PERMISSION_DENIED and
 * KL_E_NOT_FOUND. */
enum kl_rc kl_sql_bind_live(const struct kl_sql_ctx *ctx, struct kl_slice query, const struct kl_params *params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err);
/* Appends the SELECT text of a subscription for display, with `vals` written as literals. To bind it again, pass
 * p->text with the first p->n_values values as parameters instead, because a literal may have another type. */
void kl_sql_live_text(const struct kl_plan *p, const struct kl_val *vals, size_t n_vals, struct kl_buf *out);

#endif
