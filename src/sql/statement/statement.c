/* Parses a statement with PostgreSQL's parser, and dispatches it to the binder for its kind. */
#include "sql/statement/write.h"
#include "sql/bind/routine.h"

/* Calls the binder for the statement's kind. For a subscription, only SELECT is accepted. */
static enum kl_rc bind_node(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *n,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_binder b;
    if (ctx->live) {
        if (n->node_case == PG_QUERY__NODE__NODE_SELECT_STMT) {
            return kl_sql__bind_live(ctx, in, n->select_stmt, plan, err);
        }
        return kl_fail(err, KL_E_INVALID_SQL, "a subscription requires a single SELECT statement");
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

/* Copies into the plan the list of result columns that hold a _seq. */
static enum kl_rc keep_seq_outputs(
    struct kl_plan *plan, const struct kl_seq_output *list, size_t n, struct kl_err *err) {
    struct kl_seq_output *copy = KL_ARENA_ARRAY(&plan->arena, struct kl_seq_output, n + 1);
    if (copy == NULL) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < n; i++) {
        copy[i] = list[i];
        if (list[i].name != NULL && (copy[i].name = kl_arena_printf(&plan->arena, "%s", list[i].name)) == NULL) {
            return kl_sql__no_memory(err);
        }
    }
    plan->seq_outputs = copy;
    plan->n_seq_outputs = n;
    return KL_OK;
}

enum kl_rc kl_sql__bind_statement(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *n,
    struct kl_plan *plan, struct kl_err *err) {
    struct kl_seq_outputs seq;
    struct kl_arena scratch;
    kl_arena_init(&scratch, 0);
    enum kl_rc rc = kl_sql__track_seq(ctx, in, n, &scratch, &seq, err);
    if (rc == KL_OK) {
        rc = bind_node(ctx, in, n, plan, err);
    }
    if (rc == KL_OK && plan->write != NULL) {
        rc = kl_sql__bind_write_triggers(ctx, plan, err);
    }
    if (rc == KL_OK) {
        rc = keep_seq_outputs(plan, seq.result, seq.n_result, err);
    }
    if (rc == KL_OK && plan->kind == KL_PLAN_INSERT && plan->write->query != NULL) {
        rc = keep_seq_outputs(plan->write->query, seq.source, seq.n_source, err);
    }
    kl_arena_deinit(&scratch);
    return rc;
}

enum kl_rc kl_sql__bind_query(
    const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(in->text, in->plain, &tree, err));
    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    enum kl_rc rc;
    if (tree->n_stmts != 1 || tree->stmts[0]->stmt == NULL) {
        rc = kl_fail(err, KL_E_INVALID_SQL, "expected one statement, got %zu", tree->n_stmts);
    } else if (ctx->step != NULL) {
        rc = kl_sql__bind_step(ctx, in, tree->stmts[0]->stmt, plan, err);
    } else {
        rc = kl_sql__bind_statement(ctx, in, tree->stmts[0]->stmt, plan, err);
    }
    pg_query__parse_result__free_unpacked(tree, NULL);
    if (rc == KL_OK) {
        /* fail if the time or memory budget ran out during binding, because optional parts of the plan may then be
         * missing */
        rc = kl_sql__work(0, err);
    }
    if (rc == KL_OK && in->inferred) {
        struct kl_slice copy;
        rc = kl_sql__plan_dup(plan, kl_slice(in->inferred, in->n_types * sizeof(*in->inferred)), &copy, err);
        plan->inferred = (const void *)copy.ptr;
    }
    if (rc != KL_OK) {
        kl_plan_unref(plan);
        return rc;
    }
    *ret = plan;
    return KL_OK;
}
