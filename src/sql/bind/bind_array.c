/* Binds array constructors, casts, subscripts, ANY and ALL. See bind_array.h. */
#include "sql/bind/bind_array.h"
#include "sql/bind/bind_catalog.h"
#include "sql/expr/key.h"
#include "sql/expr/long_names.h"
#include "sql/func/func.h"
#include "sql/func/in_array.h"

/* ---- constructors and casts ---- */

/* Binds an expression, passing the array type `to` on to a constructor. */
static enum kl_rc bind_operand(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, struct kl_type to,
    struct kl_expr **ret, struct kl_err *err) {
    return n->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR
               ? kl_sql__bind_array(b, bind, n->a_array_expr, to, ret, err)
               : bind(b, n, ret, err);
}

enum kl_rc kl_sql__bind_array(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__AArrayExpr *a,
    struct kl_type to, struct kl_expr **ret, struct kl_err *err) {
    int at = kl_sql__at(b, a->location);
    if (a->n_elements == 0) { /* PostgreSQL requires a cast. Here, the context can also supply the type. */
        KL_TRY(kl_expr_const(&b->eb, kl_pg_untyped_text(KL_TYPE(TEXT), KL_S("[]")), ret, err));
        return kl_expr_cast(&b->eb, *ret, to, at, ret, err);
    }
    struct kl_expr **items = KL_ARENA_ARRAY(b->eb.arena, struct kl_expr *, a->n_elements);
    KL_TRY_ALLOC(items != NULL, err);
    bool is_nested = false;
    for (size_t i = 0; i < a->n_elements; i++) {
        KL_TRY(bind_operand(b, bind, a->elements[i], to, &items[i], err));
        if (a->elements[i]->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR) {
            KL_TRY(kl_expr_as_array(&b->eb, &items[i], to, at, err));
        }
        is_nested |= items[i]->type.id == KL_T_ARRAY;
    }
    struct kl_type item = is_nested ? to : kl_array_element(to);
    for (size_t i = 0; to.id == KL_T_ARRAY && i < a->n_elements; i++) {
        KL_TRY(kl_expr_cast(&b->eb, items[i], item, at, &items[i], err));
    }
    return kl_expr_array(&b->eb, items, a->n_elements, at, ret, err);
}

enum kl_rc kl_sql__bind_array_cast(
    struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__TypeCast *c, struct kl_expr **ret, struct kl_err *err) {
    int at = kl_sql__at(b, c->location);
    PgQuery__TypeName name = *c->type_name;
    struct kl_type element;
    name.n_array_bounds = 0;
    KL_TRY(kl_sql__bind_type(b, &name, &element, err));
    if ((kl_pg_is_reg(element) && !kl_sql__has_catalog(b)) || kl_array_is_catalog_vector(element) ||
        kl_func__cast_function(element) != NULL || element.id == KL_T_ENCRYPTED || name.pct_type) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "this cast to an array type is not supported here");
    }
    if (kl_pg_is_reg(element)) {
        kl_sql__use_catalog(b);
    }
    struct kl_type to = kl_array_type(element.id == KL_T_DECIMAL && name.n_typmods == 0 ? KL_TYPE(DECIMAL) : element);
    KL_TRY(bind_operand(b, bind, c->arg, to, ret, err));
    return kl_expr_cast(&b->eb, *ret, to, at, ret, err);
}

/* ---- subscripts ---- */

static enum kl_rc bind_bound(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__Node *n, int32_t if_omitted,
    struct kl_expr **ret, struct kl_err *err) {
    if (n == NULL) {
        return kl_expr_const(&b->eb, kl_val_i64(if_omitted), ret, err);
    }
    int at = kl_sql__at(b, kl_pg__leftmost(n));
    KL_TRY(bind(b, n, ret, err));
    if (!kl_expr__is_unknown(*ret) && !kl_type_is_number((*ret)->type.id)) {
        return kl_fail_at(err, KL_E_TYPE, at, "array subscript must have type integer");
    }
    return kl_expr__coerce(&b->eb, *ret, KL_TYPE(INT), at, ret, err);
}

/* Binds doc[a][b] as one jsonb_extract_path() call for each subscript. */
static enum kl_rc bind_json_subscripts(struct kl_binder *b, kl_sql__bind_fn *bind, PgQuery__Node *const *items,
    size_t n, struct kl_expr **e, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        struct kl_expr *args[2] = {*e};
        if (items[i]->node_case != PG_QUERY__NODE__NODE_A_INDICES || items[i]->a_indices->is_slice) {
            return kl_fail_state(
                err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, "jsonb subscript does not support slices or field names");
        }
        int at = kl_sql__at(b, kl_pg__leftmost(items[i]->a_indices->uidx));
        KL_TRY(bind(b, items[i]->a_indices->uidx, &args[1], err));
        if (!kl_expr__is_unknown(args[1]) && args[1]->type.id != KL_T_TEXT && !kl_type_is_integer(args[1]->type.id)) {
            return kl_fail_state_at(
                err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, at, "jsonb subscript must have type integer or text");
        }
        KL_TRY(kl_expr_cast(&b->eb, args[1], KL_TYPE(TEXT), at, &args[1], err));
        KL_TRY(kl_expr_call(&b->eb, KL_S("jsonb_extract_path"), args, 2, at, e, err));
    }
    return KL_OK;
}

enum kl_rc kl_sql__bind_subscripts(struct kl_binder *b, kl_sql__bind_fn *bind, PgQuery__Node *const *items, size_t n,
    struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *args[1 + 2 * KL_ARRAY_MAX_DIMENSIONS] = {*e};
    size_t n_args = 1;
    bool is_slice = false;
    if ((*e)->type.id == KL_T_JSON) {
        return bind_json_subscripts(b, bind, items, n, e, err);
    }
    if ((*e)->type.pg == KL_PG_NAME && n == 1 && items[0]->node_case == PG_QUERY__NODE__NODE_A_INDICES &&
        !items[0]->a_indices->is_slice) {
        /* A name is an array of 64 bytes that starts at 0. "char" displays a non-ASCII byte as an octal escape. */
        KL_TRY(bind_bound(b, bind, items[0]->a_indices->uidx, 0, &args[1], err));
        return kl_sql__bind_template(b, bind,
            "CASE WHEN #2 BETWEEN 0 AND 63 THEN replace(encode(substr(convert_to(#1, 'UTF8'), #2 + 1, 1), 'escape'), "
            "'\\\\', '\\') END",
            args, e, err);
    }
    for (size_t i = 0; i < n; i++) {
        if (items[i]->node_case != PG_QUERY__NODE__NODE_A_INDICES || !kl_expr_may_be_array(*e)) {
            return kl_fail(err, KL_E_UNSUPPORTED, "this expression is not supported here");
        }
        is_slice |= items[i]->a_indices->is_slice;
    }
    if (n > KL_ARRAY_MAX_DIMENSIONS) {
        return kl_fail(err, KL_E_TYPE, "an array can have at most %d dimensions", KL_ARRAY_MAX_DIMENSIONS);
    }
    for (size_t i = 0; i < n; i++) {
        const PgQuery__AIndices *range = items[i]->a_indices;
        if (is_slice) { /* Next to a slice, [2] means [1:2]. */
            KL_TRY(bind_bound(b, bind, range->lidx, range->is_slice ? INT32_MIN : 1, &args[n_args++], err));
        }
        KL_TRY(bind_bound(b, bind, range->uidx, INT32_MAX, &args[n_args++], err));
    }
    return kl_expr_call(&b->eb, is_slice ? KL_S(":slice") : KL_S(":subscript"), args, n_args, 0, e, err);
}

/* ---- ANY and ALL ---- */

/* Builds `value [NOT] IN (...)` over the elements of a constant array, which must not be empty. */
static enum kl_rc in_constants(struct kl_expr_builder *b, struct kl_expr *value, const struct kl_val *array,
    bool negate, struct kl_expr **ret, struct kl_err *err) {
    struct kl_array_reader r = kl_array_read(array);
    struct kl_expr **list = KL_ARENA_ARRAY(b->arena, struct kl_expr *, r.count);
    struct kl_val v;
    KL_TRY_ALLOC(list != NULL, err);
    for (size_t i = 0; kl_array_next(&r, &v); i++) {
        KL_TRY(kl_expr_const(b, v, &list[i], err));
    }
    return kl_expr_in(b, negate, value, list, r.count, 0, ret, err);
}

enum kl_rc kl_sql__bind_quantified(struct kl_binder *b, kl_sql__bind_fn *bind, const PgQuery__AExpr *e,
    struct kl_slice op, struct kl_expr **ret, struct kl_err *err) {
    bool all = e->kind == PG_QUERY__A__EXPR__KIND__AEXPR_OP_ALL;
    int at = kl_sql__at(b, e->location);
    struct kl_expr *value, *array;
    KL_TRY(bind(b, e->lexpr, &value, err));
    KL_TRY(bind(b, e->rexpr, &array, err));
    if (!kl_expr_may_be_array(array)) {
        return kl_fail_state_at(
            err, KL_E_TYPE, KL_STATE_WRONG_OBJECT_TYPE, at, "op ANY/ALL (array) requires array on right side");
    }
    enum kl_expr_opcode opcode = kl_expr__opcode(op);
    bool compares = opcode >= KL_OP_EQ && opcode <= KL_OP_GE;
    bool takes_text = kl_slice_eq_str(op, "?") || kl_slice_eq_str(op, "@@") || value->type.pg == KL_PG_VARCHAR ||
                      (value->type.id == KL_T_TEXT && !compares);
    struct kl_type element = takes_text ? KL_TYPE(TEXT) : value->type;
    KL_TRY(kl_expr_as_array(&b->eb, &array, element, at, err));
    if (compares) {
        KL_TRY(kl_expr_truncate_names(&b->eb, &value, &array, 1, err));
    }

    element = kl_array_element(array->type);
    if (kl_expr__is_unknown(value)) {
        KL_TRY(kl_expr__coerce(&b->eb, value, element, at, &value, err));
    }
    KL_TRY(kl_expr__check_enums(value->type, element, NULL, err));

    bool is_fixed = !(array->flags & ~(KL_EXPR_NULLABLE | KL_EXPR_STATEMENT));
    bool is_in = is_fixed && element.id != KL_T_RECORD && kl_slice_eq_str(op, all ? "<>" : "=") &&
                 kl_type_is_bpchar(value->type) == kl_type_is_bpchar(element);
    if (is_in && value->type.id == element.id) {
        KL_TRY(kl_expr_key(&b->eb, KL_KEY_EQUALITY, &value, err));
        KL_TRY(kl_expr_key(&b->eb, KL_KEY_EQUALITY, &array, err));
        element = kl_array_element(array->type);
    }
    if (is_in && kl_expr__is_const(array) && kl_array_read(&array->value).count > 0) {
        return in_constants(&b->eb, value, &array->value, all, ret, err);
    }
    if (is_in && array->kind == KL_EXPR_KIND_PARAM && b->ctx->live && !b->eb.client_params) {
        /* The parameter replaces a literal, but a subscription is indexed by the literal's individual values. */
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "this array is not supported here");
    }
    if (!is_in || !kl_in_array_fits(value->type, element)) {
        b->uses |= kl_func__flags(op) & KL_FUNC_SESSION ? KL_USES_SESSION : 0;
        return kl_expr_quantified(&b->eb, op, all, (struct kl_expr *[]){value, array}, ret, err);
    }
    KL_TRY(kl_expr_in_array(&b->eb, value, array, ret, err));
    return all ? kl_expr_logic(&b->eb, KL_EXPR_NOT, ret, 1, at, ret, err) : KL_OK;
}
