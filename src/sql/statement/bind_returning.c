/* Binds the parts that all writes share: CHECK constraints, DEFAULTs and RETURNING. */
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_rows.h"
#include "sql/statement/write.h"

enum kl_rc kl_sql__open_write(struct kl_binder *b, struct kl_err *err) {
    struct kl_plan_write *write = KL_ARENA_NEW(b->eb.arena, struct kl_plan_write);
    KL_TRY_ALLOC(write, err);
    b->plan->write = write;
    write->skips_unvalidated_checks = b->ctx->skips_triggers && !b->ctx->keeps_checks;
    if (b->plan->kind == KL_PLAN_DELETE) {
        return KL_OK;
    }
    KL_TRY(kl_sql__bind_checks(b, write, err));
    return kl_sql__bind_defaults(b, write, err);
}

/* Binds the list with `scope`, which is b or the binder of a row scope. */
static enum kl_rc bind_list(
    struct kl_binder *b, struct kl_binder *scope, const struct kl_returning *returning, struct kl_err *err) {
    struct kl_outputs o = {0};
    if (b->plan->kind == KL_PLAN_INSERT) {
        scope->inserted_name = b->has_alias ? b->alias.ptr : b->table->name;
    }
    KL_TRY(kl_sql__bind_outputs(scope, returning->list, returning->n, &o, err));
    b->plan->write->returning = o.exprs;
    b->plan->write->ret_cols = o.cols;
    b->plan->write->n_returning = o.n;
    return KL_OK;
}

/* Binds a list that may have subqueries, whole rows or columns of joined tables. */
static enum kl_rc bind_in_row_scope(struct kl_binder *b, const struct kl_returning *returning, struct kl_err *err) {
    __attribute__((cleanup(kl_row_scope__deinit))) struct kl_row_scope row = {0};
    KL_TRY(kl_row_scope__open(&row, b, returning->with, err));
    KL_TRY(kl_row_scope__add_row(&row, b->has_alias ? b->alias.ptr : NULL));
    if (returning->joined != NULL) {
        KL_TRY(kl_row_scope__add_source(&row, returning->joined, 1));
    }

    row.stmt.target_list = returning->list;
    row.stmt.n_target_list = returning->n;
    KL_TRY(kl_scope__expand_row_stars(row.scope));
    const struct kl_returning expanded = {.list = row.scope->stmt->target_list, .n = row.scope->stmt->n_target_list};
    KL_TRY(bind_list(b, &row.scope->binder, &expanded, err));

    struct kl_plan_write *write = b->plan->write;
    struct kl_select result = {.output = write->returning, .cols = write->ret_cols, .n_output = write->n_returning};
    KL_TRY(kl_sql__output_oid_names(&row.scope->binder, &result, err));
    write->returning = result.output;
    write->ret_cols = result.cols;
    KL_TRY(kl_row_scope__convert(&row, write->returning, write->n_returning));
    return kl_row_scope__close(&row, "RETURNING");
}

enum kl_rc kl_sql__bind_returning(struct kl_binder *b, const struct kl_returning *returning, struct kl_err *err) {
    if (returning->n == 0) {
        return KL_OK;
    }
    for (size_t i = 0; i < returning->n; i++) {
        const PgQuery__ResTarget *target = returning->list[i]->res_target;
        if (kl_sql__has_aggregate(target->val)) {
            return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR, kl_sql__at(b, target->location),
                "aggregate functions are not allowed in RETURNING");
        }
    }

    /* A row scope is used only if the list needs it, because it is slower to bind. */
    if (returning->joined == NULL) {
        enum kl_rc rc = bind_list(b, b, returning, err);
        if (rc != KL_E_UNSUPPORTED) {
            return rc;
        }
        kl_err_clear(err);
    }
    return bind_in_row_scope(b, returning, err);
}
