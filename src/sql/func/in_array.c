/* Implements `value = ANY($1)`. See in_array.h. */
#include "sql/func/in_array.h"
#include "sql/func/func.h"
#include "types/array.h"

static const struct kl_func in_array = {.name = "in_array", .flags = KL_FUNC_CALLED_ON_NULL | KL_FUNC_NULLABLE};

bool kl_expr_is_in_array(const struct kl_expr *e) { return e->kind == KL_EXPR_KIND_CALL && e->func == &in_array; }

/* Decimals are excluded because the elements would be rounded to the scale of the value. */
bool kl_in_array_fits(struct kl_type value, struct kl_type element) {
    if (kl_pg_is_array(value) || kl_pg_is_reg(value) || kl_pg_is_reg(element) || value.id == KL_T_NULL) {
        return false;
    }
    return kl_type_is_integer(value.id) ? kl_type_is_integer(element.id)
                                        : value.id == element.id && value.id != KL_T_DECIMAL &&
                                              kl_type_ops(value.id)->is_key && value.precision == element.precision;
}

/* Evaluates the array into a sorted set in ev->arena. A NULL array is treated as an array with one NULL
 * element. */
static enum kl_rc read_elements(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_expr_set *ret, struct kl_err *err) {
    struct kl_type type = kl_type_is_integer(e->args[0]->type.id) ? KL_TYPE(BIGINT) : e->args[0]->type;
    struct kl_val array;
    KL_TRY(kl_expr_eval(e->args[1], ev, &array, err));
    struct kl_array_reader r = kl_array_read(&array);
    struct kl_val *vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, r.count + 1);
    KL_TRY_ALLOC(vals != NULL, err);
    *ret = (struct kl_expr_set){
        .node = e->args[1], .cmp = kl_expr__cmp_fn(type, type), .vals = vals, .has_null = array.null};
    for (struct kl_val element; kl_array_next(&r, &element);) {
        ret->has_null |= element.null;
        element.type = type.id;
        vals[ret->n] = element;
        ret->n += !element.null;
    }
    return kl_expr_set__sort(ret, ev->steps, err);
}

enum kl_rc kl_in_array_elements(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_expr_set **ret, struct kl_err *err) {
    struct kl_expr_set *set = kl_expr_set__find(ev, e->args[1]);
    if (set == NULL) {
        set = KL_ARENA_NEW(ev->arena, struct kl_expr_set);
        KL_TRY_ALLOC(set != NULL, err);
        KL_TRY(read_elements(e, ev, set, err));
        if (ev->sets != NULL) {
            set = kl_expr_set__retain(ev, set);
        }
    }
    *ret = set;
    return KL_OK;
}

/* Searches the array linearly. This is cheaper than sorting it if the set cannot be retained, as in a live filter. */
static enum kl_rc search_once(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *v, struct kl_val *ret, struct kl_err *err) {
    struct kl_val array;
    KL_TRY(e->args[1]->eval(e->args[1], ev, &array, err));
    KL_TRY(kl_eval_charge(ev, kl_val_borrowed(&array), err));

    struct kl_array_reader r = kl_array_read(&array);
    bool has = false, is_unknown = array.null;
    for (struct kl_val element; !has && kl_array_next(&r, &element);) {
        is_unknown |= v->null || element.null;
        has = !v->null && !element.null && kl_val_cmp(v, &element) == 0;
    }
    *ret = !has && is_unknown ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(has);
    return KL_OK;
}

static enum kl_rc eval_in_array(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_expr_set *set;
    struct kl_val v;
    KL_TRY(kl_expr_eval(e->args[0], ev, &v, err));
    if (ev->sets == NULL) {
        return search_once(e, ev, &v, ret, err);
    }
    KL_TRY(kl_in_array_elements(e, ev, &set, err));
    bool has = !v.null && kl_expr_set__has(set, &v);
    *ret = !has && (set->has_null || (v.null && set->n > 0)) ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(has);
    return KL_OK;
}

enum kl_rc kl_expr_in_array(
    struct kl_expr_builder *b, struct kl_expr *value, struct kl_expr *array, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, KL_TYPE(BOOLEAN), (struct kl_expr *[]){value, array}, 2, ret, err));
    (*ret)->args[0] = value; /* a _seq needs no check to be compared */
    (*ret)->flags |= KL_EXPR_NULLABLE;
    (*ret)->func = &in_array;
    (*ret)->eval = eval_in_array;
    return KL_OK;
}
