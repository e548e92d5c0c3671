/* The JSON operators that test for keys and for containment, and the order of JSON scalars.
 *
 * A container is searched from its start for the first few items. After that it is indexed, so that the cost grows
 * with the sum of the operands' sizes, and not with their product. */
#include "sql/expr/expr_in.h"
#include "sql/func/family.h"
#include "sql/func/item_index.h"
#include "types/jsonb.h"

#define COMPARISON_COST 30 /* CPU steps (struct kl_steps) charged for comparing two values */
#define SCANS_MAX 8        /* the number of searches that cost about as much as an index */

/* ---- repeated searches ---- */

struct container {
    struct kl_slice json;
    size_t n_searches;
    struct kl_item_index members; /* of an object */
    struct kl_expr_set scalars;   /* the comparison keys of an array's scalars */
};

/* Finds the member of an object. ret->ptr is NULL if there is none. */
static enum kl_rc find_member(
    struct container *c, struct kl_slice key, struct kl_eval *ev, struct kl_slice *ret, struct kl_err *err) {
    if (c->n_searches++ < SCANS_MAX) {
        *ret = kl_json_member(c->json, key);
        return kl_eval_charge(ev, c->json.len, err);
    }
    if (c->members.items == NULL) {
        KL_TRY(kl_item_index_json(c->json, ev->steps, ev->arena, &c->members, err));
    }
    *ret = kl_item_index_member(&c->members, key);
    return kl_eval_charge(ev, COMPARISON_COST + key.len, err);
}

/* Builds c->scalars in ev->arena. */
static enum kl_rc sort_scalars(struct container *c, struct kl_eval *ev, struct kl_err *err) {
    struct kl_expr_set *set = &c->scalars;
    struct kl_json_walk w;
    struct kl_slice k, v;
    set->cmp = kl_val_cmp;
    set->vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, (size_t)(kl_json_length(c->json) + 1));
    KL_TRY_ALLOC(set->vals != NULL, err);
    for (kl_json_walk(&w, c->json, false); kl_json_next(&w, &k, &v);) {
        if (!kl_func__is_container(v)) {
            KL_TRY(kl_jsonb_key(v, ev->steps, ev->arena, &set->vals[set->n++], err));
        }
    }
    return kl_expr_set__sort(set, ev->steps, err);
}

/* Sets *ret to whether an array has an element that equals a scalar, by using its index. */
static enum kl_rc find_scalar(
    struct container *c, struct kl_slice scalar, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    struct kl_val key;
    if (c->scalars.vals == NULL) {
        KL_TRY(sort_scalars(c, ev, err));
    }
    KL_TRY(kl_jsonb_key(scalar, ev->steps, ev->arena, &key, err));
    *ret = kl_expr_set__has(&c->scalars, &key);
    return KL_OK;
}

/* ---- keys ---- */

/* Sets *ret to the result of the operator ?. */
static enum kl_rc has_key(struct container *c, struct kl_slice key, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    const enum kl_json_kind kind = kl_json_kind(c->json);
    if (kind == KL_JSON_OBJECT) {
        struct kl_slice member;
        KL_TRY(find_member(c, key, ev, &member, err));
        *ret = member.ptr != NULL;
        return KL_OK;
    }
    if (kind != KL_JSON_ARRAY || c->n_searches++ < SCANS_MAX) {
        *ret = kl_json_has(c->json, key);
        return kl_eval_charge(ev, c->json.len, err);
    }
    kl_auto_buf quoted = kl_func__buf(ev);
    kl_json_str(&quoted, key);
    return quoted.failed ? kl_fail_memory(err) : find_scalar(c, kl_buf_view(&quoted), ev, ret, err);
}

static enum kl_rc has_keys(
    struct kl_eval *ev, const struct kl_val *args, bool all, struct kl_val *ret, struct kl_err *err) {
    struct kl_array keys;
    struct container document = {.json = kl_val_slice(&args[0])};
    bool result = all;
    KL_TRY(kl_func__read_path(&args[1], ev->arena, &keys, err));
    for (size_t i = 0; i < keys.n && result == all; i++) {
        if (!keys.vals[i].null) {
            KL_TRY(has_key(&document, kl_val_slice(&keys.vals[i]), ev, &result, err));
        }
    }
    *ret = kl_val_bool(result);
    return KL_OK;
}

enum kl_rc kl_func__json_has_any(KL_FUNC_ARGS) { return has_keys(ev, args, false, ret, err); }

enum kl_rc kl_func__json_has_all(KL_FUNC_ARGS) { return has_keys(ev, args, true, ret, err); }

/* ---- containment ---- */

struct comparison {
    struct kl_eval *ev;
    struct kl_arena *arena;
    unsigned depth;
    enum kl_rc rc; /* any code other than KL_OK stops the comparison; *err has the details */
    struct kl_err *err;
};

static void fail_too_large(struct comparison *m) {
    m->rc = kl_fail(m->err, KL_E_TOO_LARGE, "JSON values are too large or too deeply nested to compare");
}

static bool value_contains(struct comparison *m, struct kl_slice a, struct kl_slice b, bool top);

/* Compares two numbers exactly, whatever their number of digits. */
static int compare_numbers(struct comparison *m, struct kl_slice x, struct kl_slice y) {
    int64_t i, j;
    if (kl_parse_i64(x, &i) && kl_parse_i64(y, &j)) {
        return (i > j) - (i < j);
    }
    struct kl_arena_mark mark = kl_arena_mark(m->arena);
    struct kl_val u, v;
    if (kl_jsonb_key(x, NULL, m->arena, &u, NULL) != KL_OK || kl_jsonb_key(y, NULL, m->arena, &v, NULL) != KL_OK) {
        fail_too_large(m);
        return 1;
    }
    int order = kl_val_cmp(&u, &v);
    kl_arena_rewind(m->arena, mark);
    return order;
}

/* Compares two scalars, or two values of different JSON types, in jsonb order. Returns a negative number, zero or a
 * positive number. */
static int compare_scalars(struct comparison *m, struct kl_slice a, struct kl_slice b) {
    static const int rank[] = {[KL_JSON_NULL] = 1,
        [KL_JSON_STRING] = 2,
        [KL_JSON_NUMBER] = 3,
        [KL_JSON_FALSE] = 4,
        [KL_JSON_TRUE] = 5,
        [KL_JSON_ARRAY] = 6,
        [KL_JSON_OBJECT] = 7};
    enum kl_json_kind kind = kl_json_kind(a), other = kl_json_kind(b);
    struct kl_slice x, y;
    if (kind == KL_JSON_STRING && other == kind) {
        if (kl_json_unquote(a, m->arena, &x, NULL) != KL_OK || kl_json_unquote(b, m->arena, &y, NULL) != KL_OK) {
            fail_too_large(m);
            return 1;
        }
        return kl_slice_cmp(x, y);
    }
    return kind == KL_JSON_NUMBER && other == kind ? compare_numbers(m, kl_slice_trim(a), kl_slice_trim(b))
                                                   : rank[kind] - rank[other];
}

/* Returns true if an element of an array contains `b`. The search starts at *next and wraps around, and a match moves
 * *next past it, because two arrays often have their common elements in the same order. */
static bool any_element_contains(
    struct comparison *m, struct kl_slice array, struct kl_json_walk *next, struct kl_slice b) {
    const char *start = next->at;
    struct kl_slice k, v;
    for (int round = 0; round < 2; round++) {
        while (m->rc == KL_OK && (round == 0 || next->at != start) && kl_json_next(next, &k, &v)) {
            m->rc = kl_eval_charge(m->ev, v.len + b.len, m->err);
            if (kl_func__is_container(v) == kl_func__is_container(b) && value_contains(m, v, b, false)) {
                return true;
            }
        }
        kl_json_walk(next, array, false);
    }
    return false;
}

/* Returns true if each element of the array `b` is contained in an element of the array `a`. */
static bool array_contains(struct comparison *m, struct kl_slice a, struct kl_slice b) {
    struct container array = {.json = a};
    struct kl_json_walk w, next;
    struct kl_slice k, v;
    bool result = true;
    kl_json_walk(&next, a, false);
    for (kl_json_walk(&w, b, false); result && m->rc == KL_OK && kl_json_next(&w, &k, &v);) {
        if (kl_func__is_container(v) || array.n_searches++ < SCANS_MAX) {
            result = any_element_contains(m, a, &next, v);
        } else {
            m->rc = find_scalar(&array, v, m->ev, &result, m->err);
        }
    }
    return result;
}

/* Returns true if, for every member of the object `b`, the object `a` has a member with the same key whose value
 * contains that of `b`. */
static bool object_contains(struct comparison *m, struct kl_slice a, struct kl_slice b) {
    struct kl_json_walk w;
    struct container object = {.json = a};
    struct kl_slice k, v, key, member;
    if (!kl_json_walk(&w, b, true)) {
        return false;
    }
    while (kl_json_next(&w, &k, &v)) {
        if (kl_json_unquote(k, m->arena, &key, NULL) != KL_OK) {
            fail_too_large(m);
            return false;
        }
        m->rc = find_member(&object, key, m->ev, &member, m->err);
        if (m->rc != KL_OK || !member.ptr || !value_contains(m, member, v, false)) {
            return false;
        }
    }
    return true;
}

/* Returns true if `a` contains `b`, as in the @> operator. At the top level, an array also contains a scalar that is
 * one of its elements. */
static bool value_contains(struct comparison *m, struct kl_slice a, struct kl_slice b, bool top) {
    enum kl_json_kind x = kl_json_kind(a), y = kl_json_kind(b);
    struct kl_json_walk w;
    bool result;
    if (m->rc == KL_OK && m->depth > KL_JSON_MAX_DEPTH) {
        fail_too_large(m);
    } else if (m->rc == KL_OK) {
        m->rc = kl_eval_charge(m->ev, COMPARISON_COST, m->err);
    }
    if (m->rc != KL_OK) {
        return false;
    }
    const struct kl_arena_mark mark = kl_arena_mark(m->arena);
    m->depth++;
    if (x == KL_JSON_ARRAY && y == KL_JSON_ARRAY) {
        result = array_contains(m, a, b);
    } else if (x == KL_JSON_OBJECT && y == KL_JSON_OBJECT) {
        result = object_contains(m, a, b);
    } else if (top && x == KL_JSON_ARRAY && !kl_func__is_container(b)) {
        kl_json_walk(&w, a, false);
        result = any_element_contains(m, a, &w, b);
    } else {
        result = !kl_func__is_container(a) && !kl_func__is_container(b) && compare_scalars(m, a, b) == 0;
    }
    m->depth--;
    kl_arena_rewind(m->arena, mark);
    return result;
}

static enum kl_rc contains(
    struct kl_eval *ev, const struct kl_val *a, const struct kl_val *b, struct kl_val *ret, struct kl_err *err) {
    struct comparison m = {.ev = ev, .arena = ev->arena, .err = err};
    KL_TRY(kl_func__check_json(a, err));
    KL_TRY(kl_func__check_json(b, err));
    *ret = kl_val_bool(value_contains(&m, kl_val_slice(a), kl_val_slice(b), true));
    return m.rc;
}

enum kl_rc kl_func__json_contains_value(KL_FUNC_ARGS) { return contains(ev, &args[0], &args[1], ret, err); }

enum kl_rc kl_func__json_contained_by(KL_FUNC_ARGS) { return contains(ev, &args[1], &args[0], ret, err); }

enum kl_rc kl_func__compare_json_scalars(
    struct kl_eval *ev, struct kl_slice a, struct kl_slice b, int *ret, struct kl_err *err) {
    struct comparison m = {.ev = ev, .arena = ev->arena, .err = err};
    *ret = compare_scalars(&m, a, b);
    return m.rc;
}
