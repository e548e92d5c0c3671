/* Inlines a function that returns a set or a row as a derived table. Like a view, its query has the privileges, the
 * policies and the partition of the caller. See inline.h. */
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_list.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/routine/inline.h"
#include "sql/expr/uses.h"

/* Lists the functions that `n` may call. Errors are ignored, because binding the call reports them. */
static void find_candidates(const struct kl_binder *b, const PgQuery__Node *n, struct kl_candidates *ret) {
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    enum kl_agg_kind kind;
    *ret = (struct kl_candidates){0};
    if (f == NULL || f->over || f->agg_filter || f->n_agg_order > 0 || f->agg_distinct || f->agg_star ||
        kl_sql__aggregate_kind(f, &kind) || kl_sql__list_function(f) != NULL) {
        return;
    }
    struct kl_slice builtin = kl_sql__func_name(f);
    if (f->funcformat == KL_PROCEDURE_FORMAT || !kl_expr_has_function(builtin) ||
        kl_sql__is_function_hidden(b->ctx, builtin)) {
        (void)!kl_sql__find_candidates(b, f, ret, &(struct kl_err){0});
    }
}

const struct kl_function *kl_sql__called_function(const struct kl_binder *b, const PgQuery__Node *n) {
    __attribute__((cleanup(kl_candidates_deinit))) struct kl_candidates found;
    find_candidates(b, n, &found);
    return found.n > 0 ? found.items[0].is.function : found.first.function;
}

bool kl_sql__calls_row_function(const struct kl_binder *b, const PgQuery__Node *n) {
    __attribute__((cleanup(kl_candidates_deinit))) struct kl_candidates found;
    find_candidates(b, n, &found);
    return found.n > 0 && kl_function_returns_rows(&found.items[0].header);
}

bool kl_sql__interprets_rows(const struct kl_binder *b, const PgQuery__Node *n) {
    __attribute__((cleanup(kl_candidates_deinit))) struct kl_candidates found;
    find_candidates(b, n, &found);
    return kl_call__must_interpret(&found, b->eb.arena);
}

const char *kl_sql__output_argument(const struct kl_binder *b, const PgQuery__Node *n) {
    __attribute__((cleanup(kl_candidates_deinit))) struct kl_candidates found;
    find_candidates(b, n, &found);
    const struct kl_function_header *h = found.n > 0 ? &found.items[0].header : NULL;
    return h != NULL && h->n_outputs == 1 && h->output_name[0] != '\0' ? h->output_name : NULL;
}

static enum kl_rc add_column(struct kl_call *call, const char *name, const char *type) {
    struct kl_variable variable;
    KL_TRY_ALLOC(name != NULL, call->compiler.err);
    kl_uses__pause();
    enum kl_rc rc = kl_compiler__typed(&call->compiler, name, type, &variable);
    kl_uses__resume();
    if (rc == KL_OK && variable.domain != NULL && (call->header.returns_set || call->query.sql != NULL)) {
        return kl_sql__unavailable(call->compiler.err, "a domain in the rows of a function");
    }
    call->columns[call->n_columns++] =
        (struct kl_sink_col){.name = kl_slice_str(name), .type = kl_type_unmodified(variable.column.type)};
    return rc;
}

enum kl_rc kl_call__describe(struct kl_call *call) {
    const struct kl_function_header *h = &call->header;
    struct kl_compiler *c = &call->compiler;
    struct kl_table *t = kl_sql_result_table(call->ctx.cat, call->ns, h);
    call->is_scalar = t == NULL && h->n_outputs <= 1;
    size_t n = t != NULL ? t->n_cols : KL_MAX(h->n_outputs, (size_t)1);
    call->columns = KL_ARENA_ARRAY(c->arena, struct kl_sink_col, n + 1); /* one more for WITH ORDINALITY */
    KL_TRY_ALLOC(call->columns != NULL, c->err);

    for (size_t i = 0; t != NULL && i < t->n_cols; i++) {
        call->columns[call->n_columns++] =
            (struct kl_sink_col){.name = kl_slice_str(t->cols[i].name), .type = t->cols[i].type};
    }
    for (size_t i = 0; t == NULL && i < h->n_parameters; i++) {
        const struct kl_function_parameter *p = &h->parameters[i];
        if (kl_parameter_is_output(p)) {
            bool is_numbered = p->name[0] == '\0' && !call->is_scalar;
            KL_TRY(add_column(
                call, is_numbered ? kl_arena_printf(c->arena, "column%zu", call->n_columns + 1) : p->name, p->type));
        }
    }
    return t == NULL && h->n_outputs == 0 ? add_column(call, "", h->result) : KL_OK;
}

/* Writes the query of the derived table. */
static void write_query(const struct kl_call *call, bool is_numbered, struct kl_buf *out) {
    kl_buf_puts(out, is_numbered ? "SELECT *, row_number() OVER () FROM (" : "");
    if (!kl_uses__may_inline()) { /* a view depends only on the function's signature */
        for (size_t i = 0; i < call->n_columns; i++) {
            kl_buf_puts(out, i == 0 ? "SELECT NULL" : ", NULL");
        }
        kl_buf_puts(out, " LIMIT 0");
    } else if (!call->header.returns_set) { /* the result is a row of NULLs if the query finds none */
        kl_buf_printf(out, "SELECT r.* FROM (SELECT 1) one LEFT JOIN (%s) r ON \"" KL_CALL_RUNS "\"", call->query.sql);
    } else if (call->header.is_strict) {
        kl_buf_printf(out, "SELECT * FROM (%s) r WHERE \"" KL_CALL_RUNS "\"", call->query.sql);
    } else {
        kl_buf_puts(out, call->query.sql);
    }
    kl_buf_puts(out, is_numbered ? ") r" : "");
    kl_buf_putc(out, '\0');
}

/* Gives the outputs of the query the names and types of the function's columns. */
static enum kl_rc convert_outputs(struct kl_call *call, struct kl_select_scope *inner, bool is_numbered) {
    struct kl_compiler *c = &call->compiler;
    struct kl_select *sel = &inner->query->select;
    if (!call->is_scalar && sel->n_output == 1u + is_numbered && sel->output[0]->type.id == KL_T_RECORD) {
        kl_fail(
            c->err, KL_E_UNSUPPORTED, "the query of function %s() must return columns instead of a record", c->name);
        kl_err_hint(c->err, "Select t.* instead of t.");
        return KL_E_UNSUPPORTED;
    }
    if (sel->n_output != call->n_columns + is_numbered) {
        return kl_fail_state(c->err, KL_E_EXEC, KL_STATE_DATATYPE_MISMATCH,
            "the query of function %s() returns %zu columns instead of %zu", c->name,
            (size_t)sel->n_output - is_numbered, call->n_columns);
    }
    call->columns[call->n_columns] = (struct kl_sink_col){.name = KL_S("ordinality"), .type = KL_TYPE(BIGINT)};

    /* The outputs are copied, because DISTINCT may share their array. */
    struct kl_expr **output = KL_ARENA_ARRAY(c->arena, struct kl_expr *, sel->n_output + 1);
    KL_TRY_ALLOC(output != NULL, c->err);
    for (size_t i = 0; i < sel->n_output; i++) {
        struct kl_sink_col *column = &call->columns[i];
        output[i] = (struct kl_expr *)sel->output[i];
        KL_TRY(kl_call__convert_result(call, &inner->binder, column->type, &output[i]));
        KL_TRY(kl_sql__plan_dup(inner->binder.plan, column->name, &column->name, c->err));
        column->type = output[i]->type;
    }
    sel->output = (const struct kl_expr **)output;
    sel->cols = call->columns;
    return KL_OK;
}

enum kl_rc kl_call__bind_rows(struct kl_call *call, struct kl_select_scope *caller, const PgQuery__RangeFunction *f,
    kl_call__query_fn *bind_query, struct kl_select_scope **ret) {
    struct kl_planner *p = caller->planner;
    KL_TRY(
        kl_call__resolve(call, &caller->binder, kl_sql__bind_expr, f->functions[0]->list->items[0]->func_call, p->err));
    if (call->header.is_security_definer || call->query.sql == NULL) {
        return kl_planner__decline(p, "inlining this function");
    }
    if (f->n_coldeflist > 0 || f->is_rowsfrom) {
        return kl_planner__decline(p, "a user-defined function with ROWS FROM or a column definition list");
    }

    struct kl_select_scope *arguments;
    KL_TRY(kl_call__describe(call));
    KL_TRY(kl_call__convert_arguments(call, &caller->binder));
    KL_TRY(kl_call__open_scope(call, caller, &arguments));
    if (call->is_scalar && call->columns[0].name.len == 0) {
        call->columns[0].name = kl_slice_str(f->alias != NULL ? f->alias->aliasname : call->function->name);
    }

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf sql = {0};
    unsigned first_relation = p->n_relations;
    write_query(call, f->ordinality, &sql);
    KL_TRY(kl_call__enter(call, sql.failed ? NULL : sql.data));
    enum kl_rc rc = bind_query(arguments, call->tree->stmts[0]->stmt, ret);
    kl_call__leave(call);
    KL_TRY(rc);
    KL_TRY(kl_call__check_reads(call, caller, first_relation));
    return convert_outputs(call, *ret, f->ordinality);
}
