/* Plans a SELECT for the native executor if possible, and otherwise for DuckDB. */
#include "sql/accelerate/accelerate.h"
#include "sql/duckdb/duck_print.h"
#include "sql/statement/write.h"
#include "catalog/pg_relations.h"

/* Binds the policy filter for each scan of a DuckDB plan. If the statement's own conditions would read the whole table,
 * the policy filter may provide a narrower access path. */
static enum kl_rc bind_scan_policies(const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_err *err) {
    for (size_t i = 0; i < plan->duck->n_scans; i++) {
        struct kl_plan_scan *scan = &plan->duck->scans[i];
        const struct kl_access_path *p = &scan->access;
        for (size_t k = 0; k < i; k++) {
            scan->policy_filter =
                plan->duck->scans[k].table == scan->table ? plan->duck->scans[k].policy_filter : scan->policy_filter;
        }
        if (!scan->policy_filter) {
            KL_TRY(kl_sql__bind_policy_filter(ctx, plan, scan->table, KL_POLICY_USE_READ, &scan->policy_filter, err));
        }
        plan->uses |= scan->policy_filter ? scan->policy_filter->uses : 0;
        if (scan->policy_filter && kl_access_reads_all(p) && !p->nearest) {
            struct kl_access_input in = {
                .table = scan->table, .policy_filter = scan->policy_filter, .plan = plan, .arena = &plan->arena};
            struct kl_access_path by_policy;
            KL_TRY(kl_sql__choose_access(&in, &by_policy, err));
            scan->access = kl_access_reads_all(&by_policy) ? *p : by_policy;
        }
    }
    return KL_OK;
}

/* Rejects a DuckDB plan that scans array values, because it would treat them as bytes instead of lists. */
static enum kl_rc check_no_arrays(const struct kl_plan *plan, struct kl_err *err) {
    for (size_t i = 0; i < plan->duck->n_scans; i++) {
        const struct kl_table *t = plan->duck->scans[i].table;
        for (size_t c = 0; t != NULL && c < t->n_cols; c++) {
            if (t->cols[c].type.id == KL_T_ARRAY && !kl_table_is_pg_relation(t)) {
                return kl_fail(
                    err, KL_E_UNSUPPORTED, "array column \"%s\" is not supported in this query", t->cols[c].name);
            }
        }
    }
    return KL_OK;
}

static enum kl_rc bind_duck(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err) {
    kl_sql__plan_reset(plan, KL_PLAN_DUCK);
    plan->n_values = in->n_types;
    enum kl_rc rc = kl_sql__duck_print(ctx, s, in, plan, err);
    if (rc != KL_OK && err && !in->plain) {
        err->position = 0;
    }
    rc = rc == KL_OK ? check_no_arrays(plan, err) : rc;
    return rc == KL_OK ? bind_scan_policies(ctx, plan, err) : rc;
}

/* Tries to bind the query with native joins. Unless the native executor is forced, most errors become
 * KL_E_UNSUPPORTED, so that the translation to DuckDB's SQL reports them and each error has a single wording. */
static enum kl_rc bind_joins(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__SelectStmt *s,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_binder b;
    struct kl_slice inferred = kl_slice(in->inferred, in->inferred ? in->n_types * sizeof(*in->inferred) : 0), before;
    kl_err_clear(err);
    kl_sql__plan_reset(plan, KL_PLAN_SELECT);
    KL_TRY(kl_sql__plan_dup(plan, inferred, &before, err));
    kl_sql__binder_init(&b, ctx, in, plan);
    enum kl_rc rc = kl_sql__bind_joins(&b, s, kl_sql__accelerate, err);
    if (rc != KL_OK && inferred.len > 0) {
        /* restore the inferred parameter types, because the translation to DuckDB's SQL may infer better ones */
        memcpy(in->inferred, before.ptr, before.len);
    }
    /* A missing table is reported as such, because an earlier statement of the request may still create it. */
    return rc == KL_OK || rc == KL_E_NOT_FOUND || ctx->executor == KL_EXECUTOR_NATIVE ? rc : KL_E_UNSUPPORTED;
}

/* Plans a query for which DuckDB was requested. The request does not apply to a query with a locking clause, because
 * only the native executor locks rows. */
static enum kl_rc bind_requested_duck(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    PgQuery__SelectStmt *s, struct kl_plan *plan, struct kl_err *err) {
    kl_err_clear(err);
    KL_TRY(bind_duck(ctx, in, s, plan, err));
    if (!(plan->uses & KL_USES_LOCKS)) {
        return KL_OK;
    }
    struct kl_sql_ctx automatic = *ctx;
    automatic.executor = KL_EXECUTOR_AUTO;
    kl_sql__plan_reset(plan, KL_PLAN_SELECT);
    return kl_sql__plan_select(&automatic, in, s, plan, err);
}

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
        /* The query requests deleted rows that are still retained. Only the native executor can read them. */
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
    bool duck = ctx->executor == KL_EXECUTOR_EXPORT && !in->internal;
    if (rc == KL_OK && !duck) {
        return kl_sql__accelerate_select(&b, err);
    }
    if (rc == KL_E_UNSUPPORTED && !duck && !in->internal) {
        rc = bind_joins(ctx, in, s, plan, err);
    }
    if (duck && (rc == KL_OK || rc == KL_E_UNSUPPORTED)) {
        return bind_requested_duck(ctx, in, s, plan, err);
    }
    if (rc != KL_E_UNSUPPORTED || ctx->executor == KL_EXECUTOR_NATIVE || in->internal) {
        return rc;
    }
    kl_err_clear(err);
    return bind_duck(ctx, in, s, plan, err);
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

enum kl_rc kl_sql__bind_subplan(struct kl_binder *b, PgQuery__SelectStmt *s, struct kl_plan **ret, struct kl_err *err) {
    struct kl_query_input in = *b->in;
    in.unordered = true;
    in.declared = true;
    return kl_sql__new_select(b->ctx, &in, s, ret, err);
}
