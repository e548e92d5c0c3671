/* Binds the expressions that create records. See bind_rows.h. */
#include "sql/bind/bind_list.h"
#include "sql/bind/bind_rows.h"
#include "sql/expr/catalog.h"
#include "sql/expr/uses.h"

bool kl_sql__is_row(const PgQuery__Node *n) { return n && n->node_case == PG_QUERY__NODE__NODE_ROW_EXPR; }

const struct kl_scope_item *kl_sql__whole_row(const struct kl_binder *b, const PgQuery__Node *n) {
    bool may_be = b->scope != NULL && n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF;
    return may_be ? kl_scope__row(b->scope, n->column_ref) : NULL;
}

enum kl_rc kl_sql__require_fields(struct kl_type t, struct kl_err *err) {
    if (t.id != KL_T_RECORD) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_WRONG_OBJECT_TYPE, "type %s is not composite", kl_type_ops(t.id)->name);
    }
    return t.fields != NULL
               ? KL_OK
               : kl_fail(err, KL_E_UNSUPPORTED, "the fields of this record are unknown, or differ between rows");
}

void kl_sql__record_field_use(const struct kl_binder *b, const struct kl_field *f) {
    bool is_wanted = kl_uses__is_active() && f->table_id != 0;
    const struct kl_table *t = is_wanted ? kl_cat_table_by_id(b->ctx->cat, f->table_id) : NULL;
    if (t != NULL) {
        kl_uses__add_column(t, (int)f->column, -1);
    }
}

/* Calls kl_expr_record. A regclass becomes a name, because the catalog is not available when a record is written. */
static enum kl_rc build_record(
    struct kl_binder *b, struct kl_fields *fields, struct kl_expr **args, struct kl_expr **ret, struct kl_err *err) {
    for (size_t i = 0; i < fields->n; i++) {
        KL_TRY(kl_expr_oid_as_name(&b->eb, &args[i], err));
    }
    return kl_expr_record(&b->eb, fields, args, ret, err);
}

/* Names are copied, because they must outlive the parse tree of a view. */
enum kl_rc kl_sql__bind_whole_row(
    struct kl_binder *b, const struct kl_scope_item *item, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, item->n_columns + 1);
    struct kl_fields *fields;
    KL_TRY_ALLOC(args != NULL, err);
    KL_TRY(kl_fields_new(item->n_columns, b->eb.arena, &fields, err));
    KL_TRY_ALLOC(
        item->type_name == NULL || (fields->name = kl_arena_printf(b->eb.arena, "%s", item->type_name)) != NULL, err);

    fields->n = 0;
    for (const struct kl_scope_column *c = item->columns; c < item->columns + item->n_columns; c++) {
        if (c->is_system) {
            continue;
        }
        struct kl_field *f = &fields->items[fields->n];
        /* A column alias does not change the row type of a table. */
        struct kl_slice name = item->type_name != NULL ? kl_slice_str(c->column->name) : c->result_col.name;
        KL_TRY(kl_sql__plan_dup(b->plan, name, &f->name, err));
        if (c->column != NULL) {
            f->table_id = c->table->id;
            f->column = (uint32_t)(c->column - c->table->cols);
        }
        args[fields->n++] = c->expr;
    }
    args[fields->n] = item->marker;
    KL_TRY(build_record(b, fields, args, ret, err));
    return kl_planner__charge(b->scope->planner, (*ret)->size);
}

static const struct kl_scope_item *star_item(const struct kl_binder *b, const PgQuery__Node *n) {
    return kl_pg__is_star(n, NULL) ? kl_sql__whole_row(b, n) : NULL;
}

enum kl_rc kl_sql__bind_fields(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *r,
    struct kl_expr ***ret, size_t *ret_n, struct kl_err *err) {
    size_t n = 0;
    for (size_t i = 0; i < r->n_args; i++) {
        const struct kl_scope_item *item = star_item(b, r->args[i]);
        n += item != NULL ? item->n_columns : 1;
    }
    if (n > KL_RECORD_FIELDS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a row can have at most %d fields", KL_RECORD_FIELDS_MAX);
    }
    struct kl_expr **args = *ret = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, n + 1);
    KL_TRY_ALLOC(args != NULL, err);

    n = 0;
    for (size_t i = 0; i < r->n_args; i++) {
        const struct kl_scope_item *item = star_item(b, r->args[i]);
        if (item == NULL) {
            KL_TRY(bind(b, r->args[i], &args[n++], err));
        }
        for (size_t k = 0; item != NULL && k < item->n_columns; k++) {
            if (!item->columns[k].is_system) {
                kl_scope__record_use(&item->columns[k], r->args[i]->column_ref->location, k + 1);
                args[n++] = item->columns[k].expr;
            }
        }
    }
    *ret_n = n;
    return KL_OK;
}

enum kl_rc kl_sql__bind_row(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__RowExpr *r, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args;
    struct kl_fields *fields;
    size_t n;
    KL_TRY(kl_sql__bind_fields(b, bind, r, &args, &n, err));
    KL_TRY(kl_fields_new(n, b->eb.arena, &fields, err));
    for (size_t i = 0; i < n; i++) {
        const char *name = kl_arena_printf(b->eb.arena, "f%zu", i + 1);
        KL_TRY_ALLOC(name != NULL, err);
        fields->items[i].name = kl_slice_str(name);
    }
    return build_record(b, fields, args, ret, err);
}

/* All placeholders have the same arguments. */
enum kl_rc kl_sql__bind_row_function(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret, struct kl_err *err) {
    const struct kl_list_function *fn = kl_sql__list_function(f);
    struct kl_expr *columns[KL_LEN(fn->columns) + 1] = {0};
    struct kl_fields *fields;
    KL_TRY(kl_sql__bind_set_call(b->scope, bind, f, columns));
    if (kl_expr_volatile(columns[0])) {
        return kl_fail(err, KL_E_UNSUPPORTED, "%s() of a volatile argument is supported only in FROM", fn->func.name);
    }

    KL_TRY(kl_fields_new(KL_LEN(fn->columns), b->eb.arena, &fields, err));
    for (fields->n = 0; columns[fields->n] != NULL; fields->n++) {
        fields->items[fields->n].name = kl_slice_str(fn->columns[fields->n]);
    }
    return build_record(b, fields, columns, ret, err);
}
