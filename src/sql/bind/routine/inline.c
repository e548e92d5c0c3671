/* Passes values to and from inlined functions, and inlines those that return one value. See inline.h.
 *
 * The query's only outer scope holds the arguments, in an item that is named after the function. The caller's
 * tables and WITH items are therefore not visible. */
#include "sql/bind/routine/inline.h"
#include "sql/bind/postgres_rules.h"
#include "sql/expr/domain_check.h"
#include "sql/expr/long_names.h"
#include "sql/expr/node.h"
#include "sql/expr/record.h"
#include "sql/expr/slots.h"
#include "sql/expr/uses.h"

enum kl_rc kl_call__enter(struct kl_call *call, const char *sql) {
    struct kl_err *err = call->compiler.err;
    KL_TRY_ALLOC(sql != NULL, err);
    if (call->ctx.inline_depth == KL_CALL_DEPTH_MAX) {
        return kl_fail(
            err, KL_E_COSTLY, "nested function calls and recursion are limited to %d levels", KL_CALL_DEPTH_MAX);
    }
    KL_TRY(kl_pg__parse(sql, false, &call->tree, err));
    if (call->tree->n_stmts != 1 || call->tree->stmts[0]->stmt->node_case != PG_QUERY__NODE__NODE_SELECT_STMT) {
        pg_query__parse_result__free_unpacked(call->tree, NULL);
        return kl_sql__unavailable(err, "inlining a statement other than SELECT");
    }
    call->clauses = (struct kl_clauses){
        call->header.settings, call->header.n_settings, .in_policy = call->compiler.in_policy, .is_inlined = true};
    kl_clauses_enter(&call->clauses, &call->session);
    call->ctx.inline_depth++;
    kl_uses__enter_body(call->compiler.in_definition);
    return KL_OK;
}

void kl_call__leave(struct kl_call *call) {
    kl_uses__leave_body(call->compiler.in_definition);
    kl_clauses_leave(&call->clauses, &call->session);
    call->ctx.inline_depth--;
    pg_query__parse_result__free_unpacked(call->tree, NULL);
    call->tree = NULL;
}

enum kl_rc kl_call__inherit_clauses(
    const struct kl_session *session, struct kl_arena *arena, struct kl_clauses *clauses, struct kl_err *err) {
    /* The clauses of running functions must stay out of the plan, which other callers share. */
    const bool in_policy = clauses->in_policy || session->in_policy;
    for (const struct kl_clauses *c = session->clauses; c != NULL && c->is_inlined && (c->in_policy || !in_policy);
         c = c->outer) {
        const char **items = KL_ARENA_ARRAY(arena, const char *, c->n + clauses->n);
        KL_TRY_ALLOC(items != NULL, err);
        for (size_t i = 0; i < c->n + clauses->n; i++) {
            items[i] = i < c->n ? c->items[i] : clauses->items[i - c->n];
        }
        clauses->items = items;
        clauses->n += c->n;
    }
    return KL_OK;
}

/* Casts *e to a declared type. A DECIMAL keeps its own scale, and a vector its own dimension. */
static enum kl_rc convert(struct kl_binder *b, struct kl_type type, struct kl_expr **e, struct kl_err *err) {
    if (type.id == (*e)->type.id && (type.id == KL_T_DECIMAL || kl_type_is_vector(type.id))) {
        return KL_OK;
    }
    if (type.pg == KL_PG_NAME) {
        return kl_expr_to_name(&b->eb, e, err);
    }
    return kl_expr_convert(&b->eb, e, type, kl_type_has_records(type) ? KL_CAST_ASSIGN : KL_CAST_EXPLICIT, 0, err);
}

enum kl_rc kl_call__convert_arguments(struct kl_call *call, struct kl_binder *b) {
    struct kl_compiler *c = &call->compiler;
    for (size_t i = 0; i < call->header.n_arguments; i++) {
        KL_TRY(kl_sql__work(call->args[i]->size, c->err));
        if (kl_expr_volatile(call->args[i]) || kl_expr_reads_results(call->args[i])) {
            return kl_fail(c->err, KL_E_UNSUPPORTED,
                "a volatile or aggregate argument of function %s() is not supported", c->name);
        }
        KL_TRY(convert(b, c->routine->variables[i].column.type, &call->args[i], c->err));
    }
    return KL_OK;
}

enum kl_rc kl_call__convert_result(struct kl_call *call, struct kl_binder *b, struct kl_type type, struct kl_expr **e) {
    struct kl_type from = (*e)->type;
    /* Strings are checked by the cast of each value, because the type TEXT also stands for literals. */
    if (kl_type_scalar(from).id != KL_T_TEXT && !kl_sql__is_assignable(from, type)) {
        return kl_fail_state(call->compiler.err, KL_E_EXEC, KL_STATE_DATATYPE_MISMATCH,
            "the query of function %s() returns %s instead of %s", call->function->name, kl_type_ops(from.id)->name,
            kl_type_ops(type.id)->name);
    }
    return convert(b, type, e, call->compiler.err);
}

enum kl_rc kl_call__runs(struct kl_call *call, struct kl_binder *b, struct kl_expr **ret) {
    struct kl_expr *tests[KL_ROUTINE_ARGUMENTS_MAX];
    struct kl_err *err = call->compiler.err;
    size_t n = call->header.is_strict ? call->header.n_arguments : 0;
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_is(&b->eb, KL_EXPR_IS_NOT_NULL, call->args[i], 0, &tests[i], err));
    }
    return n > 0 ? kl_sql__combine_conditions(&b->eb, KL_EXPR_AND, tests, n, ret, err)
                 : kl_expr_const(&b->eb, kl_val_bool(true), ret, err);
}

static void add_name(struct kl_scope_item *item, const char *name, struct kl_expr *e) {
    item->columns[item->n_columns++] =
        (struct kl_scope_column){.result_col = {.name = kl_slice_str(name), .type = e->type}, .expr = e};
}

enum kl_rc kl_call__variables(struct kl_call *call, struct kl_binder *b, struct kl_scope_item *ret) {
    const struct kl_function_header *h = &call->header;
    struct kl_compiler *c = &call->compiler;
    struct kl_expr *e;
    *ret = (struct kl_scope_item){
        .name = c->name, .columns = KL_ARENA_ARRAY(c->arena, struct kl_scope_column, 2 * h->n_parameters + 1)};
    KL_TRY_ALLOC(ret->columns != NULL, c->err);
    for (size_t i = 0; i < h->n_arguments; i++) {
        const char *number = kl_arena_printf(c->arena, "$%zu", i + 1);
        KL_TRY_ALLOC(number != NULL, c->err);
        add_name(ret, number, call->args[i]);
        add_name(ret, h->names[i], call->args[i]);
    }

    /* In PL/pgSQL, the outputs are variables too. An inlined body never assigns them. */
    for (size_t i = 0; strcmp(h->language, "plpgsql") == 0 && i < h->n_parameters; i++) {
        if (h->parameters[i].mode == 'o' || h->parameters[i].mode == 't') {
            KL_TRY(kl_expr_const(&b->eb, kl_val_null(KL_T_NULL), &e, c->err));
            add_name(ret, h->parameters[i].name, e);
        }
    }
    KL_TRY(kl_call__runs(call, b, &e));
    add_name(ret, KL_CALL_RUNS, e);
    return KL_OK;
}

/* Makes the fields of an argument visible as argument.field, but not without the qualifier. */
static enum kl_rc add_fields(struct kl_select_scope *s, const struct kl_scope_column *argument) {
    struct kl_planner *p = s->planner;
    const struct kl_fields *fields = argument->expr->type.fields;
    struct kl_scope_item item = {.name = argument->result_col.name.ptr,
        .columns = KL_ARENA_ARRAY(&p->scratch, struct kl_scope_column, fields->n + 1),
        .marker = argument->expr};
    KL_TRY_ALLOC(item.columns != NULL, p->err);
    for (size_t i = 0; i < fields->n; i++) {
        struct kl_expr *field;
        KL_TRY(kl_expr_field(p->eb, argument->expr, i, &field, p->err));
        add_name(&item, fields->items[i].name.ptr, field);
    }

    size_t n_visible = s->n_columns;
    KL_TRY(kl_scope__add(s, &item));
    s->n_columns = n_visible;
    return KL_OK;
}

enum kl_rc kl_call__open_scope(struct kl_call *call, struct kl_select_scope *caller, struct kl_select_scope **ret) {
    struct kl_planner *p = caller->planner;
    struct kl_select_scope *s = *ret = KL_ARENA_NEW(&p->scratch, struct kl_select_scope);
    KL_TRY_ALLOC(s != NULL, p->err);
    KL_ASSERT(!call->header.is_security_definer);
    *s = (struct kl_select_scope){.binder = caller->binder,
        .planner = p,
        .stmt = caller->stmt,
        .query = caller->query,
        .has_arguments = true,
        .depth = caller->depth,
        .conflict = call->query.conflict};
    s->binder.scope = s;
    s->binder.ctx = &call->ctx;
    s->binder.plain = false;

    struct kl_scope_item item;
    KL_TRY(kl_planner__charge(p, strlen(call->query.sql)));
    KL_TRY(kl_call__variables(call, &s->binder, &item));
    for (size_t i = 0; i < item.n_columns; i++) {
        if (item.columns[i].expr->type.id == KL_T_RECORD && item.columns[i].result_col.name.len > 0) {
            KL_TRY(add_fields(s, &item.columns[i]));
        }
    }
    return kl_scope__add(s, &item);
}

/* Returns true if the statement may have written to t before a call in `caller` is evaluated. A WITH item whose result
 * is not read does not count, because PostgreSQL runs it last. */
static bool is_written_before(const struct kl_select_scope *caller, const struct kl_table *t) {
    const struct kl_binder *top = caller->planner->top;
    for (size_t i = 0; i < top->ctx->n_cte_results; i++) {
        const struct kl_plan *item = top->ctx->cte_results[i].plan;
        if (item->kind != KL_PLAN_SELECT && item->table->id == t->id) {
            return true;
        }
    }
    bool inserts_one_row = caller->depth == 0 && caller->stmt->n_values_lists == 1;
    return top->in->target != NULL && top->in->target->id == t->id && !inserts_one_row;
}

enum kl_rc kl_call__check_reads(const struct kl_call *call, const struct kl_select_scope *caller, unsigned first) {
    const struct kl_compiler *c = &call->compiler;
    struct kl_planner *p = caller->planner;
    p->uses |= c->header->volatility == 'v' ? KL_USES_INLINED_VOLATILE : 0;
    for (unsigned i = first; c->header->volatility == 'v' && i < p->n_relations; i++) {
        const struct kl_table *target = p->relations[i]->table;
        if (target != NULL && is_written_before(caller, target)) {
            kl_fail(c->err, KL_E_UNSUPPORTED, "volatile function %s() cannot read table %s, which its statement writes",
                c->name, target->qualified.ptr);
            kl_err_hint(c->err, "Declare the function STABLE if it does not need to see the statement's own changes.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Binds the body in a query, with the caller's privileges and the function's search path. */
static enum kl_rc bind_subquery(
    struct kl_binder *b, struct kl_call *call, const PgQuery__SubLink *link, struct kl_expr **ret) {
    struct kl_planner *p = b->scope->planner;
    struct kl_select_scope *scope;
    KL_TRY(kl_call__open_scope(call, b->scope, &scope));

    unsigned first_relation = p->n_relations;
    uint16_t outer_uses = p->uses;
    p->uses &= (uint16_t)~KL_USES_RANDOM;
    KL_TRY(b->bind_link(&scope->binder, link, ret, p->err));
    if (p->uses & KL_USES_RANDOM && call->header.volatility == 'v') {
        return kl_planner__decline(p, "a volatile SQL function"); /* a subquery may run only once for all rows */
    }
    b->uses |= p->uses & KL_USES_RANDOM;
    p->uses |= outer_uses;
    return kl_call__check_reads(call, b->scope, first_relation);
}

enum kl_rc kl_call__inline(struct kl_call *call, struct kl_binder *b, struct kl_expr **ret) {
    struct kl_compiler *c = &call->compiler;
    if (b->scope == NULL && b->bind_body == NULL) { /* the caller may bind again, with support for subqueries */
        return kl_fail(c->err, KL_E_UNSUPPORTED, "function %s() reads tables, which is not supported here", c->name);
    }
    KL_TRY(kl_call__convert_arguments(call, b));

    /* The query of an SQL function that returns a row has either its fields or the record as columns. */
    struct kl_type result = c->routine->variables[c->routine->result].column.type;
    bool is_row = result.id == KL_T_RECORD && strcmp(call->header.language, "sql") == 0;
    KL_TRY(kl_call__enter(call,
        kl_arena_printf(c->arena, is_row ? "SELECT (SELECT ROW(r.*) FROM (%s) r)" : "SELECT (%s)", call->query.sql)));
    const PgQuery__SubLink *link = call->tree->stmts[0]->stmt->select_stmt->target_list[0]->res_target->val->sub_link;
    enum kl_rc rc = b->bind_body != NULL ? b->bind_body(b, call, link, ret) : bind_subquery(b, call, link, ret);
    kl_call__leave(call);
    KL_TRY(rc);
    if (is_row && (*ret)->type.fields->n == 1 && (*ret)->type.fields->items[0].type.id == KL_T_RECORD) {
        KL_TRY(kl_expr_field(&b->eb, *ret, 0, ret, c->err));
    }
    KL_TRY(convert(b, result, ret, c->err));
    KL_TRY(kl_expr_set_domain(&b->eb, c->routine->variables[c->routine->result].column.domain, ret, c->err));
    if (!call->header.is_strict) {
        return KL_OK;
    }

    struct kl_expr_when when = {.result = *ret};
    KL_TRY(kl_call__runs(call, b, &when.cond));
    return kl_expr_case(&b->eb, NULL, &when, 1, NULL, 0, ret, c->err);
}
