/* IN (list). A short list is searched linearly. A long list of constants and parameters is sorted once and then
 * binary-searched. Constants are sorted at plan time. Parameters are sorted at the first row of an execution, provided
 * that it has ev->sets to hold the result (see kl_expr__sets_free). */
#include "sql/expr/expr_in.h"
#include "base/sort.h"
#include "sql/expr/charged.h"
#include "sql/expr/key.h"

#include <stdlib.h>

#define MIN_SET_SIZE 8 /* minimum list length for a sorted set; for shorter lists, a linear search is as fast */

/* Evaluates [NOT] IN by comparing the operand with each list element in turn. */
static enum kl_rc eval_in(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val a, b;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &a, err));
    bool unknown = false;
    for (uint32_t i = 1; i < e->n_args; i++) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, &b, err));
        KL_TRY(kl_eval_charge_cmp(ev, &a, &b, err));
        if (a.null || b.null) {
            unknown = true;
        } else if (e->cmps[i - 1](&a, &b) == 0) {
            *ret = kl_val_bool(!e->negate);
            return KL_OK;
        }
    }
    *ret = unknown ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(e->negate);
    return KL_OK;
}

/* ---- sets ---- */

static int by_cmp(const void *a, const void *b, void *cmp) { return (*(kl_expr_cmp_fn *const *)cmp)(a, b); }

enum kl_rc kl_expr_set__sort(struct kl_expr_set *set, struct kl_steps *steps, struct kl_err *err) {
    return kl_sort((struct kl_sort){set->vals, set->n, sizeof(*set->vals), by_cmp, &set->cmp}, steps, err);
}

/* Evaluates the list's elements into a sorted set. `buffer` must have space for n_args - 1 values. */
static enum kl_rc build_set(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *buffer, struct kl_expr_set *ret, struct kl_err *err) {
    *ret = (struct kl_expr_set){.node = e, .cmp = e->cmps[0], .vals = buffer};
    for (uint32_t i = 1; i < e->n_args; i++) {
        struct kl_val *v = &buffer[ret->n];
        KL_TRY(e->args[i]->eval(e->args[i], ev, v, err));
        ret->has_null |= v->null;
        ret->n += !v->null;
    }
    return kl_expr_set__sort(ret, ev->steps, err);
}

bool kl_expr_set__has(const struct kl_expr_set *set, const struct kl_val *v) {
    for (size_t lo = 0, hi = set->n; lo < hi;) {
        size_t mid = lo + (hi - lo) / 2;
        int c = set->cmp(v, &set->vals[mid]);
        if (c == 0) {
            return true;
        }
        *(c < 0 ? &hi : &lo) = c < 0 ? mid : mid + 1;
    }
    return false;
}

/* Evaluates [NOT] IN by searching the list's sorted values. e may be a copy of the node that they were sorted for,
 * which reads different row positions. */
static enum kl_rc eval_with(const struct kl_expr *e, const struct kl_expr_set *set, struct kl_eval *ev,
    struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &v, err));
    KL_TRY(kl_eval_charge(ev, kl_val_read_steps(&v), err));
    if (!v.null && kl_expr_set__has(set, &v)) {
        *ret = kl_val_bool(!e->negate);
    } else {
        *ret = v.null || set->has_null ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(e->negate);
    }
    return KL_OK;
}

static enum kl_rc eval_const_set(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    return eval_with(e, e->set, ev, ret, err);
}

/* Evaluates [NOT] IN for a list that contains parameters, building its set in ev->sets on first use. Falls back to a
 * linear search if ev->sets is NULL. */
static enum kl_rc eval_param_set(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    if (!ev->sets) {
        return eval_in(e, ev, ret, err);
    }
    struct kl_expr_set *set = kl_expr_set__find(ev, e);
    if (!set) {
        set = kl_xcalloc(1, sizeof(*set) + (e->n_args - 1) * sizeof(struct kl_val));
        enum kl_rc rc = build_set(e, ev, (struct kl_val *)(set + 1), set, err);
        if (rc != KL_OK) {
            free(set);
            return rc;
        }
        set->next = *ev->sets;
        *ev->sets = set;
    }
    return eval_with(e, set, ev, ret, err);
}

void kl_expr__sets_free(struct kl_expr_set *sets) {
    while (sets) {
        struct kl_expr_set *next = sets->next;
        free(sets);
        sets = next;
    }
}

/* ---- building ---- */

/* Returns true if the list can be a sorted set: all elements are constants or parameters of the operand's type, and one
 * function compares them with the operand and with each other. */
static bool comparable(struct kl_expr *const *args, kl_expr_cmp_fn *const *cmps, size_t n) {
    bool integers = kl_type_is_integer(args[0]->type.id);
    for (size_t i = 0; i < n; i++) {
        const struct kl_expr *a = args[i + 1];
        bool fixed = a->kind == KL_EXPR_KIND_CONST || a->kind == KL_EXPR_KIND_PARAM;
        bool same = a->type.id == args[0]->type.id || (integers && kl_type_is_integer(a->type.id));
        if (!fixed || !same || cmps[i] != cmps[0]) {
            return false;
        }
    }
    return true;
}

/* Switches an IN node to a sorted set. The set is built now if all elements are constants, and otherwise once per
 * execution. */
static enum kl_rc use_set(struct kl_expr_builder *b, struct kl_expr *e, struct kl_err *err) {
    for (uint32_t i = 1; i < e->n_args; i++) {
        if (e->args[i]->kind != KL_EXPR_KIND_CONST) {
            e->eval = eval_param_set;
            return KL_OK;
        }
    }
    e->set = KL_ARENA_NEW(b->arena, struct kl_expr_set);
    struct kl_val *buffer = KL_ARENA_ARRAY(b->arena, struct kl_val, e->n_args);
    KL_TRY_ALLOC(e->set && buffer, err);
    struct kl_eval none = {.arena = b->arena, .steps = kl_sql__cast_steps()};
    KL_TRY(build_set(e, &none, buffer, e->set, err));
    e->eval = eval_const_set;
    return KL_OK;
}

/* Builds IN as separate comparisons, for an operand that must be cast for some of the elements. */
static enum kl_rc compare_each(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *const *list,
    size_t n, int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **each = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n);
    KL_TRY_ALLOC(each, err);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr__compare(b, negate ? KL_OP_NE : KL_OP_EQ, arg, list[i], position, &each[i], err));
    }
    *ret = each[0];
    if (n > 1) {
        return kl_expr_logic(b, negate ? KL_EXPR_AND : KL_EXPR_OR, each, n, position, ret, err);
    }
    return KL_OK;
}

enum kl_rc kl_expr_in(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *const *list,
    size_t n, int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n + 1), *e;
    kl_expr_cmp_fn **cmps = KL_ARENA_ARRAY(b->arena, kl_expr_cmp_fn *, n + 1);
    KL_TRY_ALLOC(args && cmps, err);
    if (kl_expr__is_unknown(arg)) {
        KL_TRY(kl_expr__coerce(b, arg, kl_expr__first_type(list, n), position, &arg, err));
    }
    args[0] = arg;
    memcpy(args + 1, list, n * sizeof(*list));
    KL_TRY(kl_expr_operand_keys(b, KL_OP_EQ, args, n + 1, err));
    for (size_t i = 0; i < n; i++) {
        struct kl_expr *left = args[0];
        KL_TRY(kl_expr__cmp_resolve(b, KL_OP_EQ, &left, &args[i + 1], position, &cmps[i], err));
        if (left != args[0]) {
            return compare_each(b, negate, arg, list, n, position, ret, err);
        }
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_IN, KL_TYPE(BOOLEAN), args, n + 1, &e, err));
    e->negate = negate;
    e->cmps = cmps;
    e->eval = eval_in;
    if (n >= MIN_SET_SIZE && comparable(args, cmps, n)) {
        KL_TRY(use_set(b, e, err));
        e->size = arg->size + MIN_SET_SIZE;
    }
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}
