/* Shared by the files beside sql.h. */
#ifndef KL_SQL_STMT_H
#define KL_SQL_STMT_H

#include "sql/plan/shape.h"
#include "sql/sql.h"

/* By shape, else as written, and from the cache where it is: for what PostgreSQL's parser reads. */
enum kl_rc kl_sql__bind_text(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err);
/* EXPLAIN [ANALYZE] [VERBOSE] statement, EXPLAIN (option, ...) statement. ret_inner borrows from stmt. */
enum kl_rc kl_sql__explain_options(
    struct kl_slice stmt, enum kl_explain *ret, struct kl_slice *ret_inner, struct kl_err *err);
/* Takes AS OF .. off the end of a statement. *ret_us: its moment; 0: it has none. */
enum kl_rc kl_sql__cut_as_of(const struct kl_sql_ctx *ctx, struct kl_slice *stmt, struct kl_params params,
    struct kl_arena *arena, int64_t *ret_us, struct kl_err *err);
/* For a statement that has failed with rc: says where AS OF may stand, if it has one. */
enum kl_rc kl_sql__refuse_as_of(struct kl_slice stmt, bool live, enum kl_rc rc, struct kl_err *err);
/* Notes in the plan of a live query where its text has values, so that each subscription can be shown its own. */
enum kl_rc kl_sql__live_text_keep(
    struct kl_plan *p, struct kl_slice stmt, const struct kl_shape *shape, struct kl_err *err);
/* For the session of an agent, after the statement was bound into b with the code `bound`: refuses what the token does
 * not allow, and binds what only its scopes do. The caller releases b->plan on an error. */
enum kl_rc kl_sql__bind_for_agent(const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_params params,
    enum kl_rc bound, struct kl_bound *b, struct kl_err *err);

#endif
