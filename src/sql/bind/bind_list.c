/* Binds relations whose rows come from the statement itself: VALUES, unnest() of literals or parameters,
 * generate_series(), and the elements or members of a JSON value.
 *
 * Each is a query without FROM whose single row holds all cells, arrays or bounds. The relation's step expands that row
 * into many rows. */
#include "sql/bind/bind_enum.h"
#include "sql/bind/scope.h"

#define CELLS_MAX 16384
#define ARRAYS_MAX 32

static enum kl_rc new_list(struct kl_planner *p, size_t n_cells, size_t width, struct kl_list *ret) {
    if (n_cells == 0 || n_cells > CELLS_MAX) {
        return kl_planner__decline(p, "a list of this length");
    }
    KL_TRY(kl_planner__new_query(p, NULL, &ret->query));
    struct kl_select *sel = &ret->query->select;
    sel->output = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, n_cells);
    sel->cols = KL_ARENA_ARRAY(&p->scratch, struct kl_sink_col, n_cells);
    sel->n_output = n_cells;
    ret->types = KL_ARENA_ARRAY(p->eb->arena, struct kl_type, width + 1);
    ret->width = width;
    return sel->output != NULL && sel->cols != NULL && ret->types != NULL ? KL_OK : kl_sql__no_memory(p->err);
}

/* Casts the n cells of column c to a common type, and stores them as outputs of the single-row query that holds all
 * cells. */
static enum kl_rc bind_column(
    struct kl_select_scope *s, struct kl_expr **cells, size_t n, size_t c, struct kl_list *l) {
    KL_TRY(kl_expr__unify(&s->binder.eb, cells, n, "VALUES", 0, &l->types[c], s->planner->err));
    for (size_t r = 0; r < n; r++) {
        if (kl_expr_volatile(cells[r])) {
            return kl_planner__decline(s->planner, "a volatile function in VALUES");
        }
        l->query->select.output[r * l->width + c] = cells[r];
    }
    return KL_OK;
}

/* Binds the cells of VALUES or of an array constructor, column by column. `items` holds n rows or, if `width` is 0, the
 * n cells of a single column. */
static enum kl_rc bind_cells(
    struct kl_select_scope *s, PgQuery__Node *const *items, size_t n, size_t width, struct kl_list *ret) {
    struct kl_expr **cells = KL_ARENA_ARRAY(&s->planner->scratch, struct kl_expr *, n + 1);
    if (cells == NULL) {
        return kl_sql__no_memory(s->planner->err);
    }
    KL_TRY(new_list(s->planner, n * KL_MAX(width, (size_t)1), KL_MAX(width, (size_t)1), ret));
    for (size_t c = 0; c < ret->width; c++) {
        for (size_t r = 0; r < n; r++) {
            if (width != 0 && items[r]->list->n_items != width) {
                return kl_planner__decline(s->planner, "this VALUES");
            }
            const PgQuery__Node *cell = width > 0 ? items[r]->list->items[c] : items[r];
            const struct kl_enum_scope enums = kl_sql__enum_scope(&s->binder);
            if (kl_sql__enum_of(&enums, cell) != NULL) {
                return kl_planner__decline(s->planner, "an enum in VALUES");
            }
            KL_TRY(kl_sql__bind_expr(&s->binder, cell, &cells[r], s->planner->err));
            if (kl_pg_is_array(cells[r]->type)) {
                return kl_planner__decline(s->planner, "an array in VALUES");
            }
        }
        KL_TRY(bind_column(s, cells, n, c, ret));
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_values(struct kl_select_scope *s, const PgQuery__SelectStmt *values, struct kl_list *ret) {
    size_t width = values->values_lists[0]->list->n_items;
    return bind_cells(s, values->values_lists, values->n_values_lists, width, ret);
}

/* Binds argument i of unnest(), which must have the form '{1,2}'::int[] or $1::int[]. The array is stored as a string,
 * along with its element type. */
static enum kl_rc bind_array(struct kl_select_scope *s, const PgQuery__Node *n, size_t i, struct kl_list *l) {
    const PgQuery__TypeCast *cast = n->node_case == PG_QUERY__NODE__NODE_TYPE_CAST ? n->type_cast : NULL;
    const struct kl_enum_scope enums = kl_sql__enum_scope(&s->binder);
    struct kl_expr *text;
    /* While parameter types are being inferred, fall back to DuckDB, because only the DuckDB SQL generator reports
     * array types for parameters. */
    if (cast == NULL || cast->type_name->n_array_bounds != 1 || s->binder.eb.inferred != NULL ||
        kl_sql__enum_of_type(&enums, cast->type_name) != NULL) {
        return kl_planner__decline(s->planner, "this array");
    }
    PgQuery__TypeName element = *cast->type_name;
    element.n_array_bounds = 0;
    KL_TRY(kl_sql__bind_type(&s->binder, &element, &l->types[i], s->planner->err));
    KL_TRY(kl_sql__bind_expr(&s->binder, cast->arg, &text, s->planner->err));
    bool is_key = kl_type_ops(l->types[i].id)->is_key && !kl_pg_is_reg(l->types[i]);
    if (!kl_expr__is_unknown(text) || !is_key) {
        return kl_planner__decline(s->planner, "this array");
    }
    l->query->select.output[i] = text;
    return KL_OK;
}

static enum kl_rc bind_unnest(struct kl_select_scope *s, const PgQuery__FuncCall *f, struct kl_list *ret) {
    if (f->n_args == 1 && f->args[0]->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR) {
        return bind_cells(s, f->args[0]->a_array_expr->elements, f->args[0]->a_array_expr->n_elements, 0, ret);
    }
    if (f->n_args > ARRAYS_MAX) {
        return kl_planner__decline(s->planner, "unnest");
    }
    KL_TRY(new_list(s->planner, f->n_args, f->n_args, ret));
    ret->kind = KL_LIST_ARRAYS;
    for (size_t i = 0; i < f->n_args; i++) {
        KL_TRY(bind_array(s, f->args[i], i, ret));
    }
    return KL_OK;
}

/* Binds generate_series() over integers, or over timestamps with an interval as the step. */
static enum kl_rc bind_series(struct kl_select_scope *s, const PgQuery__FuncCall *f, struct kl_list *ret) {
    struct kl_planner *p = s->planner;
    struct kl_expr *args[3], *at, *step;
    if (f->n_args != 2 && f->n_args != 3) {
        return kl_planner__decline(p, "this series");
    }
    KL_TRY(new_list(p, 3, 1, ret));
    KL_TRY(kl_expr_const(p->eb, kl_val_int(KL_T_INT, 1), &args[2], p->err));
    bool is_narrow = s->binder.narrow, are_integers = true;
    for (size_t i = 0; i < 3; i++) {
        if (i < f->n_args) {
            KL_TRY(kl_sql__bind_expr(&s->binder, f->args[i], &args[i], p->err));
        }
        if (kl_expr_volatile(args[i])) {
            return kl_planner__decline(p, "this series");
        }
        if (args[i]->type.id == KL_T_DATE) {
            KL_TRY(kl_expr_cast(p->eb, args[i], KL_TYPE(TIMESTAMP), 0, &args[i], p->err));
        }
        are_integers &= kl_type_is_integer(args[i]->type.id);
        is_narrow &= args[i]->type.id != KL_T_BIGINT;
    }
    struct kl_type first = kl_expr__first_type(args, 2);
    struct kl_type type = {.id = first.id};
    if (are_integers) {
        type.id = is_narrow ? KL_T_INT : KL_T_BIGINT;
    }
    for (size_t i = 0; i < 3; i++) {
        struct kl_type to = i < 2 || are_integers ? type : KL_TYPE(INTERVAL);
        bool fits = are_integers || ((type.id == KL_T_TIMESTAMP || type.id == KL_T_DATETIME) &&
                                        (args[i]->type.id == to.id || kl_expr__is_unknown(args[i])));
        if (!fits) {
            return kl_planner__decline(p, "this series");
        }
        KL_TRY(kl_expr__coerce(p->eb, args[i], to, 0, &args[i], p->err));
        ret->query->select.output[i] = args[i];
    }
    ret->kind = KL_LIST_SERIES;
    ret->types[0] = type;
    p->has_series = true;
    KL_TRY(kl_expr_slot(p->eb, 0, type, false, &at, p->err));
    KL_TRY(kl_expr_slot(p->eb, 2, args[2]->type, false, &step, p->err));
    return kl_expr_op(p->eb, KL_S("+"), at, step, 0, &ret->next, p->err);
}

/* Binds a function that returns the elements of a JSON array, or the keys or members of a JSON object. */
static enum kl_rc bind_json(
    struct kl_select_scope *s, const PgQuery__FuncCall *f, const struct kl_list_function *fn, struct kl_list *ret) {
    struct kl_planner *p = s->planner;
    size_t width = fn->columns[1] != NULL ? 2 : 1;
    struct kl_expr *json;
    if (f->n_args != 1) {
        return kl_planner__decline(p, "this call");
    }
    KL_TRY(new_list(p, 1, width, ret));
    KL_TRY(kl_sql__bind_expr(&s->binder, f->args[0], &json, p->err));
    /* While parameter types are being inferred, an untyped argument falls back to DuckDB, because the DuckDB SQL
     * generator determines the type that is reported to the client. */
    bool fits = json->type.id == KL_T_JSON || (kl_expr__is_unknown(json) && s->binder.eb.inferred == NULL);
    if (!fits || kl_expr_volatile(json)) {
        return kl_planner__decline(p, "this call");
    }
    KL_TRY(kl_expr__coerce(p->eb, json, KL_TYPE(JSON), 0, &json, p->err));
    ret->query->select.output[0] = json;
    ret->kind = fn->kind;
    ret->types[0] = KL_TYPE(TEXT);
    ret->types[width - 1] = fn->returns_text ? KL_TYPE(TEXT) : KL_TYPE(JSON);
    return KL_OK;
}

/* ---- lookup by function name ---- */

const struct kl_list_function *kl_sql__list_function(const PgQuery__Node *n) {
    static const struct kl_list_function known[] = {
        {"unnest", KL_LIST_ARRAYS, {NULL}, false},
        {"generate_series", KL_LIST_SERIES, {NULL}, false},
        {"json_array_elements", KL_LIST_ELEMENTS, {"value"}, false},
        {"jsonb_array_elements", KL_LIST_ELEMENTS, {"value"}, false},
        {"json_array_elements_text", KL_LIST_ELEMENTS, {"value"}, true},
        {"jsonb_array_elements_text", KL_LIST_ELEMENTS, {"value"}, true},
        {"json_each", KL_LIST_MEMBERS, {"key", "value"}, false},
        {"jsonb_each", KL_LIST_MEMBERS, {"key", "value"}, false},
        {"json_each_text", KL_LIST_MEMBERS, {"key", "value"}, true},
        {"jsonb_each_text", KL_LIST_MEMBERS, {"key", "value"}, true},
        {"json_object_keys", KL_LIST_MEMBERS, {NULL}, true},
        {"jsonb_object_keys", KL_LIST_MEMBERS, {NULL}, true},
    };
    const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
    bool is_plain = f != NULL && f->n_args > 0 && f->over == NULL && f->agg_filter == NULL && f->n_agg_order == 0 &&
                    !f->agg_distinct && !f->func_variadic;
    for (size_t i = 0; is_plain && i < KL_LEN(known); i++) {
        if (kl_slice_eq_str(kl_sql__func_name(f), known[i].name)) {
            return &known[i];
        }
    }
    return NULL;
}

enum kl_rc kl_sql__bind_list_call(struct kl_select_scope *s, const PgQuery__Node *call, struct kl_list *ret) {
    const struct kl_list_function *fn = kl_sql__list_function(call);
    s->planner->uses |= KL_USES_SETS;
    if (fn->kind == KL_LIST_ARRAYS) {
        return bind_unnest(s, call->func_call, ret);
    }
    if (fn->kind == KL_LIST_SERIES) {
        return bind_series(s, call->func_call, ret);
    }
    return bind_json(s, call->func_call, fn, ret);
}
