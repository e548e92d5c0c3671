/* Implements `value = ANY($1)`. See in_array.h. */
#include "sql/func/in_array.h"
#include "sql/func/func.h"
#include "types/pg_type.h"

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

/* Evaluates and parses the array into a sorted set in ev->arena. A NULL array is treated as an array with one NULL
 * element. */
static enum kl_rc read_elements(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_expr_set *ret, struct kl_err *err) {
    struct kl_type type = kl_type_is_integer(e->args[0]->type.id) ? KL_TYPE(BIGINT) : e->args[0]->type;
    struct kl_array a = {0};
    struct kl_val text;
    KL_TRY(kl_expr_eval(e->args[1], ev, &text, err));
    if (!text.null) {
        KL_TRY(kl_eval_charge(ev, text.len, err));
    }
    if (!text.null && !kl_sql__read_array(kl_val_slice(&text), ev->arena, &a)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION, "malformed array literal: \"%.*s\"",
            KL_FMT(kl_val_slice(&text)));
    }
    *ret = (struct kl_expr_set){
        .node = e->args[1], .cmp = kl_expr__cmp_fn(type, type), .vals = a.vals, .has_null = text.null};
    for (size_t i = 0; i < a.n; i++) {
        struct kl_val element = a.vals[i];
        element.flags |= text.flags & KL_VAL_IGNORE_ZONE;
        ret->has_null |= element.null;
        if (!element.null) {
            KL_TRY(kl_val_cast(&element, type, KL_CAST_EXPLICIT, ev->arena, &a.vals[ret->n++], err));
        }
    }
    kl_expr_set__sort(ret);
    return KL_OK;
}

/* Returns a deep copy of the array's sorted elements in a single heap allocation, which the caller owns. */
static struct kl_expr_set *copy_to_heap(const struct kl_expr_set *from) {
    size_t bytes = sizeof(*from) + from->n * sizeof(*from->vals);
    for (size_t i = 0; i < from->n; i++) {
        bytes += kl_val_borrowed(&from->vals[i]);
    }
    struct kl_expr_set *set = kl_xcalloc(1, bytes);
    *set = *from;
    set->vals = (struct kl_val *)(set + 1);
    char *data = (char *)(set->vals + set->n);
    for (size_t i = 0; i < set->n; i++) {
        size_t len = kl_val_borrowed(&from->vals[i]);
        set->vals[i] = from->vals[i];
        if (len > 0) {
            set->vals[i].s = memcpy(data, from->vals[i].s, len);
            data += len;
        }
    }
    return set;
}

enum kl_rc kl_in_array_elements(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_expr_set **ret, struct kl_err *err) {
    struct kl_expr_set *set = kl_expr_set__find(ev, e->args[1]);
    if (set == NULL) {
        set = KL_ARENA_NEW(ev->arena, struct kl_expr_set);
        if (set == NULL) {
            return kl_sql__no_memory(err);
        }
        KL_TRY(read_elements(e, ev, set, err));
        if (ev->sets != NULL) {
            set->next = *ev->sets;
            set = *ev->sets = copy_to_heap(set);
        }
    }
    *ret = set;
    return KL_OK;
}

static enum kl_rc eval_in_array(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_expr_set *set;
    struct kl_val v;
    KL_TRY(kl_expr_eval(e->args[0], ev, &v, err));
    KL_TRY(kl_in_array_elements(e, ev, &set, err));
    bool has = !v.null && kl_expr_set__has(set, &v);
    *ret = !has && (set->has_null || (v.null && set->n > 0)) ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(has);
    return KL_OK;
}

enum kl_rc kl_expr_in_array(
    struct kl_expr_builder *b, struct kl_expr *value, struct kl_expr *array, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, KL_TYPE(BOOLEAN), (struct kl_expr *[]){value, array}, 2, ret, err));
    (*ret)->flags |= KL_EXPR_NULLABLE;
    (*ret)->func = &in_array;
    (*ret)->eval = eval_in_array;
    return KL_OK;
}
