/* Whole rows and arrays as arguments of the functions that make JSON. */
#include "sql/bind/bind_group.h"
#include "sql/bind/scope.h"

const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n) {
    bool may_be = b->scope != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
    return may_be ? kl_scope__row(b->scope, n->column_ref) : NULL;
}

static enum kl_rc array_as_json(struct kl_binder *b, struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *text = KL_ARENA_NEW(b->eb.arena, struct kl_expr);
    if (text == NULL) {
        return kl_sql__no_room(err);
    }
    *text = **e;
    text->type = KL_TYPE(TEXT);
    return kl_expr_cast(&b->eb, text, kl_pg_type(KL_PG_JSON), 0, e, err);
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
