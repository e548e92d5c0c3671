/* Whole rows and arrays as arguments of the functions that make JSON, and arrays in COALESCE. */
#include "sql/bind/bind_group.h"
#include "sql/bind/scope.h"

const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n) {
    bool may_be = b->scope != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
    return may_be ? kl_scope__row(b->scope, n->column_ref) : NULL;
}

/* A cast between an array and a text changes no value. */
static enum kl_rc array_as_json(struct kl_binder *b, struct kl_expr **e, struct kl_err *err) {
    KL_TRY(kl_expr_cast(&b->eb, *e, KL_TYPE(TEXT), 0, e, err));
    return kl_expr_cast(&b->eb, *e, kl_pg_type(KL_PG_JSON), 0, e, err);
}

enum kl_rc kl_sql__bind_array_to_json(
    struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_sql__bind_expr(b, n, ret, err));
    return kl_expr__is_array(*ret) ? array_as_json(b, ret, err)
                                   : kl_fail(err, KL_E_UNSUPPORTED, "the function array_to_json() has no native form");
}

/* '{}', '{}'::int[] or ARRAY[]::int[] */
static bool is_empty_array(const PgQuery__Node *n) {
    bool cast = n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST && n->type_cast->type_name->n_array_bounds == 1;
    const PgQuery__Node *bare = cast ? n->type_cast->arg : n;
    const char *text = kl_pg__text_const(bare);
    return text != NULL
               ? strcmp(text, "{}") == 0
               : cast && bare->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR && bare->a_array_expr->n_elements == 0;
}

enum kl_rc kl_sql__bind_coalesce(
    struct kl_binder *b, const PgQuery__CoalesceExpr *c, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, c->n_args);
    int at = kl_sql__at(b, c->location);
    KL_TRY(args != NULL ? kl_sql__bind_expr(b, c->args[0], &args[0], err) : kl_sql__no_room(err));
    if (c->n_args == 2 && kl_expr__is_array(args[0]) && is_empty_array(c->args[1])) {
        struct kl_type array = args[0]->type;
        KL_TRY(kl_expr_cast(&b->eb, args[0], KL_TYPE(TEXT), at, &args[0], err));
        KL_TRY(kl_expr_const(&b->eb, kl_val_text(KL_S("[]")), &args[1], err));
        KL_TRY(kl_expr_call(&b->eb, KL_S("coalesce"), args, 2, at, ret, err));
        return kl_expr_cast(&b->eb, *ret, array, at, ret, err);
    }
    for (size_t i = 1; i < c->n_args; i++) {
        KL_TRY(kl_sql__bind_expr(b, c->args[i], &args[i], err));
    }
    return kl_expr_call(&b->eb, KL_S("coalesce"), args, c->n_args, at, ret, err);
}

static enum kl_rc object_of(
    struct kl_binder *b, const struct kl_scope_column *columns, size_t n, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[KL_FUNC_MAX_ARGS];
    if (2 * n > KL_FUNC_MAX_ARGS) {
        KL_TRY(object_of(b, columns, n / 2, &args[0], err));
        KL_TRY(object_of(b, columns + n / 2, n - n / 2, &args[1], err));
        KL_TRY(kl_expr_call(&b->eb, KL_S(":json_concat"), args, 2, 0, ret, err));
        return kl_expr_cast(&b->eb, *ret, kl_pg_type(KL_PG_JSON), 0, ret, err);
    }
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_const(&b->eb, kl_val_text(columns[i].shown.name), &args[2 * i], err));
        args[2 * i + 1] = columns[i].expr;
        KL_TRY(kl_expr__is_array(columns[i].expr) ? array_as_json(b, &args[2 * i + 1], err) : KL_OK);
    }
    return kl_expr_call(&b->eb, KL_S("json_build_object"), args, 2 * n, 0, ret, err);
}

/* It has the columns that were declared. Where a LEFT JOIN has found no row it is NULL, not an object of NULLs. */
static enum kl_rc row_as_json(
    struct kl_binder *b, const struct kl_scope_item *row, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr_when found;
    size_t n = 0;
    while (n < row->n_columns && !row->columns[n].is_system) {
        n++;
    }
    KL_TRY(object_of(b, row->columns, n, ret, err));
    (void)kl_sql__reads(b->scope->p, *ret); /* it counts with its size */
    KL_TRY(kl_planner__charge(b->scope->p, n));
    if (row->marker == NULL) {
        return KL_OK;
    }
    found.result = *ret;
    KL_TRY(kl_expr_is(&b->eb, KL_EXPR_IS_NOT_NULL, row->marker, 0, &found.cond, err));
    return kl_expr_case(&b->eb, NULL, &found, 1, NULL, 0, ret, err);
}

enum kl_rc kl_sql__bind_counted(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_scope_item *row = kl_sql__whole_row(b, n);
    if (row == NULL || row->is_value || row < b->scope->items || row >= b->scope->items + b->scope->n_items) {
        return kl_sql__bind_as_json(b, n, ret, err);
    }
    *ret = row->marker;
    return *ret != NULL ? KL_OK : kl_expr_const(&b->eb, kl_val_bool(true), ret, err);
}

enum kl_rc kl_sql__bind_as_json(struct kl_binder *b, const PgQuery__Node *n, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_scope_item *row = kl_sql__whole_row(b, n);
    if (row != NULL && row->is_value) {
        return kl_planner__decline(b->scope->p, "the row of a function");
    }
    if (row != NULL) {
        return row_as_json(b, row, ret, err);
    }
    KL_TRY(kl_sql__bind_expr(b, n, ret, err));
    return kl_expr__is_array(*ret) ? array_as_json(b, ret, err) : KL_OK;
}
