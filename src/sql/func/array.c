/* Array constructors, ANY and ALL, and the typing of array operands. See array.h. */
#include "sql/func/array.h"
#include "sql/func/func.h"
#include "sql/func/signature.h"
#include "types/composite.h"

/* ---- operands ---- */

static bool is_untyped_array(const struct kl_expr *e) { return kl_expr__is_unknown(e) || kl_expr__is_json_param(e); }

/* Returns true for an array, or for the text form of one (pg_type.h). */
static bool has_array_type(const struct kl_expr *e) {
    return kl_pg_is_array(e->type) || kl_array_is_catalog_vector(e->type);
}

bool kl_expr_may_be_array(const struct kl_expr *e) {
    return has_array_type(e) || is_untyped_array(e) || kl_type_is_vector(e->type.id);
}

enum kl_rc kl_expr_as_array(
    struct kl_expr_builder *b, struct kl_expr **e, struct kl_type like, int position, struct kl_err *err) {
    if (has_array_type(*e)) {
        like = (*e)->type;
    } else if (kl_type_is_vector((*e)->type.id)) {
        like = KL_TYPE(FLOAT);
    } else if (!is_untyped_array(*e)) {
        return kl_fail_at(
            err, KL_E_TYPE, position, "expected an array, but got type %s", kl_type_ops((*e)->type.id)->name);
    }
    return kl_expr__coerce(b, *e, kl_array_type(like), position, e, err);
}

enum kl_rc kl_expr_unify_arrays(struct kl_expr_builder *b, const uint8_t *params, struct kl_expr **args, size_t n,
    int position, struct kl_err *err) {
    struct kl_type common = KL_TYPE(NULL);
    bool has_untyped = false;
    for (size_t i = 0; i < n; i++) {
        enum kl_sig param = kl_sig_param(params, i);
        if (param == KL_SIG_ANY_ARRAY && !is_untyped_array(args[i])) {
            KL_TRY(kl_expr_as_array(b, &args[i], common, position, err));
        } else if (param != KL_SIG_ELEMENT || kl_expr__is_unknown(args[i])) {
            has_untyped |= param == KL_SIG_ANY_ARRAY || param == KL_SIG_ELEMENT;
            continue;
        }
        if (!kl_type_has_records(args[i]->type)) { /* records are checked only if their keys are computed */
            KL_TRY(kl_type_check_comparable(args[i]->type, err));
        }
        struct kl_type own = kl_array_type(args[i]->type);
        KL_TRY(kl_expr__check_enums(common, own, NULL, err));
        if (!kl_type_merge(common, own, b->arena, &common)) {
            return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, position,
                "array element types %s and %s cannot be matched", kl_type_ops(kl_array_element(common).id)->name,
                kl_type_ops(kl_array_element(own).id)->name);
        }
    }
    common = kl_array_type(common);
    common.modifier = has_untyped ? 0 : common.modifier;
    for (size_t i = 0; i < n; i++) {
        enum kl_sig param = kl_sig_param(params, i);
        if (param == KL_SIG_ANY_ARRAY || param == KL_SIG_ELEMENT) {
            struct kl_type to = param == KL_SIG_ANY_ARRAY ? common : kl_array_element(common);
            KL_TRY(kl_expr__coerce(b, args[i], to, position, &args[i], err));
        }
        if (param == KL_SIG_ELEMENT && common.pg == (KL_PG_JSONB | KL_PG_ARRAY)) {
            KL_TRY(kl_expr_convert(b, &args[i], KL_TYPE(JSON), KL_CAST_EXPLICIT, position, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_expr_catalog_vector_text(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    if (!kl_array_is_catalog_vector((*e)->type)) {
        return KL_OK;
    }
    struct kl_expr *args[2] = {*e};
    KL_TRY(kl_expr_const(b, kl_val_text(KL_S(" ")), &args[1], err));
    return kl_expr_call(b, KL_S("array_to_string"), args, 2, 0, e, err);
}

/* ---- ARRAY[...] ---- */

static enum kl_rc eval_array(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_array_builder out = {.arena = ev->arena, .element = kl_array_element(e->type).id};
    struct kl_array_shape shape = {0};
    for (uint32_t i = 0; i < e->n_args; i++) {
        struct kl_val v;
        KL_TRY(e->args[i]->eval(e->args[i], ev, &v, err));
        KL_TRY(kl_eval_charge(ev, kl_row_steps(&v, 1), err));
        if (e->args[i]->type.id == KL_T_ARRAY) {
            KL_TRY(kl_array_add_subarray(&out, &shape, &v, err));
        } else {
            kl_array_add(&out, &v);
        }
    }
    return kl_array_finish(&out, shape.n > 0 ? &shape : NULL, ret, err);
}

enum kl_rc kl_expr_array(struct kl_expr_builder *b, struct kl_expr **items, size_t n, int position,
    struct kl_expr **ret, struct kl_err *err) {
    static const struct kl_func constructor = {.name = "array", .flags = KL_FUNC_CALLED_ON_NULL};
    bool is_nested = kl_expr__first_type(items, n).id == KL_T_ARRAY;
    struct kl_type type = KL_TYPE(NULL);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr__check_enums(type, items[i]->type, "ARRAY", err));
        if (!kl_type_common(type, items[i]->type, &type)) {
            return kl_fail_at(err, KL_E_TYPE, position, "ARRAY types %s and %s cannot be matched",
                kl_type_ops(type.id)->name, kl_type_ops(items[i]->type.id)->name);
        }
    }
    if (kl_array_is_catalog_vector(type)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "arrays of int2vector and oidvector are not supported");
    }
    const uint8_t params[] = {is_nested ? KL_SIG_ANY_ARRAY : KL_SIG_ELEMENT, KL_SIG_REPEATED, KL_SIG_END};
    KL_TRY(kl_expr_unify_arrays(b, params, items, n, position, err));
    type = kl_type_has_records(type) ? items[0]->type : type;
    for (size_t i = 0; i < n; i++) {
        kl_type_common(type, items[i]->type, &type); /* an untyped item has lost the scale and the modifier */
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, kl_array_type(type), items, n, ret, err));
    (*ret)->flags &= (uint8_t)~KL_EXPR_NULLABLE;
    (*ret)->func = &constructor;
    (*ret)->eval = eval_array;
    *ret = kl_expr__finish(b, *ret);
    return KL_OK;
}

/* ---- ANY and ALL ---- */

static const struct kl_func any_of = {.name = "any", .flags = KL_FUNC_CALLED_ON_NULL | KL_FUNC_NULLABLE};
static const struct kl_func all_of = {.name = "all", .flags = KL_FUNC_CALLED_ON_NULL | KL_FUNC_NULLABLE};

/* Tests the elements until one decides the result. Otherwise the result is NULL if the array or any test was. */
static enum kl_rc eval_quantified(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val pair[2], array, holds;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &pair[0], err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &array, err));
    struct kl_eval inner = *ev;
    inner.row = pair;
    bool decisive = e->func == &any_of, is_unknown = array.null;
    for (struct kl_array_reader r = kl_array_read(&array); kl_array_next(&r, &pair[1]);) {
        struct kl_arena_mark mark = kl_arena_mark(ev->arena);
        KL_TRY(kl_eval_charge(ev, kl_row_steps(&pair[1], 1), err));
        KL_TRY(kl_expr_eval(e->element_test, &inner, &holds, err));
        kl_arena_rewind(ev->arena, mark);
        if (!holds.null && holds.b == decisive) {
            *ret = holds;
            return KL_OK;
        }
        is_unknown |= holds.null;
    }
    *ret = is_unknown ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(!decisive);
    return KL_OK;
}

enum kl_rc kl_expr_quantified(struct kl_expr_builder *b, struct kl_slice op, bool all, struct kl_expr *const *operands,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[3] = {operands[0], operands[1]}, *left, *element, *test;
    KL_TRY(kl_expr_slot(b, 0, args[0]->type, true, &left, err));
    KL_TRY(kl_expr_slot(b, 1, kl_array_element(args[1]->type), true, &element, err));
    KL_TRY(kl_expr_op(b, op, left, element, 0, &test, err));
    if (test->type.id != KL_T_BOOLEAN) {
        return kl_fail_state(
            err, KL_E_TYPE, KL_STATE_WRONG_OBJECT_TYPE, "op ANY/ALL (array) requires operator to yield boolean");
    }
    /* The operator is an argument, so that it counts when expressions are compared or printed. */
    KL_TRY(kl_expr_const(b, kl_val_text(op), &args[2], err));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, KL_TYPE(BOOLEAN), args, 3, ret, err));
    (*ret)->args[0] = args[0]; /* the test checks a _seq if necessary */
    (*ret)->flags |= KL_EXPR_NULLABLE | (test->flags & KL_EXPR_STATEMENT);
    (*ret)->func = all ? &all_of : &any_of;
    (*ret)->element_test = test;
    (*ret)->eval = eval_quantified;
    *ret = kl_expr__finish(b, *ret);
    return KL_OK;
}
