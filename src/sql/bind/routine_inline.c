/* Inlines an SQL function that consists of one query, as a scalar subquery that returns the first row.
 *
 * The query's only outer scope holds the arguments, in an item that is named after the function. As in PostgreSQL, a
 * column therefore hides an argument of the same name, and the caller's tables and WITH items are not visible. */
#include "sql/bind/routine_compiler.h"
#include "sql/bind/scope.h"
#include "sql/expr/node.h"

/* Appends the subquery, with the column "$n" in place of each parameter. Returns false if the body is not one query,
 * writes or locks rows, or uses a system column, which the analysis of the calling statement would miss. */
static bool write_subquery(const char *body, struct kl_buf *out) {
    static const char *const excluded[] = {
        "insert", "update", "delete", "into", "share", "_seq", "\"_seq\"", "_deleted", "\"_deleted\""};
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(body));
    kl_sql__scan(&lexer, &token);
    if (!kl_slice_ieq_str(token.text, "select") && !kl_slice_ieq_str(token.text, "with")) {
        return false;
    }
    kl_buf_puts(out, "SELECT (SELECT * FROM (");
    for (; token.kind != KL_TOK_END && token.punct != ';'; kl_sql__scan(&lexer, &token)) {
        for (size_t i = 0; i < KL_LEN(excluded); i++) {
            if (kl_slice_ieq_str(token.text, excluded[i])) {
                return false;
            }
        }
        kl_buf_slice(out, kl_slice(body, (size_t)(token.text.ptr - body)));
        kl_buf_printf(out, token.kind == KL_TOK_PARAM ? " \"%.*s\" " : "%.*s", KL_FMT(token.text));
        body = token.text.ptr + token.text.len;
    }
    while (token.kind != KL_TOK_END && token.punct == ';') {
        kl_sql__scan(&lexer, &token);
    }
    kl_buf_puts(out, ") result LIMIT 1)");
    kl_buf_putc(out, '\0');
    return token.kind == KL_TOK_END && !out->failed;
}

/* Returns true if an argument has the same value wherever the subquery evaluates it. */
static bool can_substitute(struct kl_planner *p, const struct kl_expr *e) {
    bool can = kl_planner__charge(p, 1) == KL_OK && !kl_expr_volatile(e) && e->kind != KL_EXPR_KIND_RESULT;
    for (size_t i = 0; can && i < e->n_args; i++) {
        can = can_substitute(p, e->args[i]);
    }
    return can;
}

/* Casts *e to the type of a variable. A DECIMAL keeps its own scale. */
static enum kl_rc convert(struct kl_compiler *c, struct kl_binder *b, size_t variable, struct kl_expr **e) {
    struct kl_type type = c->routine->variables[variable].column.type;
    if (type.id == KL_T_DECIMAL && (*e)->type.id == KL_T_DECIMAL) {
        return KL_OK;
    }
    return kl_expr_cast(&b->eb, *e, type, 0, e, c->err);
}

/* Adds each argument to the scope, under both its number and its name. */
static enum kl_rc add_arguments(struct kl_compiler *c, struct kl_select_scope *scope, struct kl_expr **args) {
    struct kl_scope_item item = {.name = c->name, .n_columns = 2 * c->header->n_arguments};
    item.columns = KL_ARENA_ARRAY(&scope->planner->scratch, struct kl_scope_column, item.n_columns + 1);
    for (size_t i = 0; i < c->header->n_arguments; i++) {
        const char *names[] = {kl_arena_printf(c->arena, "$%zu", i + 1), c->header->names[i]};
        if (item.columns == NULL || names[0] == NULL) {
            return kl_sql__no_memory(c->err);
        }
        if (!can_substitute(scope->planner, args[i])) {
            return kl_planner__decline(scope->planner, "this argument of an SQL function");
        }
        KL_TRY(convert(c, &scope->binder, i, &args[i]));
        for (size_t k = 0; k < KL_LEN(names); k++) {
            item.columns[2 * i + k] = (struct kl_scope_column){
                .result_col = {.name = kl_slice_str(names[k]), .type = args[i]->type}, .expr = args[i]};
        }
    }
    return kl_scope__add(scope, &item);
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

/* Fails if a VOLATILE function, whose relations are numbered from `first`, reads the table that the statement writes.
 * In PostgreSQL, each call sees the rows that the statement has written so far, but a subquery does not. */
static enum kl_rc reject_read_of_target(struct kl_compiler *c, const struct kl_select_scope *caller, unsigned first) {
    const struct kl_planner *p = caller->planner;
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

/* Binds the output of write_subquery with the caller's privileges and the function's search path. */
static enum kl_rc bind_subquery(
    struct kl_compiler *c, struct kl_binder *b, const char *sql, struct kl_expr **args, struct kl_expr **ret) {
    if (b->scope == NULL) { /* the caller may bind the statement again, with support for subqueries */
        return kl_fail(c->err, KL_E_UNSUPPORTED, "function %s() reads tables, which is not supported here", c->name);
    }
    struct kl_session session = *b->ctx->session;
    struct kl_sql_ctx ctx = *b->ctx;
    ctx.session = &session;
    ctx.n_cte_results = 0;
    ctx.users = kl_users_nested(ctx.users);
    if (c->header->search_path != NULL) {
        session.ns = kl_slice_str(c->header->search_path);
        session.in_view = true;
    }
    struct kl_select_scope scope = {.binder = *b,
        .planner = b->scope->planner,
        .stmt = b->scope->stmt,
        .query = b->scope->query,
        .has_arguments = true,
        .depth = b->scope->depth};
    scope.binder.scope = &scope;
    scope.binder.ctx = &ctx;
    scope.binder.narrow = true;
    KL_TRY(add_arguments(c, &scope, args));

    PgQuery__ParseResult *tree;
    KL_TRY(kl_planner__charge(scope.planner, strlen(sql)));
    char *plain;
    KL_TRY(kl_sql__plain_text(kl_slice_str(sql), c->arena, &plain, c->err));
    KL_TRY(kl_pg__parse(plain, false, &tree, c->err));
    const PgQuery__Node *link = tree->stmts[0]->stmt->select_stmt->target_list[0]->res_target->val;
    unsigned first_relation = scope.planner->n_relations;
    uint16_t outer_uses = scope.planner->uses;
    scope.planner->uses &= (uint16_t)~KL_USES_RANDOM;
    enum kl_rc rc = b->bind_link(&scope.binder, link->sub_link, ret, c->err);
    if (rc == KL_OK && scope.planner->uses & KL_USES_RANDOM && c->header->volatility == 'v') {
        rc = kl_planner__decline(
            scope.planner, "a volatile SQL function"); /* a subquery may run only once for all rows */
    }
    scope.planner->uses |= outer_uses;
    pg_query__parse_result__free_unpacked(tree, NULL);
    KL_TRY(rc);
    KL_TRY(reject_read_of_target(c, b->scope, first_relation));
    KL_TRY(convert(c, b, c->routine->result, ret));
    for (size_t i = 0; c->header->is_strict && i < c->header->n_arguments; i++) {
        struct kl_expr_when when = {.result = *ret};
        KL_TRY(kl_expr_is(&b->eb, KL_EXPR_IS_NOT_NULL, args[i], 0, &when.cond, c->err));
        KL_TRY(kl_expr_case(&b->eb, NULL, &when, 1, NULL, 0, ret, c->err));
    }
    return KL_OK;
}

enum kl_rc kl_compiler__inline(
    struct kl_compiler *c, struct kl_binder *b, struct kl_expr **args, struct kl_expr **ret) {
    struct kl_buf sql = {0};
    enum kl_rc rc = KL_OK;
    if (strcmp(c->header->language, "sql") == 0 && strcmp(c->header->result, "void") != 0 &&
        write_subquery(c->header->body, &sql)) {
        rc = bind_subquery(c, b, kl_buf_view(&sql).ptr, args, ret);
    }
    kl_buf_deinit(&sql);
    return rc;
}
