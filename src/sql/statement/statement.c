/* Parses a statement with PostgreSQL's parser, and dispatches it to the binder for its kind. */
#include "sql/bind/postgres_rules.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/routine/inline.h"
#include "sql/settings/database.h"
#include "sql/statement/calls.h"
#include "sql/statement/each_user.h"
#include "sql/statement/write.h"

/* Replaces the `*` of SELECT * FROM f(..) with the call. Returns false if `target` or `from` has another form. */
static bool select_from_function(const PgQuery__Node *from, PgQuery__ResTarget *target) {
    if (from->node_case != PG_QUERY__NODE__NODE_RANGE_FUNCTION ||
        target->val->node_case != PG_QUERY__NODE__NODE_COLUMN_REF ||
        kl_pg__string(target->val->column_ref->fields[0]) != NULL) {
        return false;
    }
    const PgQuery__RangeFunction *f = from->range_function;
    if (f->ordinality || f->is_rowsfrom || f->n_coldeflist > 0 || (f->alias != NULL && f->alias->n_colnames > 1)) {
        return false;
    }
    target->val = f->functions[0]->list->items[0];
    if (f->alias != NULL) {
        target->name = f->alias->n_colnames > 0 ? (char *)kl_pg__string(f->alias->colnames[0]) : f->alias->aliasname;
    }
    return true;
}

/* Plans a SELECT statement, which may consist of a call of a user-defined function (bind/routine/call.h). */
static enum kl_rc bind_select(struct kl_binder *b, PgQuery__Node *n, struct kl_err *err) {
    PgQuery__SelectStmt *s = n->select_stmt, bare = *s;
    PgQuery__Node bare_node = *n;
    bare_node.select_stmt = &bare;
    bare.n_from_clause = 0;
    if (s->n_target_list != 1 || s->n_from_clause > 1 || !kl_pg__is_bare_select(&bare_node)) {
        return kl_sql__plan_select(b->ctx, b->in, s, b->plan, err);
    }
    PgQuery__Node item = *s->target_list[0], *list = &item;
    PgQuery__ResTarget target = *item.res_target;
    item.res_target = &target;
    bare.target_list = &list;
    bool is_bare = s->n_from_clause == 0 || select_from_function(s->from_clause[0], &target);
    const struct kl_function *f = is_bare ? kl_sql__called_function(b, target.val) : NULL;
    if (f == NULL || kl_sql__calls_row_function(b, target.val)) {
        return kl_sql__plan_select(b->ctx, b->in, s, b->plan, err);
    }

    const PgQuery__Alias *alias = s->n_from_clause > 0 ? s->from_clause[0]->range_function->alias : NULL;
    const char *output = s->n_from_clause > 0 ? kl_sql__output_argument(b, target.val) : NULL;
    if (output != NULL && (alias == NULL || alias->n_colnames == 0)) {
        target.name = (char *)output;
    }

    enum kl_rc rc = kl_sql__plan_select(b->ctx, b->in, &bare, b->plan, err);
    if (rc == KL_E_UNSUPPORTED) { /* the function could not be inlined */
        kl_err_clear(err);
        kl_sql__plan_reset(b->plan, KL_PLAN_SELECT);
        kl_sql__binder_init(b, b->ctx, b->in, b->plan);
        rc = kl_sql__plan_routine_call(b, kl_sql__bind_expr, target.val->func_call,
            kl_pg__slice(target.name).len > 0 ? target.name : f->name, err);
    }
    KL_TRY(rc);
    KL_TRY(kl_sql__attach_statements(b->ctx, kl_sql__bind_expr, kl_function_may_run_ddl, b->plan, err));
    if (s->n_from_clause == 0 || b->plan->select->cols[0].type.id != KL_T_RECORD) {
        return KL_OK;
    }

    /* In FROM, the fields of a record are the columns. */
    kl_sql__plan_reset(b->plan, KL_PLAN_SELECT);
    return kl_sql__plan_select(b->ctx, b->in, s, b->plan, err);
}

/* Plans CALL as a query that returns the procedure's outputs. */
static enum kl_rc bind_procedure(struct kl_binder *b, PgQuery__FuncCall *call, struct kl_err *err) {
    call->funcformat = KL_PROCEDURE_FORMAT;
    PgQuery__Node node = PG_QUERY__NODE__INIT;
    node.node_case = PG_QUERY__NODE__NODE_FUNC_CALL;
    node.func_call = call;
    if (kl_sql__called_function(b, &node) == NULL) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_FUNCTION, "procedure %s does not exist",
            kl_pg__string(call->funcname[call->n_funcname - 1]));
    }

    if (kl_sql__calls_row_function(b, &node)) {
        PgQuery__ParseResult *tree;
        KL_TRY(kl_pg__parse("SELECT * FROM f()", false, &tree, err));
        PgQuery__SelectStmt *query = tree->stmts[0]->stmt->select_stmt;
        PgQuery__Node **slot = &query->from_clause[0]->range_function->functions[0]->list->items[0],
                      *placeholder = *slot;
        *slot = &node;
        enum kl_rc rc = kl_sql__plan_select(b->ctx, b->in, query, b->plan, err);
        *slot = placeholder;
        pg_query__parse_result__free_unpacked(tree, NULL);
        KL_TRY(rc);
    } else {
        const char *output = kl_sql__output_argument(b, &node);
        KL_TRY(kl_sql__plan_routine_call(b, kl_sql__bind_expr, call, output != NULL ? output : "column1", err));
        KL_TRY(kl_sql__attach_statements(b->ctx, kl_sql__bind_expr, kl_function_may_run_ddl, b->plan, err));
    }
    b->plan->is_call = true;
    return KL_OK;
}

/* Returns the outcome of binding a write. Marks an error for a STREAM table, so that a client's queue discards the
 * write instead of retaining it. The errors of stored code belong to the calling write. */
static enum kl_rc finish_write(const struct kl_binder *b, enum kl_rc rc, struct kl_err *err) {
    bool is_for_stream = b->ctx->http_options && b->table != NULL && b->table->type == KL_TABLE_STREAM;
    if (rc != KL_OK && is_for_stream && err != NULL && err->mark == KL_MARK_NONE) {
        kl_err_set_mark(err, KL_MARK_KEY_UNSUPPORTED);
    }
    return rc;
}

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
        return bind_select(&b, n, err);
    case PG_QUERY__NODE__NODE_CALL_STMT:
        return bind_procedure(&b, n->call_stmt->funccall, err);
    case PG_QUERY__NODE__NODE_INSERT_STMT:
        return finish_write(&b, kl_sql__bind_insert(&b, n->insert_stmt, err), err);
    case PG_QUERY__NODE__NODE_UPDATE_STMT:
        return finish_write(&b, kl_sql__bind_update(&b, n->update_stmt, err), err);
    case PG_QUERY__NODE__NODE_DELETE_STMT:
        return finish_write(&b, kl_sql__bind_delete(&b, n->delete_stmt, err), err);
    case PG_QUERY__NODE__NODE_MERGE_STMT:
        return kl_sql__bind_merge(&b, n->merge_stmt, err);
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
        KL_TRY(kl_sql__bind_truncate(&b, n->truncate_stmt, err));
        return kl_sql__check_case(
            kl_pg__slice(n->truncate_stmt->relations[0]->range_var->relname), plan->table->name, err);
    default:
        return kl_fail(err, KL_E_UNSUPPORTED, "this statement is not available in this version");
    }
}

/* Returns true if an inlined VOLATILE function would miss the writes of a function that is called. */
static bool hides_writes(const struct kl_plan *plan) {
    return plan->uses & KL_USES_INLINED_VOLATILE && plan->uses & KL_USES_STATEMENTS;
}

/* Like bind_node, but if inlining has failed or changed the meaning of a query, calls its scalar functions instead. */
static enum kl_rc bind_with_functions(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *n,
    struct kl_plan *plan, struct kl_err *err) {
    bool has_inlined = false;
    struct kl_sql_ctx attempt = *ctx;
    attempt.has_inlined = &has_inlined;
    enum kl_rc rc = bind_node(&attempt, in, n, plan, err);
    bool has_failed = rc == KL_E_UNSUPPORTED && has_inlined;
    if (n->node_case == PG_QUERY__NODE__NODE_SELECT_STMT && !ctx->live &&
        (has_failed || (rc == KL_OK && hides_writes(plan)))) {
        attempt.avoids_inlining = true;
        kl_err_clear(err);
        kl_sql__plan_reset(plan, KL_PLAN_SELECT);
        rc = bind_node(&attempt, in, n, plan, err);
    }
    KL_TRY(rc);

    if (hides_writes(plan->write != NULL && plan->write->query != NULL ? plan->write->query : plan)) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "a volatile function that returns rows cannot be combined with a function that may write");
        kl_err_hint(err, "Declare the function that returns rows STABLE.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}

/* Returns true if a check constraint, or a default that the write may use, calls a function that runs statements. */
static bool definitions_run_statements(const struct kl_plan *plan) {
    const struct kl_plan_write *write = plan->write;
    bool does = false;
    for (size_t i = 0; i < write->n_checks; i++) {
        does |= kl_sql_has_statement_call(write->checks[i]);
    }

    bool uses_defaults = plan->kind != KL_PLAN_UPDATE;
    for (size_t i = 0; !uses_defaults && i < plan->dml->n_set; i++) {
        uses_defaults = plan->dml->set_exprs[i] == NULL;
    }
    for (size_t i = 0; uses_defaults && write->defaults != NULL && i < plan->table->n_cols; i++) {
        does |= kl_sql_has_statement_call(write->defaults[i]);
    }
    return does;
}

enum kl_rc kl_sql__bind_statement(const struct kl_sql_ctx *ctx, const struct kl_query_input *in, PgQuery__Node *n,
    struct kl_plan *plan, struct kl_err *err) {
    KL_TRY(bind_with_functions(ctx, in, n, plan, err));
    if (plan->write == NULL) {
        return KL_OK;
    }
    if (plan->write->query != NULL) {
        plan->uses |= plan->write->query->uses & KL_USES_STATEMENTS;
    }
    if (definitions_run_statements(plan)) {
        plan->uses |= KL_USES_STATEMENTS | KL_USES_SEVERAL_CALLS;
    }
    KL_TRY(kl_sql__check_assignments(plan, err));
    return kl_sql__bind_write_triggers(ctx, plan, err);
}

/* Binds a write of EXECUTE AS ALL USERS for a single partition, because the engine runs it once for each user. */
static enum kl_rc bind_for_each_user(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    PgQuery__ParseResult *tree, struct kl_plan *plan, struct kl_err *err) {
    struct kl_sql_ctx one_user = *ctx;
    struct kl_insert_owner *owners;
    struct kl_session caller = *ctx->session;
    caller.cause = KL_CAUSE_ALL_USERS; /* for kl_sql_need_user_choice */
    one_user.session = &caller;
    one_user.users = KL_USERS_OWN;
    KL_TRY(kl_sql__remove_user_column(&one_user, in, tree, plan, &owners, err));
    KL_TRY(kl_sql__bind_statement(&one_user, in, tree->stmts[0]->stmt, plan, err));

    if (kl_write_has_subqueries(plan)) {
        return kl_sql__unavailable(err, "a subquery in RETURNING or DO UPDATE of a write over all users");
    }

    /* The triggers are compiled again, because they may call only the functions that a user may call. */
    struct kl_session user = *ctx->session;
    user.role = KL_ROLE_USER;
    one_user.session = &user;
    KL_TRY(kl_sql__bind_write_triggers(&one_user, plan, err));
    if (owners == NULL) {
        return KL_OK;
    }
    if (plan->write->query != NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "an INSERT of _user requires a plain VALUES list without subqueries");
    }
    kl_insert_owners(plan)->rows = owners;
    return KL_OK;
}

struct qualifier_check {
    const struct kl_session *session;
    enum kl_rc rc;
    struct kl_err *err;
};

/* Checks the database in the name of a relation, column, function or type, so that the binder can ignore it. */
static void check_qualifier(void *ctx, ProtobufCMessage *m) {
    struct qualifier_check *check = ctx;
    const char *database = NULL;
    if (m->descriptor == &pg_query__range_var__descriptor) {
        database = ((PgQuery__RangeVar *)m)->catalogname;
    } else if (m->descriptor == &pg_query__column_ref__descriptor && ((PgQuery__ColumnRef *)m)->n_fields == 4) {
        database = kl_pg__string(((PgQuery__ColumnRef *)m)->fields[0]);
    } else if (m->descriptor == &pg_query__func_call__descriptor && ((PgQuery__FuncCall *)m)->n_funcname == 3) {
        database = kl_pg__string(((PgQuery__FuncCall *)m)->funcname[0]);
    } else if (m->descriptor == &pg_query__type_name__descriptor && ((PgQuery__TypeName *)m)->n_names == 3) {
        database = kl_pg__string(((PgQuery__TypeName *)m)->names[0]);
    }

    if (check->rc == KL_OK && database != NULL && database[0] != '\0') {
        check->rc = kl_database_check_qualifier(check->session, kl_slice_str(database), check->err);
    }
}

enum kl_rc kl_sql__bind_query(
    const struct kl_sql_ctx *ctx, const struct kl_query_input *in, struct kl_plan **ret, struct kl_err *err) {
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(in->text, in->plain, &tree, err));
    struct qualifier_check check = {ctx->session, KL_OK, err};
    kl_pg__each(tree, NULL, check_qualifier, &check);

    struct kl_plan *plan = kl_sql__plan_new(KL_PLAN_SELECT, ctx);
    enum kl_rc rc;
    if (check.rc != KL_OK) {
        rc = check.rc;
    } else if (tree->n_stmts != 1 || tree->stmts[0]->stmt == NULL) {
        rc = kl_fail(err, KL_E_INVALID_SQL, "expected one statement, got %zu", tree->n_stmts);
    } else if (ctx->step != NULL) {
        rc = kl_sql__bind_step(ctx, in, tree->stmts[0]->stmt, plan, err);
    } else if (ctx->users == KL_USERS_ALL && kl_sql__writes_partitions(ctx, tree->stmts[0]->stmt)) {
        rc = bind_for_each_user(ctx, in, tree, plan, err);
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
