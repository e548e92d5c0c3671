/* Plans a SELECT. The planner for a single table is tried first, because it is faster than the general one. */
#include "sql/accelerate/accelerate.h"
#include "sql/statement/write.h"

enum kl_rc kl_sql__plan_select(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_binder b;
    if (s->into_clause) {
        return kl_sql__unavailable(err, "SELECT INTO");
    }
    if (kl_sql__is_vector_search(s)) {
        return kl_sql__plan_vector_search(ctx, in, s, plan, err);
    }
    kl_sql__binder_init(&b, ctx, in, plan);
    if (kl_sql__selects_deleted(s) && !in->internal) {
        /* The query requests deleted rows that are still retained. */
        b.tombstones = true;
        KL_TRY(kl_sql__bind_select(&b, s, err));
        if (plan->policy_filter != NULL) {
            /* Policies forbid reading deleted rows. Otherwise a user who joins a chat room, for example, could read
             * messages that were deleted earlier. */
            return kl_fail(err, KL_E_PERMISSION_DENIED,
                "deleted rows of table %s cannot be read under its policies; remove _deleted from the query",
                b.table->qualified.ptr);
        }
        enum kl_table_type type = b.table->type;
        if (type == KL_TABLE_USER || type == KL_TABLE_SHARED) {
            return KL_OK;
        }
        return kl_fail(err, KL_E_UNSUPPORTED, "deleted rows are retained only in USER and SHARED tables");
    }
    KL_TRY(kl_sql__check_deleted_select(&b, s, err));
    enum kl_rc rc = kl_sql__bind_select(&b, s, err);
    if (rc == KL_OK) {
        return kl_sql__accelerate_select(&b, err);
    }
    if (rc != KL_E_UNSUPPORTED || in->internal) {
        return rc;
    }

    kl_err_clear(err);
    kl_sql__plan_reset(plan, KL_PLAN_SELECT);
    kl_sql__binder_init(&b, ctx, in, plan);
    return kl_sql__bind_joins(&b, s, kl_sql__accelerate, err);
}

enum kl_rc kl_sql__new_select(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan **ret, struct kl_err *err) {
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    enum kl_rc rc = kl_sql__plan_select(ctx, in, s, plan, err);
    if (rc != KL_OK) {
        kl_plan_unref(plan);
        return rc;
    }
    *ret = plan;
    return KL_OK;
}
