/* Binds the parts that INSERT, UPDATE and DELETE share: CHECK constraints, DEFAULTs and RETURNING. */
#include "sql/statement/write.h"

/* Binds a nonempty RETURNING list into *write. Aggregates are rejected. */
static enum kl_rc bind_list(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, struct kl_plan_write *write, struct kl_err *err) {
    struct kl_outputs o = {0};
    for (size_t i = 0; i < n; i++) {
        if (kl_sql__has_aggregate(list[i]->res_target->val)) {
            return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR,
                kl_sql__at(b, list[i]->res_target->location), "aggregate functions are not allowed in RETURNING");
        }
    }
    enum kl_rc rc = kl_sql__bind_outputs(b, list, n, &o, err);
    if (rc == KL_E_UNSUPPORTED) {
        kl_err_prefix(err, "RETURNING");
    }
    KL_TRY(rc);
    write->returning = o.exprs;
    write->ret_cols = o.cols;
    write->n_returning = o.n;
    return KL_OK;
}

enum kl_rc kl_sql__open_write(struct kl_binder *b, struct kl_err *err) {
    struct kl_plan_write *write = KL_ARENA_NEW(b->eb.arena, struct kl_plan_write);
    if (!write) {
        return kl_sql__no_memory(err);
    }
    b->plan->write = write;
    write->skips_unvalidated_checks = b->ctx->skips_triggers;
    if (b->plan->kind == KL_PLAN_DELETE) {
        return KL_OK;
    }
    KL_TRY(kl_sql__bind_checks(b, write, err));
    return kl_sql__bind_defaults(b, write, err);
}

enum kl_rc kl_sql__bind_returning(struct kl_binder *b, PgQuery__Node *const *list, size_t n, struct kl_err *err) {
    return n > 0 ? bind_list(b, list, n, b->plan->write, err) : KL_OK;
}
