/* Binds MERGE (plan/merge.h). Its source query is `source [LEFT] JOIN target ON condition`, and its WHEN clauses are
 * bound in a row scope over that query (write_scope.h). */
#include "auth/privilege.h"
#include "sql/bind/postgres_rules.h"
#include "sql/plan/merge.h"
#include "sql/statement/write.h"

#define ACTIONS_MAX 100

static bool is_matched(const PgQuery__MergeWhenClause *clause) {
#if PG_VERSION_NUM >= 170000
    return clause->match_kind == PG_QUERY__MERGE_MATCH_KIND__MERGE_WHEN_MATCHED;
#else
    return clause->matched;
#endif
}

/* Checks the form of the statement, and sets *ret_has_unmatched if it has a WHEN NOT MATCHED clause. */
static enum kl_rc check_clauses(const PgQuery__MergeStmt *s, bool *ret_has_unmatched, struct kl_err *err) {
#if PG_VERSION_NUM >= 170000
    if (s->n_returning_list > 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "syntax error at or near \"RETURNING\"");
    }
#endif
    if (s->with_clause != NULL && s->with_clause->recursive) {
        return kl_fail(err, KL_E_INVALID_SQL, "WITH RECURSIVE is not supported for MERGE statement");
    }
    if (s->n_merge_when_clauses > ACTIONS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "MERGE can have at most %d WHEN clauses", ACTIONS_MAX);
    }

    bool has_unconditional[2] = {false, false};
    for (size_t i = 0; i < s->n_merge_when_clauses; i++) {
        const PgQuery__MergeWhenClause *clause = s->merge_when_clauses[i]->merge_when_clause;
        if (has_unconditional[is_matched(clause)]) {
            return kl_fail(err, KL_E_INVALID_SQL, "unreachable WHEN clause specified after unconditional WHEN clause");
        }
        has_unconditional[is_matched(clause)] = clause->condition == NULL;
        *ret_has_unmatched |= !is_matched(clause);
    }
    return KL_OK;
}

/* Binds the action of a WHEN MATCHED clause that updates or deletes the row. */
static enum kl_rc bind_change(
    struct kl_row_scope *row, const PgQuery__MergeWhenClause *clause, struct kl_merge_action *action) {
    struct kl_binder *b = row->write;
    struct kl_err *err = row->planner.err;
    struct kl_set_list set;
    struct kl_plan_dml *dml = action->dml = KL_ARENA_NEW(b->eb.arena, struct kl_plan_dml);
    KL_TRY_ALLOC(dml != NULL, err);
    KL_TRY(kl_sql__resolve_set(b, clause->target_list, clause->n_target_list, &set, err));
    *dml = (struct kl_plan_dml){.slots = b->slots, .n_slots = b->n_slots, .set_cols = set.cols, .n_set = set.n};
    KL_TRY(kl_sql__bind_set_exprs(&row->scope->binder, &set, &dml->set_exprs, err));
    return kl_row_scope__convert(row, dml->set_exprs, dml->n_set);
}

/* Binds the condition and the action of one WHEN clause. */
static enum kl_rc bind_clause(
    struct kl_row_scope *row, const PgQuery__MergeWhenClause *clause, struct kl_merge_action *action) {
    struct kl_binder *scope = &row->scope->binder;
    struct kl_err *err = row->planner.err;
    if (clause->condition != NULL) {
        KL_TRY(kl_sql__check_deleted(row->write, clause->condition, err));
        KL_TRY(kl_sql__bind_condition(scope, clause->condition, "WHEN", (struct kl_expr **)&action->condition, err));
        KL_TRY(kl_row_scope__convert(row, &action->condition, 1));
    }

    switch (clause->command_type) {
    case PG_QUERY__CMD_TYPE__CMD_INSERT:
        action->kind = KL_PLAN_INSERT;
        KL_TRY(kl_sql__bind_insert_action(row->write, scope, clause, &action->insert, err));
        return kl_row_scope__convert(row, action->insert->cells, action->insert->n_targets);
    case PG_QUERY__CMD_TYPE__CMD_UPDATE:
        action->kind = KL_PLAN_UPDATE;
        return bind_change(row, clause, action);
    case PG_QUERY__CMD_TYPE__CMD_DELETE:
        action->kind = KL_PLAN_DELETE;
        return bind_change(row, clause, action);
    default:
        action->does_nothing = true;
        row->write->reads_columns = true; /* as in PostgreSQL, DO NOTHING needs the SELECT privilege */
        return KL_OK;
    }
}

/* Binds the WHEN clauses. The target is the last item of the scope, and WHEN NOT MATCHED cannot reference it. */
static enum kl_rc bind_clauses(struct kl_write_source *source, const PgQuery__MergeStmt *s, struct kl_err *err) {
    __attribute__((cleanup(kl_row_scope__deinit))) struct kl_row_scope row = {0};
    KL_TRY(kl_row_scope__open(&row, source->write, s->with_clause, err));
    KL_TRY(kl_row_scope__add_source(&row, source, 0));

    struct kl_select_scope *scope = row.scope;
    size_t n_items = scope->n_items, n_columns = scope->n_columns;
    for (size_t i = 0; i < s->n_merge_when_clauses; i++) {
        const PgQuery__MergeWhenClause *clause = s->merge_when_clauses[i]->merge_when_clause;
        struct kl_merge_action *action = &source->write->plan->merge->actions[i];
        action->is_matched = is_matched(clause);
        scope->n_items = n_items - !action->is_matched;
        scope->n_columns = n_columns - (action->is_matched ? 0 : scope->items[n_items - 1].n_columns);
        KL_TRY(bind_clause(&row, clause, action));
    }
    return kl_row_scope__close(&row, "a WHEN clause of MERGE");
}

/* Checks the types and privileges of an action, and binds its policies, by presenting it as a statement of its own. */
static enum kl_rc bind_rules(struct kl_binder *b, struct kl_merge_action *action, bool reads, struct kl_err *err) {
    struct kl_plan *plan = b->plan;
    struct kl_plan_write *merge_write = plan->write, write = {0};
    struct kl_plan_merge *merge = plan->merge;
    plan->kind = action->kind;
    plan->write = &write;
    if (action->kind == KL_PLAN_INSERT) {
        plan->insert = action->insert;
    } else {
        plan->dml = action->dml;
    }

    b->reads_columns = reads && action->is_matched; /* an inserted row is not read */
    enum kl_rc rc = kl_sql__check_assignments(plan, err);
    if (rc == KL_OK) {
        rc = kl_sql__bind_write_policies(b, err);
    }
    action->policy_filter = plan->policy_filter;
    action->insert_policy_filter = write.insert_policy_filter;
    action->update_policy_filter = write.update_policy_filter;
    action->file_policy_filter = write.file_policy_filter;

    plan->kind = KL_PLAN_MERGE;
    plan->write = merge_write;
    plan->merge = merge;
    plan->policy_filter = NULL;
    return rc;
}

enum kl_rc kl_sql__bind_merge(struct kl_binder *b, PgQuery__MergeStmt *s, struct kl_err *err) {
    bool has_unmatched = false;
    KL_TRY(check_clauses(s, &has_unmatched, err));
    b->plan->kind = KL_PLAN_MERGE;
    KL_TRY(kl_sql__open_target(b, s->relation, "merge", err));
    if (b->table->type == KL_TABLE_STREAM) {
        return kl_sql__unavailable(err, "MERGE into a STREAM table");
    }
    if (b->ctx->users != KL_USERS_OWN && kl_table_has_owners(b->table)) {
        kl_sql__unavailable(err, "MERGE over all users");
        kl_err_hint(err, "Use UPDATE ... FROM, or INSERT ... SELECT with ON CONFLICT.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(kl_sql__check_deleted(b, s->join_condition, err));
    KL_TRY(kl_sql__open_write(b, err));

    struct kl_plan_merge *merge = b->plan->merge = KL_ARENA_NEW(b->eb.arena, struct kl_plan_merge);
    struct kl_merge_action *actions = KL_ARENA_ARRAY(b->eb.arena, struct kl_merge_action, s->n_merge_when_clauses);
    KL_TRY_ALLOC(merge != NULL && actions != NULL, err);
    *merge = (struct kl_plan_merge){actions, s->n_merge_when_clauses};

    PgQuery__Node target = PG_QUERY__NODE__INIT, item = PG_QUERY__NODE__INIT, *from = &item;
    PgQuery__JoinExpr join = PG_QUERY__JOIN_EXPR__INIT;
    PgQuery__SelectStmt query = PG_QUERY__SELECT_STMT__INIT;
    target.node_case = PG_QUERY__NODE__NODE_RANGE_VAR;
    target.range_var = s->relation;
    join.jointype = has_unmatched ? PG_QUERY__JOIN_TYPE__JOIN_LEFT : PG_QUERY__JOIN_TYPE__JOIN_INNER;
    join.larg = s->source_relation;
    join.rarg = &target;
    join.quals = s->join_condition;
    item.node_case = PG_QUERY__NODE__NODE_JOIN_EXPR;
    item.join_expr = &join;
    query.from_clause = &from;
    query.n_from_clause = 1;
    query.with_clause = s->with_clause;
    query.op = PG_QUERY__SET_OPERATION__SETOP_NONE;

    __attribute__((cleanup(kl_write_source__deinit))) struct kl_write_source source = {0};
    KL_TRY(kl_write_source__open(&source, b, &query, s->relation, err));
    KL_TRY(bind_clauses(&source, s, err));
    KL_TRY(kl_write_source__close(&source));

    bool reads = b->reads_columns;
    if (reads) {
        KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, err));
    }
    for (size_t i = 0; i < merge->n_actions; i++) {
        KL_TRY(actions[i].does_nothing ? KL_OK : bind_rules(b, &actions[i], reads, err));
    }
    return KL_OK;
}
