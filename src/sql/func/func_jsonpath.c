/* Evaluates SQL/JSON paths in lax mode. A path yields a sequence of items, which are slices of the document, of the
 * variables or of the path itself. In lax mode, a missing member or element yields no item, an array is unwrapped where
 * another value is expected, and any other value acts as an array of one element. */
#include "sql/func/jsonpath.h"

#define ITEM_STEPS 30 /* CPU steps charged for visiting an item, in addition to its bytes */

enum truth { IS_FALSE, IS_UNKNOWN, IS_TRUE }; /* in this order, AND is the minimum and OR is the maximum */

struct items {
    struct kl_slice *at;
    size_t n, cap;
};
struct context {
    struct kl_slice root, variables;
    struct kl_eval *ev;
    struct kl_err *err;
};

static enum kl_rc evaluate(
    const struct context *c, const struct kl_jsonpath *n, struct kl_slice current, struct items *out);

/* Appends an item, unless it is absent. Charges the work of reading the item once. */
static enum kl_rc add(const struct context *c, struct kl_slice item, struct items *out) {
    if (item.ptr == NULL) {
        return KL_OK;
    }
    if (out->n == out->cap) {
        out->cap = 2 * out->cap + 1;
        struct kl_slice *grown = KL_ARENA_ARRAY(c->ev->arena, struct kl_slice, out->cap);
        if (grown == NULL) {
            return kl_sql__no_memory(c->err);
        }
        out->at = out->n > 0 ? memcpy(grown, out->at, out->n * sizeof(*grown)) : grown;
    }
    out->at[out->n++] = kl_slice_trim(item);
    return kl_eval_charge(c->ev, ITEM_STEPS + item.len, c->err);
}

/* Appends the values of an object if `object` is set, and otherwise the elements of an array. */
static enum kl_rc add_children(const struct context *c, struct kl_slice item, bool object, struct items *out) {
    struct kl_json_walk walk;
    struct kl_slice key, value;
    if (!kl_json_walk(&walk, item, object)) {
        return object ? KL_OK : add(c, item, out);
    }
    while (kl_json_next(&walk, &key, &value)) {
        KL_TRY(add(c, value, out));
    }
    return KL_OK;
}

/* Evaluates a node, and replaces each array among its items by its elements. */
static enum kl_rc evaluate_unwrapped(
    const struct context *c, const struct kl_jsonpath *n, struct kl_slice current, struct items *out) {
    struct items items = {0};
    KL_TRY(evaluate(c, n, current, &items));
    for (size_t i = 0; i < items.n; i++) {
        KL_TRY(add_children(c, items.at[i], false, out));
    }
    return KL_OK;
}

/* ---- predicates ---- */

static enum kl_json_kind type_of(struct kl_slice item) {
    enum kl_json_kind kind = kl_json_kind(item);
    return kind == KL_JSON_TRUE ? KL_JSON_FALSE : kind;
}

/* Compares two items. Only scalars of the same type are comparable, except that null differs from every other value. */
static enum kl_rc compare(
    const struct context *c, unsigned orders, struct kl_slice a, struct kl_slice b, enum truth *ret) {
    KL_TRY(kl_eval_charge(c->ev, ITEM_STEPS + a.len + b.len, c->err));
    *ret = IS_UNKNOWN;
    if ((type_of(a) == KL_JSON_NULL) != (type_of(b) == KL_JSON_NULL)) {
        *ret = orders == (KL_JSONPATH_LESS | KL_JSONPATH_GREATER) ? IS_TRUE : IS_FALSE;
    } else if (type_of(a) == type_of(b) && !kl_func__is_container(a)) {
        int order;
        KL_TRY(kl_func__compare_json_scalars(c->ev, a, b, &order, c->err));
        unsigned unequal = order < 0 ? KL_JSONPATH_LESS : KL_JSONPATH_GREATER;
        *ret = orders & (order == 0 ? KL_JSONPATH_EQUAL : unequal) ? IS_TRUE : IS_FALSE;
    }
    return KL_OK;
}

/* Evaluates a predicate. A comparison is true if it is true for any pair of items. */
static enum kl_rc test(const struct context *c, const struct kl_jsonpath *n, struct kl_slice current, enum truth *ret) {
    struct kl_arena_mark mark = kl_arena_mark(c->ev->arena);
    struct items left = {0}, right = {0};
    enum truth other;
    switch (n->kind) {
    case KL_JSONPATH_COMPARE:
        KL_TRY(evaluate_unwrapped(c, n->left, current, &left));
        KL_TRY(evaluate_unwrapped(c, n->right, current, &right));
        *ret = IS_FALSE;
        for (size_t i = 0; i < left.n; i++) {
            for (size_t k = 0; k < right.n && *ret != IS_TRUE; k++) {
                KL_TRY(compare(c, n->orders, left.at[i], right.at[k], &other));
                *ret = KL_MAX(*ret, other);
            }
        }
        break;
    case KL_JSONPATH_EXISTS:
        KL_TRY(evaluate(c, n->left, current, &left));
        *ret = left.n > 0 ? IS_TRUE : IS_FALSE;
        break;
    case KL_JSONPATH_NOT:
        KL_TRY(test(c, n->left, current, &other));
        *ret = (enum truth)(IS_TRUE - other);
        break;
    default:
        KL_TRY(test(c, n->left, current, ret));
        if (*ret != (n->kind == KL_JSONPATH_OR ? IS_TRUE : IS_FALSE)) {
            KL_TRY(test(c, n->right, current, &other));
            *ret = n->kind == KL_JSONPATH_OR ? KL_MAX(*ret, other) : KL_MIN(*ret, other);
        }
    }
    kl_arena_rewind(c->ev->arena, mark);
    return KL_OK;
}

/* ---- paths ---- */

/* Appends the items that an accessor or a filter selects from one item. */
static enum kl_rc apply_accessor(
    const struct context *c, const struct kl_jsonpath *n, struct kl_slice item, struct items *out) {
    enum truth truth;
    switch (n->kind) {
    case KL_JSONPATH_MEMBER:
        return add(c, kl_json_member(item, n->text), out);
    case KL_JSONPATH_MEMBERS:
        return add_children(c, item, true, out);
    case KL_JSONPATH_ELEMENT:
        if (kl_json_kind(item) == KL_JSON_ARRAY) {
            return add(c, kl_json_element(item, n->index), out);
        }
        return n->index <= 0 ? add(c, item, out) : KL_OK;
    default:
        KL_TRY(test(c, n->right, item, &truth));
        return truth == IS_TRUE ? add(c, item, out) : KL_OK;
    }
}

/* Appends the items of a node to `out`. `current` is the value of @. */
static enum kl_rc evaluate(
    const struct context *c, const struct kl_jsonpath *n, struct kl_slice current, struct items *out) {
    static const char *const truths[] = {"false", "null", "true"};
    struct items input = {0};
    struct kl_slice value;
    if (kl_jsonpath_is_predicate(n)) {
        enum truth truth;
        KL_TRY(test(c, n, current, &truth));
        return add(c, kl_slice_str(truths[truth]), out);
    }
    switch (n->kind) {
    case KL_JSONPATH_ROOT:
        return add(c, c->root, out);
    case KL_JSONPATH_CURRENT:
        return add(c, current, out);
    case KL_JSONPATH_LITERAL:
        return add(c, n->text, out);
    case KL_JSONPATH_VARIABLE:
        KL_TRY(kl_eval_charge(c->ev, c->variables.len, c->err));
        value = kl_json_member(c->variables, n->text);
        return value.ptr != NULL ? add(c, value, out)
                                 : kl_fail_state(c->err, KL_E_EXEC, KL_STATE_UNDEFINED_OBJECT,
                                       "could not find jsonpath variable \"%.*s\"", KL_FMT(kl_utf8_cut(n->text, 64)));
    case KL_JSONPATH_ELEMENTS:
        return evaluate_unwrapped(c, n->left, current, out);
    case KL_JSONPATH_ELEMENT:
        KL_TRY(evaluate(c, n->left, current, &input));
        break;
    default:
        KL_TRY(evaluate_unwrapped(c, n->left, current, &input));
    }
    for (size_t i = 0; i < input.n; i++) {
        KL_TRY(apply_accessor(c, n, input.at[i], out));
    }
    return KL_OK;
}

/* ---- functions ---- */

/* Evaluates the arguments (document, path [, variables]). */
static enum kl_rc query(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, struct items *ret, struct kl_err *err) {
    struct context c = {.root = kl_val_slice(&args[0]), .variables = KL_S("{}"), .ev = ev, .err = err};
    const struct kl_jsonpath *path;
    KL_TRY(kl_func__check_json(&args[0], err));
    KL_TRY(kl_jsonpath_parse(kl_val_slice(&args[1]), ev->arena, &path, err));
    if (e->n_args > 2) {
        KL_TRY(kl_func__check_json(&args[2], err));
        c.variables = kl_val_slice(&args[2]);
    }
    if (kl_json_kind(c.variables) != KL_JSON_OBJECT) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "\"vars\" argument is not an object");
    }
    return evaluate(&c, path, c.root, ret);
}

enum kl_rc kl_func__jsonpath(KL_FUNC_ARGS) {
    const struct kl_jsonpath *path;
    *ret = kl_val_text(kl_val_slice(&args[0]));
    return kl_jsonpath_parse(kl_val_slice(&args[0]), ev->arena, &path, err);
}

enum kl_rc kl_func__jsonpath_exists(KL_FUNC_ARGS) {
    struct items items = {0};
    KL_TRY(query(e, ev, args, &items, err));
    *ret = kl_val_bool(items.n > 0);
    return KL_OK;
}

enum kl_rc kl_func__jsonpath_match(KL_FUNC_ARGS) {
    struct items items = {0};
    KL_TRY(query(e, ev, args, &items, err));
    bool silent = e->func->flags & KL_FUNC_SILENT || (e->n_args > 3 && args[3].b);
    enum kl_json_kind kind = items.n == 1 ? kl_json_kind(items.at[0]) : KL_JSON_NONE;
    if (kind == KL_JSON_TRUE || kind == KL_JSON_FALSE) {
        *ret = kl_val_bool(kind == KL_JSON_TRUE);
    } else if (kind != KL_JSON_NULL && !silent) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_SINGLETON_SQL_JSON_ITEM_REQUIRED, "single boolean result is expected");
    }
    return KL_OK;
}

enum kl_rc kl_func__jsonpath_first(KL_FUNC_ARGS) {
    struct items items = {0};
    KL_TRY(query(e, ev, args, &items, err));
    if (items.n > 0) {
        *ret = kl_val_str(KL_T_JSON, items.at[0]);
    }
    return KL_OK;
}

enum kl_rc kl_func__jsonpath_array(KL_FUNC_ARGS) {
    struct items items = {0};
    struct kl_buf out = kl_func__buf(ev);
    KL_TRY(query(e, ev, args, &items, err));
    kl_buf_putc(&out, '[');
    for (size_t i = 0; i < items.n; i++) {
        kl_buf_puts(&out, i > 0 ? ", " : "");
        kl_buf_slice(&out, items.at[i]);
    }
    kl_buf_putc(&out, ']');
    return kl_func__return_buf(ev, &out, KL_T_JSON, ret, err);
}
