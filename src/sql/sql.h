/* From text to plan.
 *
 *   text --kl_sql_split--> statements --kl_sql_bind--> plan (shared, immutable) + values (of this execution)
 *
 * kl_sql_bind scans the statement, replaces literals by parameters, which gives its shape, and looks the shape up in
 * the caller's plan cache. On a miss KalamDB's own statements go through a recursive-descent parser, everything else
 * through PostgreSQL's parser; the binder resolves names, types and permissions against one catalog snapshot. Nothing
 * after the binder sees a parse tree. When the shape cannot be planned with parameters in place of its literals, or
 * fails, the statement is planned again as it was written, so that messages and positions are about what the caller
 * wrote.
 *
 * A plan is valid for one catalog version; executors compare table identity and version again where it matters
 * (writers). */
#ifndef KL_SQL_H
#define KL_SQL_H

#include "sql/bind/bind.h"
#include "sql/command/command.h"
#include "sql/duckdb/duck_print.h"
#include "sql/statement/statement.h"

/* params: $1.. ; strings are KL_VAL_UNKNOWN text, JSON arrays and objects too. KL_E_INVALID_PARAMETER when a $n has no
 * value. Values may be left over, since the statements of a request share them: kl_sql_check_params looks at its whole
 * text. */
enum kl_rc kl_sql_bind(const struct kl_sql_ctx *ctx, struct kl_slice stmt, const struct kl_val *params, size_t n_params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err);
/* Whether it is one of KalamDB's own statements, also inside EXECUTE AS USER: not a query, no change of rows. */
bool kl_sql_is_command(struct kl_slice stmt);
/* The name inside EXECUTE AS USER 'name' (...), without binding, so that the caller can make the session it runs with:
 * ret_user.ptr NULL when the statement is none. The name may be a parameter. ret_inner is the wrapped statement. */
enum kl_rc kl_sql_execute_as(struct kl_slice stmt, struct kl_params params, struct kl_arena *arena,
    struct kl_slice *ret_user, struct kl_slice *ret_inner, struct kl_err *err);
/* And such a statement again. */
void kl_sql_as_text(struct kl_slice user, struct kl_slice inner, struct kl_buf *out);
/* The query of a subscription: SELECT .. or SUBSCRIBE TO ..; plan kind SUBSCRIBE. One table, its columns and a native
 * condition make plan->live; any other SELECT plan->query, to be run again when what it reads has changed, with the
 * same values. Texts that differ in literals share a plan through ctx->cache. Refused is what changes without a change
 * of rows (clock, chance), system tables, and what reads no table: KL_E_INVALID_SQL, KL_E_UNSUPPORTED,
 * KL_E_PERMISSION_DENIED, KL_E_NOT_FOUND. Names may be qualified ns.table.col. */
enum kl_rc kl_sql_bind_live(const struct kl_sql_ctx *ctx, struct kl_slice query, const struct kl_params *params,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err);
/* The SELECT of a subscription as text, with its values in place. */
void kl_sql_live_text(const struct kl_plan *p, const struct kl_val *vals, size_t n_vals, struct kl_buf *out);
/* EXPLAIN: lines of text, newline-separated: executor, access path with the index chosen, filter, sort, what DuckDB is
 * asked; names and conditions as the caller wrote them. Nothing of the rows. */
void kl_sql_explain(const struct kl_plan *p, struct kl_buf *out);

#endif
