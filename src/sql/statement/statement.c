/* From text over PostgreSQL's parser to a plan: one function a kind of statement. */
#include "sql/statement/write.h"

static enum kl_rc bind_node(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *n,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_binder b;
    if (ctx->live) {
        return n->node_case == PG_QUERY__NODE__NODE_SELECT_STMT
                   ? kl_sql__bind_live(ctx, in, n->select_stmt, plan, err)
                   : kl_fail(err, KL_E_INVALID_SQL, "A subscription needs one SELECT statement");
    }
    kl_sql__binder_init(&b, ctx, in, plan);
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_SELECT_STMT:
        return kl_sql__plan_select(ctx, in, n->select_stmt, plan, err);
    case PG_QUERY__NODE__NODE_INSERT_STMT:
        return kl_sql__bind_insert(&b, n->insert_stmt, err);
    case PG_QUERY__NODE__NODE_UPDATE_STMT:
        return kl_sql__bind_update(&b, n->update_stmt, err);
    case PG_QUERY__NODE__NODE_DELETE_STMT:
        return kl_sql__bind_delete(&b, n->delete_stmt, err);
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
        return kl_sql__bind_truncate(&b, n->truncate_stmt, err);
    default:
        return kl_fail(err, KL_E_UNSUPPORTED, "this statement is not available in this version");
    }
}

enum kl_rc kl_sql__bind_query(
    const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(in->text, in->plain, &tree, err));
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    enum kl_rc rc = tree->n_stmts == 1 && tree->stmts[0]->stmt
                        ? bind_node(ctx, in, tree->stmts[0]->stmt, plan, err)
                        : kl_fail(err, KL_E_INVALID_SQL, "expected one statement, got %zu", tree->n_stmts);
    pg_query__parse_result__free_unpacked(tree, NULL);
    if (rc == KL_OK && in->inferred) {
        struct kl_slice kept;
        rc = kl_sql__plan_dup(plan, kl_slice(in->inferred, in->n_types * sizeof(*in->inferred)), &kept, err);
        plan->inferred = (const void *)kept.ptr;
    }
    if (rc != KL_OK) {
        kl_plan_unref(plan);
        return rc;
    }
    *ret = plan;
    return KL_OK;
}
