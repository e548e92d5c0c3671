/* Builds row values, and converts them to and from JSON and to text. See bind_rows.h. */
#include "sql/bind/bind_list.h"
#include "sql/bind/bind_rows.h"

#define FIELDS_MAX 1664

bool kl_sql__is_row(const PgQuery__Node *n) { return n && n->node_case == PG_QUERY__NODE__NODE_ROW_EXPR; }

const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n) {
    bool may_be = b->scope != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
    return may_be ? kl_scope__row(b->scope, n->column_ref) : NULL;
}

/* Returns the result of branch i of a CASE. The last branch is ELSE, which may be a NULL pointer. */
static const PgQuery__Node *case_result(const PgQuery__CaseExpr *c, size_t i) {
    return i < c->n_args ? c->args[i]->case_when->result : c->defresult;
}

bool kl_sql__is_row_value(const struct kl_binder *b, const PgQuery__Node *n) {
    if (n != NULL && n->node_case == PG_QUERY__NODE__NODE_CASE_EXPR) {
        size_t i = 0;
        while (i < n->case_expr->n_args && kl_pg__is_null(case_result(n->case_expr, i))) {
            i++;
        }
        return kl_sql__is_row_value(b, case_result(n->case_expr, i));
    }
    if (n == NULL || b->scope == NULL || kl_sql__is_row(n)) {
        return kl_sql__is_row(n);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL) {
        const struct kl_list_function *fn = kl_sql__list_function(n->func_call);
        return fn != NULL && fn->columns[1] != NULL;
    }
    return n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && kl_scope__is_row(b->scope, n->column_ref);
}

const struct kl_row_value *kl_scope__row_output(const struct kl_select_scope *s, size_t output) {
    const struct kl_row_value *row = s != NULL ? s->row_outputs : NULL;
    while (row != NULL && row->output != output) {
        row = row->next;
    }
    return row;
}

/* Builds an expression that is `value` if `marker` is not null. If `marker` is a NULL pointer, returns `value`. */
static enum kl_rc unless_null(
    struct kl_binder *b, struct kl_expr *marker, struct kl_expr *value, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr_when when = {.result = value};
    *ret = value;
    if (marker == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_expr_is(&b->eb, KL_EXPR_IS_NOT_NULL, marker, 0, &when.cond, err));
    return kl_expr_case(&b->eb, NULL, &when, 1, NULL, 0, ret, err);
}

/* Creates a row with space for n fields, which is null if `marker` is. */
static enum kl_rc new_row(
    struct kl_binder *b, size_t n, struct kl_expr *marker, struct kl_row_value **ret, struct kl_err *err) {
    struct kl_row_value *row = *ret = KL_ARENA_NEW(b->eb.arena, struct kl_row_value);
    if (n > FIELDS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a row can have at most %d fields", FIELDS_MAX);
    }
    if (row == NULL || (row->fields = KL_ARENA_ARRAY(b->eb.arena, struct kl_row_field, n + 1)) == NULL) {
        return kl_sql__no_memory(err);
    }
    if (marker != NULL) {
        KL_TRY(kl_expr_const(&b->eb, kl_val_bool(true), &row->present, err));
    }
    return unless_null(b, marker, row->present, &row->present, err);
}

/* ---- JSON ---- */

/* Restores one field. A JSON null becomes an SQL NULL. */
static enum kl_rc field_from_json(
    struct kl_binder *b, struct kl_expr *json, struct kl_row_field *f, struct kl_err *err) {
    struct kl_expr *name, *text, *member;
    struct kl_row_value *nested;
    KL_TRY(kl_expr_const(&b->eb, kl_val_text(f->name), &name, err));
    KL_TRY(kl_expr_op(&b->eb, KL_S("->>"), json, name, 0, &text, err));
    if (f->row != NULL) {
        KL_TRY(kl_row__from_json(b, f->row, text, &nested, err));
        f->row = nested;
        return KL_OK;
    }
    if (f->expr->type.id == KL_T_JSON) {
        KL_TRY(kl_expr_op(&b->eb, KL_S("->"), json, name, 0, &member, err));
        KL_TRY(unless_null(b, text, member, &text, err));
    }
    const struct kl_expr *like = f->expr;
    KL_TRY(kl_expr_cast(&b->eb, text, kl_expr__is_unknown(like) ? KL_TYPE(TEXT) : like->type, 0, &f->expr, err));
    f->expr->row_type = like->row_type;
    return KL_OK;
}

enum kl_rc kl_row__from_json(struct kl_binder *b, const struct kl_row_value *like, struct kl_expr *json,
    struct kl_row_value **ret, struct kl_err *err) {
    KL_TRY(new_row(b, like->n, json, ret, err));
    for (size_t i = 0; i < like->n; i++) {
        KL_TRY(b->scope != NULL ? kl_planner__charge(b->scope->planner, json->size + i / 8) : kl_sql__work(i, err));
        for (size_t k = 0; k < i; k++) {
            if (kl_slice_eq(like->fields[k].name, like->fields[i].name)) {
                return kl_fail(err, KL_E_UNSUPPORTED, "a row from a subquery must have distinct field names");
            }
        }
        (*ret)->fields[(*ret)->n++] = like->fields[i];
        KL_TRY(field_from_json(b, json, &(*ret)->fields[i], err));
    }
    return KL_OK;
}

enum kl_rc kl_row__unify(
    struct kl_binder *b, const struct kl_row_value *row, const struct kl_row_value **like, struct kl_err *err) {
    struct kl_row_value *both;
    if (row == NULL || *like == NULL) {
        *like = row != NULL ? row : *like;
        return KL_OK;
    }
    KL_TRY(new_row(b, row->n, NULL, &both, err));
    for (; row->n == (*like)->n && both->n < row->n; both->n++) {
        struct kl_row_field *f = &both->fields[both->n], other = row->fields[both->n];
        *f = (*like)->fields[both->n];
        struct kl_expr *pair[] = {f->expr, other.expr};
        struct kl_type type;
        if (!kl_slice_eq(f->name, other.name) || (f->row == NULL) != (other.row == NULL)) {
            break;
        }
        KL_TRY(kl_row__unify(b, other.row, &f->row, err));
        if (f->row == NULL && !kl_expr__is_unknown(other.expr)) {
            KL_TRY(kl_expr__unify(&b->eb, pair, 2, "row field", 0, &type, err));
            KL_TRY(kl_expr_slot(&b->eb, 0, type, true, &f->expr, err));
        }
    }
    if (both->n != row->n || both->n != (*like)->n) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the rows in one column must have the same fields");
    }
    *like = both;
    return KL_OK;
}

enum kl_rc kl_row__inherit_type(
    struct kl_binder *b, struct kl_expr *const *from, size_t n, struct kl_expr **e, struct kl_err *err) {
    const struct kl_row_value *type = NULL;
    for (size_t i = 0; i < n; i++) {
        if (from[i] == NULL || kl_expr__is_unknown(from[i]) || (kl_expr__is_const(from[i]) && from[i]->value.null)) {
            continue;
        }
        struct kl_err ignored;
        if (from[i]->row_type == NULL || kl_row__unify(b, from[i]->row_type, &type, &ignored) != KL_OK) {
            type = NULL;
            break;
        }
    }
    if ((*e)->row_type == type) {
        return KL_OK;
    }
    struct kl_expr *copy = KL_ARENA_NEW(b->eb.arena, struct kl_expr);
    if (copy == NULL) {
        return kl_sql__no_memory(err);
    }
    *copy = **e;
    copy->row_type = type;
    *e = copy;
    return KL_OK;
}

/* Builds a json_build_object call over n fields. If they exceed the argument limit, the two halves are built separately
 * and concatenated. */
static enum kl_rc object_of(
    struct kl_binder *b, const struct kl_row_field *fields, size_t n, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[KL_FUNC_MAX_ARGS];
    if (2 * n > KL_FUNC_MAX_ARGS) {
        KL_TRY(object_of(b, fields, n / 2, &args[0], err));
        KL_TRY(object_of(b, fields + n / 2, n - n / 2, &args[1], err));
        KL_TRY(kl_expr_call(&b->eb, KL_S(":json_concat"), args, 2, 0, ret, err));
        return kl_expr_cast(&b->eb, *ret, kl_pg_type(KL_PG_JSON), 0, ret, err);
    }
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr_const(&b->eb, kl_val_text(fields[i].name), &args[2 * i], err));
        args[2 * i + 1] = fields[i].expr;
        if (fields[i].row != NULL) {
            KL_TRY(kl_row__to_json(b, fields[i].row, &args[2 * i + 1], err));
        }
    }
    return kl_expr_call(&b->eb, KL_S("json_build_object"), args, 2 * n, 0, ret, err);
}

enum kl_rc kl_row__to_json(
    struct kl_binder *b, const struct kl_row_value *row, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(object_of(b, row->fields, row->n, ret, err));
    if (b->scope != NULL) {
        KL_TRY(kl_planner__charge(b->scope->planner, (*ret)->size));
    }
    KL_TRY(unless_null(b, row->present, *ret, ret, err));
    (*ret)->row_type = row;
    return KL_OK;
}

/* ---- text ---- */

/* Builds the quoted text of n fields, separated by commas. */
static enum kl_rc text_of(
    struct kl_binder *b, const struct kl_row_field *fields, size_t n, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[3] = {fields->expr};
    if (n > 1) {
        KL_TRY(text_of(b, fields, n / 2, &args[0], err));
        KL_TRY(kl_expr_const(&b->eb, kl_val_text(KL_S(",")), &args[1], err));
        KL_TRY(text_of(b, fields + n / 2, n - n / 2, &args[2], err));
        return kl_expr_call(&b->eb, KL_S("concat"), args, 3, 0, ret, err);
    }
    if (fields->row != NULL) {
        KL_TRY(kl_row__to_text(b, fields->row, args, err));
    }
    return n > 0 ? kl_expr_call(&b->eb, KL_S(":quote_field"), args, 1, 0, ret, err)
                 : kl_expr_const(&b->eb, kl_val_text(KL_S("")), ret, err);
}

enum kl_rc kl_row__to_text(
    struct kl_binder *b, const struct kl_row_value *row, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[3];
    KL_TRY(kl_expr_const(&b->eb, kl_val_text(KL_S("(")), &args[0], err));
    KL_TRY(text_of(b, row->fields, row->n, &args[1], err));
    KL_TRY(kl_expr_const(&b->eb, kl_val_text(KL_S(")")), &args[2], err));
    KL_TRY(kl_expr_call(&b->eb, KL_S("concat"), args, 3, 0, ret, err));
    return unless_null(b, row->present, *ret, ret, err);
}

/* ---- binding ---- */

/* Appends the declared columns of a FROM item to a row. */
static enum kl_rc add_columns(
    struct kl_binder *b, const struct kl_scope_item *item, struct kl_row_value *row, struct kl_err *err) {
    for (const struct kl_scope_column *c = item->columns; c < item->columns + item->n_columns; c++) {
        struct kl_row_value *nested = NULL;
        if (c->row != NULL) {
            KL_TRY(kl_row__from_json(b, c->row, c->expr, &nested, err));
        }
        if (!c->is_system) {
            row->fields[row->n++] =
                (struct kl_row_field){c->result_col.name, nested ? NULL : c->expr, nested, c->table, c->column};
            /* The name must outlive the parse tree of a view. */
            KL_TRY(kl_sql__plan_dup(b->plan, c->result_col.name, &row->fields[row->n - 1].name, err));
        }
    }
    return KL_OK;
}

static const struct kl_scope_item *star_item(const struct kl_binder *b, const PgQuery__Node *n) {
    return kl_pg__is_star(n, NULL) ? kl_sql__whole_row(b, n) : NULL;
}

/* Binds ROW(..), which expands t.* and names its fields f1, f2 and so on. */
static enum kl_rc bind_constructor(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *r,
    struct kl_row_value **ret, struct kl_err *err) {
    size_t n = 0;
    for (size_t i = 0; i < r->n_args; i++) {
        const struct kl_scope_item *item = star_item(b, r->args[i]);
        n += item != NULL ? item->n_columns : 1;
    }
    KL_TRY(new_row(b, n, NULL, ret, err));
    struct kl_row_value *row = *ret, *nested;
    for (size_t i = 0; i < r->n_args; i++) {
        const struct kl_scope_item *item = star_item(b, r->args[i]);
        if (item != NULL) {
            for (size_t k = 0; k < item->n_columns; k++) {
                if (!item->columns[k].is_system) {
                    kl_scope__record_use(&item->columns[k], r->args[i]->column_ref->location, k + 1);
                }
            }
            KL_TRY(add_columns(b, item, row, err));
        } else if (kl_sql__is_row_value(b, r->args[i])) {
            KL_TRY(kl_sql__bind_row(b, bind, r->args[i], &nested, err));
            row->fields[row->n++].row = nested;
        } else {
            KL_TRY(bind(b, r->args[i], &row->fields[row->n++].expr, err));
        }
    }
    for (size_t i = 0; i < row->n; i++) {
        const char *name = kl_arena_printf(b->eb.arena, "f%zu", i + 1);
        if (name == NULL) {
            return kl_sql__no_memory(err);
        }
        row->fields[i].name = kl_slice_str(name);
    }
    return KL_OK;
}

/* Binds a set-returning function with several columns. All placeholders have the same arguments. */
static enum kl_rc bind_function(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f,
    struct kl_row_value **ret, struct kl_err *err) {
    const struct kl_list_function *fn = kl_sql__list_function(f);
    struct kl_expr *columns[KL_LEN(fn->columns)];
    KL_TRY(kl_sql__bind_set_call(b->scope, bind, f, columns));
    if (kl_expr_volatile(columns[0])) {
        return kl_fail(err, KL_E_UNSUPPORTED, "%s() of a volatile argument is supported only in FROM", fn->func.name);
    }
    KL_TRY(new_row(b, KL_LEN(columns), NULL, ret, err));
    for (size_t i = 0; i < KL_LEN(columns) && fn->columns[i] != NULL; i++) {
        (*ret)->fields[(*ret)->n++] = (struct kl_row_field){.name = kl_slice_str(fn->columns[i]), .expr = columns[i]};
    }
    return KL_OK;
}

enum kl_rc kl_row__bind_case(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__CaseExpr *c,
    const struct kl_row_value **ret_like, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr_when *whens = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr_when, c->n_args + 1);
    struct kl_expr *operand = NULL;
    if (whens == NULL) {
        return kl_sql__no_memory(err);
    }
    *ret_like = NULL;
    KL_TRY(c->arg != NULL ? bind(b, c->arg, &operand, err) : KL_OK);
    for (size_t i = 0; i <= c->n_args && case_result(c, i) != NULL; i++) {
        struct kl_row_value *row;
        KL_TRY(i < c->n_args ? bind(b, c->args[i]->case_when->expr, &whens[i].cond, err) : KL_OK);
        if (!kl_sql__is_row_value(b, case_result(c, i))) {
            KL_TRY(bind(b, case_result(c, i), &whens[i].result, err));
            continue;
        }
        KL_TRY(kl_sql__bind_row(b, bind, case_result(c, i), &row, err));
        KL_TRY(kl_row__unify(b, row, ret_like, err));
        KL_TRY(kl_row__to_json(b, row, &whens[i].result, err));
    }
    KL_TRY(
        kl_expr_case(&b->eb, operand, whens, c->n_args, whens[c->n_args].result, kl_sql__at(b, c->location), ret, err));
    (*ret)->row_type = *ret_like;
    return KL_OK;
}

enum kl_rc kl_sql__bind_row(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_row_value **ret, struct kl_err *err) {
    if (kl_sql__is_row(n)) {
        return bind_constructor(b, bind, n->row_expr, ret, err);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL) {
        return bind_function(b, bind, n->func_call, ret, err);
    }
    if (n->node_case == PG_QUERY__NODE__NODE_CASE_EXPR) {
        const struct kl_row_value *like;
        struct kl_expr *json;
        KL_TRY(kl_row__bind_case(b, bind, n->case_expr, &like, &json, err));
        return like != NULL && b->scope != NULL && !kl_expr_volatile(json)
                   ? kl_row__from_json(b, like, json, ret, err)
                   : kl_fail(err, KL_E_UNSUPPORTED, "a CASE that returns a row is not supported here");
    }
    const struct kl_scope_item *item = kl_sql__whole_row(b, n);
    if (item == NULL) {
        const struct kl_scope_column *c = kl_scope__column(b->scope, n->column_ref);
        return kl_row__from_json(b, c->row, c->expr, ret, err);
    }
    KL_TRY(new_row(b, item->n_columns, item->marker, ret, err));
    return add_columns(b, item, *ret, err);
}
