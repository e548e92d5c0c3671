/* Defines the set-returning functions, by reducing each to one of the few kinds of struct kl_list_call. */
#include "sql/bind/bind_catalog.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/bind_list.h"
#include "sql/expr/uses.h"
#include "sql/expr/wrapper.h"
#include "sql/func/array.h"
#include "sql/func/signature.h"

static enum kl_rc no_function(struct kl_planner *p, const struct kl_list_function *fn) {
    return kl_fail_state(
        p->err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, "function %s() does not accept these arguments", fn->func.name);
}

/* Casts the bounds of a series to timestamps, and its step to an interval. */
static enum kl_rc type_time_series(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    uint8_t start = l->args[0]->type.id, stop = l->args[1]->type.id;
    bool has_zone =
        start == KL_T_DATETIME || stop == KL_T_DATETIME || (start != KL_T_TIMESTAMP && stop != KL_T_TIMESTAMP);
    l->call.types[0] = has_zone ? KL_TYPE(DATETIME) : KL_TYPE(TIMESTAMP);
    for (size_t i = 0; i < 3; i++) {
        uint8_t type = l->args[i]->type.id;
        if (type != KL_T_NULL && (i < 2 ? !kl_type_is_point(type) : type != KL_T_INTERVAL)) {
            return no_function(p, fn);
        }
        KL_TRY(
            kl_expr__coerce(p->eb, l->args[i], i < 2 ? l->call.types[0] : KL_TYPE(INTERVAL), 0, &l->args[i], p->err));
    }
    return KL_OK;
}

/* Casts the arguments of a series to a common integer or decimal type. */
static enum kl_rc type_number_series(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    bool is_narrow = true, has_decimal = false;
    for (size_t i = 0; i < 3; i++) {
        uint8_t type = l->args[i]->type.id;
        if (type != KL_T_NULL && type != KL_T_DECIMAL && !kl_type_is_integer(type)) {
            return no_function(p, fn);
        }
        is_narrow &= type != KL_T_BIGINT;
        has_decimal |= type == KL_T_DECIMAL;
    }
    if (has_decimal) {
        return kl_expr__unify(p->eb, l->args, 3, fn->func.name, 0, l->call.types, p->err);
    }
    l->call.types[0] = is_narrow ? KL_TYPE(INT) : KL_TYPE(BIGINT);
    for (size_t i = 0; i < 3; i++) {
        KL_TRY(kl_expr__coerce(p->eb, l->args[i], l->call.types[0], 0, &l->args[i], p->err));
    }
    return KL_OK;
}

/* Builds generate_series() over numbers or timestamps. */
static enum kl_rc build_series(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    struct kl_expr *at, *step;
    if (l->call.n_args == 2) {
        KL_TRY(kl_expr_const(p->eb, kl_val_int(KL_T_INT, 1), &l->args[l->call.n_args++], p->err));
    }
    bool is_time = kl_type_is_point(kl_expr__first_type(l->args, 2).id) || l->args[2]->type.id == KL_T_INTERVAL;
    KL_TRY(is_time ? type_time_series(s, fn, l) : type_number_series(s, fn, l));
    l->call.kind = KL_LIST_SERIES;
    if (kl_type_is_integer(l->call.types[0].id)) {
        return KL_OK;
    }
    KL_TRY(kl_expr_slot(p->eb, 0, l->call.types[0], false, &at, p->err));
    KL_TRY(kl_expr_slot(p->eb, 1, l->args[2]->type, false, &step, p->err));
    return kl_expr_op(p->eb, KL_S("+"), at, step, 0, &l->call.next, p->err);
}

/* Builds a call that returns the elements of a JSON array. */
static enum kl_rc build_elements(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    struct kl_type json = kl_sig_type(fn->func.result);
    if (!kl_expr__is_unknown(l->args[0]) && !kl_type_is_text(l->args[0]->type.id)) {
        return no_function(s->planner, fn);
    }
    l->call.kind = KL_LIST_ELEMENTS;
    l->call.as_text = fn->as_text;
    l->call.types[0] = fn->as_text ? KL_TYPE(TEXT) : json;
    return kl_expr__coerce(s->planner->eb, l->args[0], json, 0, l->args, s->planner->err);
}

/* Builds a call that returns the keys or the members of a JSON object. */
static enum kl_rc build_members(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    KL_TRY(build_elements(s, fn, l));
    l->call.kind = KL_LIST_MEMBERS;
    l->call.types[1] = l->call.types[0];
    l->call.types[0] = KL_TYPE(TEXT);
    return KL_OK;
}

/* Builds a call whose only item is its JSON argument. */
static enum kl_rc build_object(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    KL_TRY(build_elements(s, fn, l));
    l->call.kind = KL_LIST_CELLS;
    return KL_OK;
}

static enum kl_rc build_unnest(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    if (!kl_expr_may_be_array(l->args[0])) {
        return no_function(s->planner, fn);
    }
    KL_TRY(kl_expr_as_array(s->planner->eb, l->args, KL_TYPE(TEXT), 0, s->planner->err));
    l->call.kind = KL_LIST_ARRAY;
    l->call.types[0] = kl_array_element(l->args[0]->type);
    return KL_OK;
}

/* Builds generate_subscripts(array, dimension [, reverse]) as a series between the bounds of the dimension. */
static enum kl_rc build_subscripts(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    struct kl_expr *up[3], *down[3], *reverse = l->call.n_args > 2 ? l->args[2] : NULL;
    struct kl_expr_when whens[2];
    if (kl_expr_volatile(l->args[1]) || (reverse != NULL && kl_expr_volatile(reverse))) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "the options of generate_subscripts() cannot be volatile");
    }
    kl_expr_expect(p->eb, l->args[1], KL_TYPE(INT));
    KL_TRY(kl_expr_call(p->eb, KL_S("array_lower"), l->args, 2, 0, &up[0], p->err));
    KL_TRY(kl_expr_call(p->eb, KL_S("array_upper"), l->args, 2, 0, &up[1], p->err));
    KL_TRY(kl_expr_const(p->eb, kl_val_int(KL_T_INT, 1), &up[2], p->err));
    KL_TRY(kl_expr_const(p->eb, kl_val_int(KL_T_INT, -1), &down[2], p->err));
    down[0] = up[1];
    down[1] = up[0];
    memcpy(l->args, up, sizeof(up));
    for (size_t i = 0; reverse != NULL && i < 3; i++) {
        whens[0] = (struct kl_expr_when){reverse, down[i]};
        whens[1].result = up[i];
        KL_TRY(kl_expr_logic(p->eb, KL_EXPR_NOT, &reverse, 1, 0, &whens[1].cond, p->err));
        KL_TRY(kl_expr_case(p->eb, NULL, whens, 2, NULL, 0, &l->args[i], p->err));
    }
    l->call.kind = KL_LIST_SERIES;
    l->call.n_args = 3;
    l->call.types[0] = KL_TYPE(INT);
    return KL_OK;
}

/* Builds regexp_matches(), whose items are JSON arrays of strings. */
static enum kl_rc build_matches(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    struct kl_planner *p = s->planner;
    struct kl_expr *item;
    KL_TRY(build_elements(s, fn, l));
    l->call.types[0] = kl_array_type(KL_TYPE(TEXT));
    l->call.columns = KL_ARENA_NEW(p->eb->arena, struct kl_expr *);
    KL_TRY_ALLOC(l->call.columns != NULL, p->err);
    KL_TRY(kl_expr_slot(p->eb, 0, KL_TYPE(TEXT), false, &item, p->err));
    return kl_expr_cast(p->eb, item, l->call.types[0], 0, l->call.columns, p->err);
}

/* Builds _pg_expandarray(), which returns the elements and their positions. */
static enum kl_rc build_expanded(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    l->call.types[1] = KL_TYPE(INT);
    return build_unnest(s, fn, l);
}

/* Builds pg_options_to_table(), which splits each element at its first equals sign. */
static enum kl_rc build_options(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    static const char *const patterns[] = {"^[^=]*", "=(.*)"};
    struct kl_planner *p = s->planner;
    struct kl_expr *args[2];
    KL_TRY(build_unnest(s, fn, l));
    l->call.columns = KL_ARENA_ARRAY(p->eb->arena, struct kl_expr *, KL_LEN(patterns));
    KL_TRY_ALLOC(l->call.columns != NULL, p->err);
    KL_TRY(kl_expr_slot(p->eb, 0, l->call.types[0], true, &args[0], p->err));
    for (size_t i = 0; i < KL_LEN(patterns); i++) {
        l->call.types[i] = KL_TYPE(TEXT);
        KL_TRY(kl_expr_const(p->eb, kl_val_text(kl_slice_str(patterns[i])), &args[1], p->err));
        KL_TRY(kl_expr_call(p->eb, KL_S("substring"), args, 2, 0, &l->call.columns[i], p->err));
    }
    return KL_OK;
}

/* Builds pg_partition_ancestors() or aclexplode(). They return no rows, because the catalog has neither partitioned
 * tables nor access control lists. */
static enum kl_rc build_absent(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l) {
    static const uint8_t privilege[] = {KL_PG_OID, KL_PG_OID, KL_PG_TEXT, KL_PG_BOOL};
    for (size_t i = 0; i < KL_LEN(privilege); i++) {
        l->call.types[i] = kl_pg_type(l->call.width == 1 ? KL_PG_REGCLASS : privilege[i]);
    }
    kl_sql__use_catalog(&s->binder);
    l->call.kind = KL_LIST_ARRAY;
    return kl_expr_array(s->planner->eb, l->args, 0, 0, l->args, s->planner->err);
}

#define TYPED_FUNCTION(called, type, ...)                                                                              \
    { {.name = called, .result = KL_SIG_##type, .flags = KL_FUNC_CALLED_ON_NULL}, __VA_ARGS__ }
#define FUNCTION(called, ...) TYPED_FUNCTION(called, END, __VA_ARGS__)
#define JSON_FUNCTIONS(suffix, ...)                                                                                    \
    TYPED_FUNCTION("json" suffix, JSON, 1, 1, __VA_ARGS__), TYPED_FUNCTION("jsonb" suffix, JSONB, 1, 1, __VA_ARGS__)

static const struct kl_list_function functions[] = {
    FUNCTION("unnest", 1, 1, .build = build_unnest),
    FUNCTION("generate_series", 2, 3, .build = build_series),
    FUNCTION("generate_subscripts", 2, 3, .build = build_subscripts),
    FUNCTION("string_to_table", 2, 3, build_unnest, .source = "string_to_array"),
    TYPED_FUNCTION("regexp_matches", JSONB, 2, 3, build_matches, ":regexp_matches", .as_text = true),
    TYPED_FUNCTION("regexp_split_to_table", JSONB, 2, 3, build_elements, ":regexp_split", .as_text = true),
    TYPED_FUNCTION("jsonb_path_query", JSONB, 2, 4, build_elements, .source = "jsonb_path_query_array"),
    FUNCTION("_pg_expandarray", 1, 1, build_expanded, .columns = {"x", "n"}),
    FUNCTION("pg_options_to_table", 1, 1, build_options, .columns = {"option_name", "option_value"}),
    FUNCTION("pg_partition_ancestors", 1, 1, build_absent, .columns = {"relid"}),
    FUNCTION("aclexplode", 1, 1, build_absent, .columns = {"grantor", "grantee", "privilege_type", "is_grantable"}),
    JSON_FUNCTIONS("_array_elements", build_elements, .columns = {"value"}),
    JSON_FUNCTIONS("_array_elements_text", build_elements, .columns = {"value"}, .as_text = true),
    JSON_FUNCTIONS("_each", build_members, .columns = {"key", "value"}),
    JSON_FUNCTIONS("_each_text", build_members, .columns = {"key", "value"}, .as_text = true),
    JSON_FUNCTIONS("_object_keys", .build = build_members),
    FUNCTION("json_populate_recordset", 2, 2, build_unnest, .source = ":json_populate_records"),
    FUNCTION("jsonb_populate_recordset", 2, 2, build_unnest, .source = ":jsonb_populate_records"),
    JSON_FUNCTIONS("_to_record", build_object, .returns_records = true),
    JSON_FUNCTIONS("_to_recordset", build_elements, .returns_records = true),
};

const struct kl_list_function *kl_sql__list_function(const PgQuery__FuncCall *f) {
    bool is_plain = f->n_args > 0 && f->over == NULL && f->agg_filter == NULL && f->n_agg_order == 0 &&
                    !f->agg_distinct && !f->func_variadic;
    struct kl_slice name = kl_sql__func_name(f);
    if (f->n_funcname == 2 && strcmp(kl_pg__string(f->funcname[0]), "information_schema") == 0 &&
        kl_pg__string(f->funcname[1])[0] == '_') {
        name = kl_slice_str(kl_pg__string(f->funcname[1]));
    }
    return is_plain ? kl_sql__list_function_named(name) : NULL;
}

const struct kl_list_function *kl_sql__list_function_named(struct kl_slice name) {
    for (size_t i = 0; i < KL_LEN(functions); i++) {
        if (kl_slice_eq_str(name, functions[i].func.name)) {
            return &functions[i];
        }
    }
    return NULL;
}

enum kl_rc kl_sql__bind_list_args(struct kl_select_scope *s, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f,
    struct kl_expr ***ret, size_t *ret_n) {
    const struct kl_list_function *fn = kl_sql__list_function(f);
    if (f->n_args < fn->min_args || f->n_args > fn->max_args) {
        return no_function(s->planner, fn);
    }
    PgQuery__Node **nodes;
    int at = kl_sql__at(&s->binder, f->location);
    KL_TRY(kl_sql__named_args(f, &s->planner->scratch, at, &nodes, ret_n, s->planner->err));
    *ret = KL_ARENA_ARRAY(&s->planner->scratch, struct kl_expr *, *ret_n + 1);
    KL_TRY_ALLOC(*ret != NULL, s->planner->err);
    for (size_t i = 0; i < *ret_n; i++) {
        KL_TRY(bind(&s->binder, nodes[i], &(*ret)[i], s->planner->err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__build_list(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_expr *const *args,
    size_t n, struct kl_list *ret) {
    struct kl_planner *p = s->planner;
    *ret = (struct kl_list){.call = {.n_args = n, .width = 1}};
    while (ret->call.width < KL_LEN(fn->columns) && fn->columns[ret->call.width] != NULL) {
        ret->call.width++;
    }
    ret->names = fn->columns[0] != NULL ? fn->columns : NULL;
    ret->args = KL_ARENA_ARRAY(&p->scratch, struct kl_expr *, n + 1);
    ret->call.types = KL_ARENA_ARRAY(p->eb->arena, struct kl_type, KL_LEN(fn->columns));
    KL_TRY_ALLOC(ret->args != NULL && ret->call.types != NULL, p->err);
    memcpy(ret->args, args, n * sizeof(*args));
    if (fn->source != NULL) {
        KL_TRY(kl_expr_call(p->eb, kl_slice_str(fn->source), args, n, 0, ret->args, p->err));
        ret->call.n_args = 1;
    }
    p->uses |= KL_USES_SETS;
    return fn->build(s, fn, ret);
}

enum kl_rc kl_planner__new_list(
    struct kl_planner *p, const struct kl_list *lists, size_t n, bool per_row, struct kl_relation **ret) {
    struct kl_step_list *list = KL_ARENA_NEW(p->eb->arena, struct kl_step_list);
    struct kl_list_call *calls = KL_ARENA_ARRAY(p->eb->arena, struct kl_list_call, n);
    struct kl_query_block *q;
    size_t n_args = 0;
    for (size_t i = 0; i < n; i++) {
        n_args += lists[i].call.n_args;
    }
    KL_TRY(kl_planner__new_query(p, NULL, &q));
    struct kl_select *sel = &q->select;
    sel->output = KL_ARENA_ARRAY(&p->scratch, const struct kl_expr *, n_args);
    sel->cols = KL_ARENA_ARRAY(&p->scratch, struct kl_sink_col, n_args);
    KL_TRY_ALLOC(list != NULL && calls != NULL && sel->output != NULL && sel->cols != NULL, p->err);
    *list = (struct kl_step_list){.calls = calls, .n_calls = n, .per_row = per_row};
    for (size_t i = 0; i < n; i++) {
        calls[i] = lists[i].call;
        list->width += calls[i].width;
        for (size_t k = 0; k < calls[i].n_args; k++) {
            sel->output[sel->n_output++] = lists[i].args[k];
            q->is_volatile |= kl_expr_volatile(lists[i].args[k]);
        }
    }
    KL_TRY(kl_planner__new_relation(p, NULL, q, ret));
    (*ret)->list = list;
    return KL_OK;
}

/* ---- placeholders for set_calls.c, whose last argument is the number of a column ---- */

enum kl_rc kl_sql__no_set_calls(const char *where, struct kl_err *err) {
    kl_fail(err, KL_E_UNSUPPORTED, "set-returning functions are not allowed in %s", where);
    kl_err_hint(err, "Move the function into a LATERAL item of FROM.");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc eval_placeholder(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    return kl_sql__no_set_calls("this clause", err);
}

bool kl_expr__is_set_call(const struct kl_expr *e) { return kl_expr__function(e) == eval_placeholder; }

enum kl_rc kl_sql__bind_set_call(
    struct kl_select_scope *s, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret) {
    const struct kl_list_function *fn = kl_sql__list_function(f);
    struct kl_planner *p = s->planner;
    struct kl_expr **args;
    struct kl_list list;
    size_t n;
    if (s->binder.stages == NULL || s->binder.stages->select == NULL) {
        return kl_sql__no_set_calls(s->binder.stages == NULL ? "this clause" : "aggregates", p->err);
    }
    if (fn->returns_records) {
        return kl_fail(
            p->err, KL_E_UNSUPPORTED, "%s() must be called in FROM, with a column definition list", fn->func.name);
    }
    KL_TRY(kl_sql__bind_list_args(s, bind, f, &args, &n));
    KL_TRY(kl_sql__build_list(s, fn, args, n, &list));
    for (size_t c = 0; c < list.call.width; c++) {
        KL_TRY(kl_expr_const(p->eb, kl_val_i64((int64_t)c), &args[n], p->err));
        KL_TRY(kl_expr__node(p->eb, KL_EXPR_KIND_CALL, list.call.types[c], args, n + 1, &ret[c], p->err));
        ret[c]->func = &fn->func;
        ret[c]->eval = eval_placeholder;
        ret[c]->flags |= KL_EXPR_ROW | KL_EXPR_NULLABLE;
    }
    s->has_set_calls = true;
    return KL_OK;
}
