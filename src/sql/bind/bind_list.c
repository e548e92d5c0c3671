/* Binds VALUES and the functions in FROM.
 *
 * Each becomes a query without FROM whose single row holds all cells or arguments. The relation's step expands that row
 * into many rows. */
#include "sql/bind/bind_list.h"
#include "sql/bind/bind_domain.h"
#include "sql/bind/bind_rows.h"
#include "sql/bind/routine/call.h"
#include "sql/bind/routine/inline.h"
#include "sql/bind/target_cast.h"
#include "sql/expr/domain_check.h"

#define CELLS_MAX 250000

/* ---- VALUES ---- */

static enum kl_rc new_cells(struct kl_planner *p, size_t n_cells, size_t width, struct kl_list *ret) {
    if (n_cells > CELLS_MAX) {
        return kl_planner__too_many(p, "a VALUES list", CELLS_MAX, "values");
    }
    *ret = (struct kl_list){.call = {.kind = KL_LIST_CELLS, .n_args = n_cells, .width = width}};
    ret->args = KL_ARENA_ARRAY(&p->scratch, struct kl_expr *, n_cells);
    ret->call.types = KL_ARENA_ARRAY(p->eb->arena, struct kl_type, width);
    return ret->args != NULL && ret->call.types != NULL ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__bind_values(struct kl_select_scope *s, const PgQuery__SelectStmt *values, struct kl_list *ret) {
    struct kl_planner *p = s->planner;
    size_t n = values->n_values_lists, width = values->values_lists[0]->list->n_items;
    struct kl_expr **cells = KL_ARENA_ARRAY(&p->scratch, struct kl_expr *, n);
    const char **names = KL_ARENA_ARRAY(&p->scratch, const char *, width);
    const struct kl_user_type **domains = KL_ARENA_ARRAY(&p->scratch, const struct kl_user_type *, width);
    KL_TRY_ALLOC(cells != NULL && names != NULL && domains != NULL, p->err);
    KL_TRY(new_cells(p, n * width, width, ret));
    ret->names = names;
    ret->domains = domains;
    for (size_t c = 0; c < width; c++) {
        for (size_t r = 0; r < n; r++) {
            const PgQuery__List *row = values->values_lists[r]->list;
            if (row->n_items != width) {
                return kl_scope__fail(s, KL_STATE_SYNTAX_ERROR, kl_pg__leftmost(row->items[0]),
                    "VALUES lists must all be the same length");
            }
            KL_TRY(kl_sql__bind_expr(&s->binder, row->items[c], &cells[r], p->err));
        }
        KL_TRY(kl_sql__assign_cells(&s->binder, values, c, cells, p->err));
        domains[c] = kl_expr_common_domain(cells, n);
        KL_TRY(kl_expr__unify(&s->binder.eb, cells, n, "VALUES", 0, &ret->call.types[c], p->err));
        for (size_t r = 0; r < n; r++) {
            ret->args[r * width + c] = cells[r];
        }
        names[c] = kl_arena_printf(&p->scratch, "column%zu", c + 1);
        KL_TRY_ALLOC(names[c] != NULL, p->err);
    }
    return KL_OK;
}

/* ---- column definition lists ---- */

/* Implements kl_binder.bind_column for the expressions that read a member of the current JSON object. */
static enum kl_rc bind_object(
    struct kl_binder *b, const PgQuery__ColumnRef *ref, struct kl_expr **ret, struct kl_err *err) {
    return kl_expr_slot(&b->eb, 0, kl_pg_type(KL_PG_JSON), true, ret, err);
}

/* Binds a column as (object ->> 'name')::type. A JSON column uses -> instead, unless the member is null. */
static enum kl_rc bind_member(struct kl_select_scope *s, const PgQuery__ColumnDef *def, struct kl_expr **ret) {
    struct kl_planner *p = s->planner;
    struct kl_binder b = s->binder;
    PgQuery__Node *object = kl_pg__column_node(&p->scratch, NULL, "", -1);
    PgQuery__Node *name = kl_pg__text_node(&p->scratch, def->colname);
    PgQuery__Node *text = kl_pg__operator_node(&p->scratch, "->>", object, name);
    PgQuery__Node *json = kl_pg__operator_node(&p->scratch, "->", object, name);
    PgQuery__Node *cast = kl_pg__cast_node(&p->scratch, text, "text");
    struct kl_expr_when when;
    KL_TRY_ALLOC(json != NULL && cast != NULL, p->err);
    b.bind_column = bind_object;
    cast->type_cast->type_name = def->type_name;
    KL_TRY(kl_sql__bind_expr(&b, cast, ret, p->err));
    struct kl_type type = (*ret)->type;
    if (kl_type_has_records(type)) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "a row type in a column definition list is not supported");
    }
    if (type.modifier > 0 && kl_type_scalar(type).id == KL_T_TEXT) { /* only an explicit cast may truncate */
        KL_TRY(kl_sql__bind_expr(&b, text, ret, p->err));
        return kl_expr_convert(p->eb, ret, type, KL_CAST_ASSIGN, 0, p->err);
    }
    if ((*ret)->type.id != KL_T_JSON) {
        return KL_OK;
    }
    cast->type_cast->arg = json;
    KL_TRY(kl_sql__bind_expr(&b, cast, &when.result, p->err));
    KL_TRY(kl_sql__bind_expr(&b, text, &when.cond, p->err));
    KL_TRY(kl_expr_is(p->eb, KL_EXPR_IS_NOT_NULL, when.cond, 0, &when.cond, p->err));
    return kl_expr_case(p->eb, NULL, &when, 1, NULL, 0, ret, p->err);
}

/* Replaces the column of a call that returns JSON objects with the columns of a definition list. */
static enum kl_rc bind_record(struct kl_select_scope *s, const PgQuery__List *defs, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    size_t n = l->call.width = defs->n_items;
    const char **names = KL_ARENA_ARRAY(&p->scratch, const char *, n);
    l->call.of_objects = true;
    l->names = names;
    l->call.types = KL_ARENA_ARRAY(p->eb->arena, struct kl_type, n);
    l->call.columns = KL_ARENA_ARRAY(p->eb->arena, struct kl_expr *, n);
    KL_TRY_ALLOC(names != NULL && l->call.types != NULL && l->call.columns != NULL, p->err);
    for (size_t i = 0; i < n; i++) {
        const PgQuery__ColumnDef *def = defs->items[i]->column_def;
        if (def->coll_clause != NULL && !kl_sql__is_byte_order(def->coll_clause)) {
            return kl_fail(p->err, KL_E_UNSUPPORTED, "this COLLATE is not supported");
        }
        const struct kl_domain_check *domain;
        KL_TRY(bind_member(s, def, &l->call.columns[i]));
        KL_TRY(kl_sql__bind_domain(&s->binder, kl_sql__bind_expr, def->type_name, &domain, p->err));
        if (domain != NULL) { /* bind_member does not always use the cast */
            KL_TRY(kl_expr_to_domain(p->eb, domain, KL_CAST_ASSIGN, 0, &l->call.columns[i], p->err));
        }
        names[i] = def->colname;
        l->call.types[i] = l->call.columns[i]->type;
    }
    return KL_OK;
}

/* ---- functions in FROM ---- */

/* Checks a field against a column definition. An integer is cast, because literals are BIGINT over HTTP. */
static enum kl_rc match_definition(struct kl_select_scope *s, const PgQuery__ColumnDef *def, struct kl_expr **field) {
    struct kl_planner *p = s->planner;
    struct kl_type own = (*field)->type, declared;
    PgQuery__TypeName element = *def->type_name;
    element.n_array_bounds = 0;
    KL_TRY(kl_sql__bind_type(&s->binder, &element, &declared, p->err));
    declared = def->type_name->n_array_bounds > 0 ? kl_array_type(declared) : declared;
    if (kl_type_is_integer(own.id) && kl_type_is_integer(declared.id)) {
        return kl_expr_cast(p->eb, *field, declared, 0, field, p->err);
    }
    if (kl_pg_type_id(own) != kl_pg_type_id(declared) || (element.n_typmods > 0 && own.modifier != declared.modifier) ||
        !kl_user_type_same(kl_type_enum(own), kl_type_enum(declared))) {
        return kl_fail_state(p->err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH,
            "the type of column \"%s\" does not match the row type of the function", def->colname);
    }
    return KL_OK;
}

/* Replaces the column of a call that returns records with their fields, which a definition list may rename. */
static enum kl_rc expand_fields(struct kl_select_scope *s, const PgQuery__List *defs, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    struct kl_expr *record;
    KL_TRY(kl_sql__require_fields(l->call.types[0], p->err));
    KL_TRY(kl_expr_slot(p->eb, 0, l->call.types[0], true, &record, p->err));
    const struct kl_fields *fields = record->type.fields;
    if (fields->n == 0) {
        return kl_planner__decline(p, "a function that returns rows without fields");
    }
    if (defs->n_items > 0 && (defs->n_items != fields->n || fields->name != NULL)) {
        return kl_fail_state(p->err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH,
            "the column definition list does not match the row type of the function");
    }

    size_t n = l->call.width = fields->n;
    const char **names = KL_ARENA_ARRAY(&p->scratch, const char *, n);
    l->names = names;
    l->is_row = true;
    l->call.types = KL_ARENA_ARRAY(p->eb->arena, struct kl_type, n);
    l->call.columns = KL_ARENA_ARRAY(p->eb->arena, struct kl_expr *, n);
    KL_TRY_ALLOC(names != NULL && l->call.types != NULL && l->call.columns != NULL, p->err);
    for (size_t i = 0; i < n; i++) {
        struct kl_expr **column = &l->call.columns[i];
        KL_TRY(kl_expr_field(p->eb, record, i, column, p->err));
        kl_sql__record_field_use(&s->binder, &fields->items[i]);
        names[i] = fields->items[i].name.ptr;
        if (defs->n_items > 0) {
            names[i] = defs->items[i]->column_def->colname;
            KL_TRY(match_definition(s, defs->items[i]->column_def, column));
        }
        l->call.types[i] = (*column)->type;
    }
    return KL_OK;
}

/* Binds a user-defined function that returns rows and is not inlined. Its set is an array, which the step unnests. */
static enum kl_rc bind_routine(
    struct kl_select_scope *s, const PgQuery__FuncCall *call, const PgQuery__List *defs, struct kl_list *ret) {
    struct kl_planner *p = s->planner;
    struct kl_expr *rows;
    KL_TRY(kl_sql__bind_rows_call(&s->binder, kl_sql__bind_expr, call, &rows, p->err));
    if (defs->n_items > 0) {
        return kl_fail(
            p->err, KL_E_INVALID_SQL, "a function that declares its columns needs no column definition list");
    }

    const struct kl_routine *routine = ((const struct kl_routine_call *)rows->func)->routine;
    if (routine->returns_set) {
        KL_TRY(kl_sql__build_list(s, kl_sql__list_function_named(KL_S("unnest")), &rows, 1, ret));
    } else {
        KL_TRY(new_cells(p, 1, 1, ret));
        ret->args[0] = rows;
        ret->call.types[0] = rows->type;
    }
    KL_TRY(expand_fields(s, defs, ret));
    if (routine->returns_scalars) {
        ret->names = NULL;
        ret->is_row = false;
    }
    return KL_OK;
}

/* Binds one call and its column definitions. A scalar function returns one row. */
static enum kl_rc bind_function(
    struct kl_select_scope *s, const PgQuery__Node *call, const PgQuery__List *defs, struct kl_list *ret) {
    struct kl_planner *p = s->planner;
    const struct kl_list_function *fn =
        call->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? kl_sql__list_function(call->func_call) : NULL;
    if (kl_sql__interprets_rows(&s->binder, call)) {
        return bind_routine(s, call->func_call, defs, ret);
    }
    if (fn == NULL) {
        KL_TRY(new_cells(p, 1, 1, ret));
        KL_TRY(kl_sql__bind_expr(&s->binder, call, ret->args, p->err));
        KL_TRY(kl_expr__unify(p->eb, ret->args, 1, "FROM", 0, ret->call.types, p->err));
    } else {
        struct kl_expr **args;
        size_t n;
        KL_TRY(kl_sql__bind_list_args(s, kl_sql__bind_expr, call->func_call, &args, &n));
        KL_TRY(kl_sql__build_list(s, fn, args, n, ret));
    }

    if (ret->call.width == 1 && ret->call.types[0].id == KL_T_RECORD) {
        return expand_fields(s, defs, ret);
    }
    if ((fn != NULL && fn->returns_records) != (defs->n_items > 0)) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "a column definition list is %s for functions returning \"record\"",
            defs->n_items > 0 ? "only allowed" : "required");
    }
    return defs->n_items > 0 ? bind_record(s, defs, ret) : KL_OK;
}

/* Returns the number of arrays if the node calls unnest(), and otherwise 1. */
static size_t count_calls(const PgQuery__Node *n) {
    bool is_unnest =
        n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && kl_slice_eq_str(kl_sql__func_name(n->func_call), "unnest");
    return is_unnest ? KL_MAX(n->func_call->n_args, (size_t)1) : 1;
}

enum kl_rc kl_sql__bind_functions(
    struct kl_select_scope *s, const PgQuery__RangeFunction *f, struct kl_list **ret, size_t *ret_n) {
    struct kl_planner *p = s->planner;
    const PgQuery__List outer_defs = {.items = f->coldeflist, .n_items = f->n_coldeflist};
    size_t n = 0;
    for (size_t i = 0; i < f->n_functions; i++) {
        n += count_calls(f->functions[i]->list->items[0]);
    }
    if (n > KL_LIST_CALLS_MAX) {
        return kl_fail(
            p->err, KL_E_TOO_LARGE, "a FROM item can have at most %d functions or arrays", KL_LIST_CALLS_MAX);
    }
    if (f->n_coldeflist > 0 && (n > 1 || f->ordinality)) {
        return kl_fail(p->err, KL_E_INVALID_SQL,
            "with several functions or WITH ORDINALITY, a column definition list must be inside ROWS FROM()");
    }
    struct kl_list *l = *ret = KL_ARENA_ARRAY(&p->scratch, struct kl_list, n);
    const char **names = KL_ARENA_ARRAY(&p->scratch, const char *, f->n_functions);
    KL_TRY_ALLOC(l != NULL && names != NULL, p->err);
    for (size_t i = 0; i < f->n_functions; i++) {
        const PgQuery__Node *call = f->functions[i]->list->items[0], *defs = f->functions[i]->list->items[1];
        bool has_defs = defs->node_case == PG_QUERY__NODE__NODE_LIST;
        if (has_defs && f->n_coldeflist > 0) {
            return kl_fail(p->err, KL_E_INVALID_SQL, "a function can have only one column definition list");
        }
        names[i] = n == 1 && f->alias != NULL ? f->alias->aliasname : kl_sql__output_name(call);
        const char *output = kl_sql__output_argument(&s->binder, call);
        names[i] = output != NULL ? output : names[i];
        for (size_t k = 0; k < count_calls(call); k++, l++) {
            PgQuery__Node one = *call;
            PgQuery__FuncCall one_array;
            if (count_calls(call) > 1) {
                one_array = *call->func_call;
                one_array.args += k;
                one_array.n_args = 1;
                one.func_call = &one_array;
            }
            KL_TRY(bind_function(s, &one, has_defs ? defs->list : &outer_defs, l));
            l->names = l->names != NULL ? l->names : &names[i];
        }
    }
    *ret_n = n;
    return KL_OK;
}
