/* Binds the functions of expr/pg_functions.def. See bind_catalog.h. A CALL becomes a node that the engine evaluates,
 * and a MACRO is replaced with its template. */
#include "sql/bind/bind_catalog.h"
#include "sql/bind/search_path.h"

#include "catalog/pg_relations.h"
#include "sql/expr/uses.h"

/* ---- templates ---- */

struct template_binder {
    struct kl_binder binder;
    struct kl_expr **args;
};

/* Resolves the columns a1, a2 and so on of a template to the arguments of the call. */
static enum kl_rc bind_argument(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    *ret = KL_CONTAINER_OF(b, struct template_binder, binder)->args[kl_pg__string(ref->fields[0])[1] - '1'];
    return KL_OK;
}

enum kl_rc kl_sql__bind_template(struct kl_binder *b, kl_sql__bind_fn *bind, const char *template,
    struct kl_expr **args, struct kl_expr **ret, struct kl_err *err) {
    char *text = kl_arena_printf(b->eb.arena, "SELECT %s", template);
    KL_TRY_ALLOC(text != NULL, err);
    for (char *c = text; (c = strpbrk(c, "$#")) != NULL;) {
        *c = 'a';
    }
    struct template_binder inner = {
        {.ctx = b->ctx, .plan = b->plan, .in = b->in, .eb = b->eb, .bind_column = bind_argument}, args};
    PgQuery__ParseResult *tree;
    KL_TRY(kl_pg__parse(text, false, &tree, err));
    kl_uses__pause();
    enum kl_rc rc = bind(&inner.binder, tree->stmts[0]->stmt->select_stmt->target_list[0]->res_target->val, ret, err);
    kl_uses__resume();
    pg_query__parse_result__free_unpacked(tree, NULL);
    return rc;
}

/* Binds a column of the relation that the whole-row reference `row` names. */
static enum kl_rc bind_field(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *row, const char *column,
    struct kl_expr **ret, struct kl_err *err) {
    if (row->node_case != PG_QUERY__NODE__NODE_COLUMN_REF) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the first argument of this function must be a row of pg_attribute");
    }
    const PgQuery__Node *n = kl_pg__column_node(b->eb.arena, kl_pg__string(row->column_ref->fields[0]), column, -1);
    return n != NULL ? bind(b, n, ret, err) : kl_fail_memory(err);
}

/* ---- calls ---- */

static struct kl_slice session_schema(const struct kl_binder *b) {
    const struct kl_sql_ctx *ctx = b->ctx;
    const struct kl_namespace *ns = kl_cat_namespace(
        ctx->cat, kl_cat_resolve_namespace(ctx->cat, kl_sql_current_namespace(ctx->cat, ctx->session)));
    return ns != NULL ? kl_slice_str(kl_cat_schema_name(ctx->cat, ns->name))
                      : kl_sql_current_namespace(ctx->cat, ctx->session);
}

/* Binds current_schema() as a constant, because plans are cached for each search path. */
static enum kl_rc bind_current_schema(struct kl_binder *b, struct kl_expr **ret, struct kl_err *err) {
    b->uses |= KL_USES_SESSION;
    struct kl_search_path path;
    kl_sql_search_path(b->ctx->cat, b->ctx->session, &path);
    if (path.head == KL_PATH_TEMPORARY) {
        return kl_fail(err, KL_E_UNSUPPORTED, "current_schema is not supported if search_path starts with pg_temp");
    }
    struct kl_val name = kl_val_text(path.head == KL_PATH_CATALOG ? KL_S("pg_catalog") : session_schema(b));
    KL_TRY(kl_expr_const(&b->eb, path.head == KL_PATH_NOTHING ? kl_val_null(KL_T_TEXT) : name, ret, err));
    (*ret)->type = kl_pg_type(KL_PG_NAME);
    return KL_OK;
}

enum kl_rc kl_sql__bind_catalog_value(
    struct kl_binder *b, const PgQuery__SQLValueFunction *f, struct kl_expr **ret, struct kl_err *err) {
    if (!kl_sql__has_catalog(b)) {
        return kl_fail_at(
            err, KL_E_UNSUPPORTED, kl_sql__at(b, f->location), "this SQL value function is not supported here");
    }
    if (f->op == PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_SCHEMA) {
        return bind_current_schema(b, ret, err);
    }
    kl_sql__use_catalog(b);
    return kl_expr_catalog_call(&b->eb, "current_database", NULL, 0, ret, err);
}

struct kl_type kl_sql__catalog_argument_type(struct kl_slice function, size_t i) {
    static const struct {
        const char *name;
        uint8_t types[KL_CATALOG_MAX_ARGS];
    } known[] = {
        {"format_type", {KL_PG_OID, KL_PG_INT4}},
        {"pg_get_constraintdef", {KL_PG_OID, KL_PG_BOOL}},
        {"pg_get_indexdef", {KL_PG_OID, KL_PG_INT4, KL_PG_BOOL}},
        {"pg_get_viewdef", {[1] = KL_PG_BOOL}},
        {"pg_get_expr", {[2] = KL_PG_BOOL}},
        {"obj_description", {KL_PG_OID}},
        {"col_description", {KL_PG_OID, KL_PG_INT4}},
        {"current_schemas", {KL_PG_BOOL}},
        {"pg_get_userbyid", {KL_PG_OID}},
        {"pg_table_is_visible", {KL_PG_OID}},
        {"pg_cancel_backend", {KL_PG_INT4}},
        {"pg_terminate_backend", {KL_PG_INT4}},
        {"pg_blocking_pids", {KL_PG_INT4}},
    };
    for (size_t k = 0; i < KL_CATALOG_MAX_ARGS && k < KL_LEN(known); k++) {
        if (kl_slice_eq_str(function, known[k].name)) {
            return kl_pg_type(known[k].types[i]);
        }
    }
    return KL_TYPE(NULL);
}

enum kl_rc kl_sql__bind_catalog_call(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    static const char field_prefix[] = "(#1).";
    *ret = NULL;
    if (!kl_sql__has_catalog(b)) {
        return KL_OK;
    }
    if (f->n_args == 0 && kl_slice_eq_str(kl_sql__func_name(f), "current_schema")) {
        return bind_current_schema(b, ret, err);
    }
    const struct kl_pg_function *fn = kl_sql__pg_function(f);
    if (fn == NULL) {
        return KL_OK;
    }
    struct kl_type result = kl_catalog_value_type(kl_pg_relation_type(kl_slice_str(fn->result)));
    if (fn->template != NULL && strncmp(fn->template, field_prefix, strlen(field_prefix)) == 0) {
        return bind_field(b, bind, f->args[0], fn->template + strlen(field_prefix), ret, err);
    }

    struct kl_expr *args[KL_CATALOG_MAX_ARGS];
    KL_ASSERT(f->n_args <= KL_LEN(args));
    for (size_t i = 0; i < f->n_args; i++) {
        KL_TRY(bind(b, f->args[i], &args[i], err));
        kl_expr_expect(&b->eb, args[i], kl_sql__catalog_argument_type(kl_slice_str(fn->name), i));
        if (fn->template == NULL && kl_expr__is_unknown(args[i])) {
            KL_TRY(kl_expr_cast(&b->eb, args[i], KL_TYPE(TEXT), 0, &args[i], err));
        }
    }
    if (fn->template != NULL) {
        KL_TRY(kl_sql__bind_template(b, bind, fn->template, args, ret, err));
        return kl_expr_cast(&b->eb, *ret, result, kl_sql__at(b, f->location), ret, err);
    }
    kl_sql__use_catalog(b);
    KL_TRY(kl_expr_catalog_call(&b->eb, fn->name, args, f->n_args, ret, err));
    if ((*ret)->func->flags & KL_FUNC_VOLATILE) {
        (*ret)->flags |= KL_EXPR_VOLATILE;
        b->uses |= KL_USES_RANDOM;
    }
    return KL_OK;
}

/* ---- results ---- */

enum kl_rc kl_sql__output_oid_names(struct kl_binder *b, struct kl_select *sel, struct kl_err *err) {
    struct kl_expr **output = NULL;
    for (size_t i = 0; i < sel->n_output; i++) {
        bool is_number =
            i < b->in->n_targets && kl_type_is_integer(kl_type_scalar(b->in->target->cols[b->in->targets[i]].type).id);
        if (is_number || !kl_type_is_oid_alias(sel->output[i]->type)) {
            continue;
        }
        if (output == NULL) { /* DISTINCT may share the array, and compares the OIDs */
            output = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, sel->n_output);
            KL_TRY_ALLOC(output != NULL, err);
            sel->output = memcpy(output, sel->output, sel->n_output * sizeof(*output));
        }
        uint8_t pg = output[i]->type.pg;
        KL_TRY(kl_expr_oid_as_name(&b->eb, &output[i], err));
        ((struct kl_sink_col *)sel->cols)[i].type = (struct kl_type){.id = output[i]->type.id, .pg = pg};
    }
    return KL_OK;
}
