/* Evaluates SQL/JSON paths. A path yields a sequence of items, which are JSON texts: slices of the document, of the
 * variables or of the path, or computed values. Each item passes through the rest of its chain before the next one is
 * produced, so that errors and early exits occur in PostgreSQL's order.
 *
 * In lax mode, a missing member or element yields no item, an array is unwrapped where another value is expected, and
 * any other value acts as an array of one element. In strict mode, these are path errors, like arithmetic on a string.
 * A path error makes a predicate unknown, and is suppressed by the argument `silent`. It is returned as PATH_ERROR. */
#include "sql/expr/charged.h"
#include "sql/expr/decimal_math.h"
#include "sql/func/jsonpath.h"
#include "sql/regex/regex.h"
#include "types/conform.h"

#include <math.h>

#define ITEM_STEPS 30 /* CPU steps charged for visiting an item, in addition to its bytes */
#define DEPTH_MAX 1200
#define PATH_ERROR KL_E_NOT_FOUND
#define IDS_PER_DOCUMENT INT64_C(10000000000)

enum truth { IS_FALSE, IS_UNKNOWN, IS_TRUE }; /* in this order, AND is the minimum and OR is the maximum */

struct items {
    struct kl_slice *at;
    size_t n, cap;
    bool needs_one; /* the first item ends the evaluation with KL_E_END */
};
/* The state of one call of a function. */
struct run {
    struct kl_slice root, variables;
    bool is_lax;
    unsigned depth;
    int64_t n_objects;      /* number of computed objects that keyvalue() has numbered */
    enum kl_sqlstate state; /* of the latest path error */
    const char *message;    /* of the latest path error */
    struct kl_eval *ev;
    struct kl_err *err;
};
/* The context of a node. */
struct scope {
    struct run *run;
    struct kl_slice current; /* the value of @ */
    int64_t last;            /* the value of `last` */
    bool skips_mismatches;   /* an accessor that does not fit its item yields nothing, in lax mode and after .** */
    struct items *out;       /* receives the items at the end of the chain */
};

static enum kl_rc apply(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item);

static enum kl_rc path_error(const struct scope *s, enum kl_sqlstate state, const char *message) {
    s->run->state = state;
    s->run->message = message;
    return PATH_ERROR;
}

static enum kl_rc mismatch(const struct scope *s, enum kl_sqlstate state, const char *message) {
    return s->skips_mismatches ? KL_OK : path_error(s, state, message);
}

static enum kl_rc charge(const struct scope *s, size_t bytes) {
    return kl_eval_charge(s->run->ev, ITEM_STEPS + bytes, s->run->err);
}

/* ---- sequences ---- */

static enum kl_rc append(const struct scope *s, struct kl_slice item, struct items *out) {
    if (out->n == out->cap) {
        out->cap = 2 * out->cap + 1;
        struct kl_slice *grown = KL_ARENA_ARRAY(s->run->ev->arena, struct kl_slice, out->cap);
        KL_TRY_ALLOC(grown != NULL, s->run->err);
        out->at = out->n > 0 ? memcpy(grown, out->at, out->n * sizeof(*grown)) : grown;
    }
    out->at[out->n++] = kl_slice_trim(item);
    KL_TRY(charge(s, item.len));
    return out->needs_one ? KL_E_END : KL_OK;
}

/* Appends the elements of an array, or any other item itself. */
static enum kl_rc append_unwrapped(const struct scope *s, struct kl_slice item, struct items *out) {
    struct kl_json_walk walk;
    if (!kl_json_walk(&walk, item, false)) {
        return append(s, item, out);
    }
    for (struct kl_slice key, element; kl_json_next(&walk, &key, &element);) {
        KL_TRY(append(s, element, out));
    }
    return KL_OK;
}

/* Evaluates a chain into `out`. */
static enum kl_rc collect(const struct scope *s, const struct kl_jsonpath *n, struct items *out) {
    struct scope inner = *s;
    inner.out = out;
    enum kl_rc rc = apply(&inner, n, s->current);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Evaluates the operand of an operator, whose arrays are unwrapped in lax mode. */
static enum kl_rc collect_operand(const struct scope *s, const struct kl_jsonpath *n, struct items *out) {
    struct items wrapped = {0};
    KL_TRY(collect(s, n, s->run->is_lax ? &wrapped : out));
    for (size_t i = 0; i < wrapped.n; i++) {
        KL_TRY(append_unwrapped(s, wrapped.at[i], out));
    }
    return KL_OK;
}

/* Passes an item of node n to the rest of its chain. */
static enum kl_rc yield(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    return n->next != NULL ? apply(s, n->next, item) : append(s, item, s->out);
}

/* Passes the values of an object, or the elements of an array, to the rest of the chain. */
static enum kl_rc yield_children(const struct scope *s, const struct kl_jsonpath *n, struct kl_json_walk *walk) {
    for (struct kl_slice key, value; kl_json_next(walk, &key, &value);) {
        KL_TRY(yield(s, n, value));
    }
    return KL_OK;
}

/* ---- predicates ---- */

static enum kl_json_kind type_of(struct kl_slice item) {
    enum kl_json_kind kind = kl_json_kind(item);
    return kind == KL_JSON_TRUE ? KL_JSON_FALSE : kind;
}

/* Compares two items. Only scalars of the same type are comparable, except that null differs from every other value. */
static enum kl_rc compare(const struct run *r, unsigned orders, struct kl_slice a, struct kl_slice b, enum truth *ret) {
    if ((type_of(a) == KL_JSON_NULL) != (type_of(b) == KL_JSON_NULL)) {
        *ret = orders == (KL_JSONPATH_LESS | KL_JSONPATH_GREATER) ? IS_TRUE : IS_FALSE;
    } else if (type_of(a) == type_of(b) && !kl_func__is_container(a)) {
        int order;
        KL_TRY(kl_func__compare_json_scalars(r->ev, a, b, &order, r->err));
        unsigned unequal = order < 0 ? KL_JSONPATH_LESS : KL_JSONPATH_GREATER;
        *ret = orders & (order == 0 ? KL_JSONPATH_EQUAL : unequal) ? IS_TRUE : IS_FALSE;
    }
    return KL_OK;
}

/* Applies a comparison, `starts with` or like_regex to one item of each operand. */
static enum kl_rc test_pair(
    const struct run *r, const struct kl_jsonpath *n, struct kl_slice a, struct kl_slice b, enum truth *ret) {
    *ret = IS_UNKNOWN;
    if (n->kind == KL_JSONPATH_COMPARE) {
        return compare(r, n->orders, a, b, ret);
    }
    if (type_of(a) != KL_JSON_STRING || type_of(b) != KL_JSON_STRING) {
        return KL_OK;
    }

    bool matches;
    KL_TRY(kl_json_unquote(a, r->ev->arena, &a, r->err));
    if (n->kind == KL_JSONPATH_LIKE_REGEX) {
        KL_TRY(kl_regex_match(r->ev->steps, a, n->text, n->regex_flags, &matches, r->err));
    } else {
        KL_TRY(kl_json_unquote(b, r->ev->arena, &b, r->err));
        matches = kl_slice_starts_with(a, b);
    }
    *ret = matches ? IS_TRUE : IS_FALSE;
    return KL_OK;
}

/* Tests all pairs of items. One true pair decides in lax mode, and one unknown pair in strict mode. */
static enum kl_rc test_pairs(const struct scope *s, const struct kl_jsonpath *n, enum truth *ret) {
    struct items left = {0}, right = {0};
    KL_TRY(collect_operand(s, n->left, &left));
    if (n->kind == KL_JSONPATH_LIKE_REGEX) {
        KL_TRY(append(s, KL_S("\"\""), &right)); /* a placeholder, so that each item is tested once */
    } else {
        KL_TRY(n->kind == KL_JSONPATH_COMPARE ? collect_operand(s, n->right, &right) : collect(s, n->right, &right));
    }

    *ret = IS_FALSE;
    for (size_t i = 0; i < left.n; i++) {
        for (size_t k = 0; k < right.n; k++) {
            enum truth pair;
            KL_TRY(charge(s, left.at[i].len + right.at[k].len));
            KL_TRY(test_pair(s->run, n, left.at[i], right.at[k], &pair));
            if (pair == (s->run->is_lax ? IS_TRUE : IS_UNKNOWN)) {
                *ret = pair;
                return KL_OK;
            }
            *ret = KL_MAX(*ret, pair);
        }
    }
    return KL_OK;
}

/* Evaluates a predicate. Never returns PATH_ERROR. */
static enum kl_rc test(const struct scope *s, const struct kl_jsonpath *n, enum truth *ret) {
    enum truth other;
    if (n->kind >= KL_JSONPATH_IS_UNKNOWN) {
        KL_TRY(test(s, n->left, ret));
        if (n->kind == KL_JSONPATH_IS_UNKNOWN) {
            *ret = *ret == IS_UNKNOWN ? IS_TRUE : IS_FALSE;
        } else if (n->kind == KL_JSONPATH_NOT) {
            *ret = (enum truth)(IS_TRUE - *ret);
        } else if (*ret != (n->kind == KL_JSONPATH_OR ? IS_TRUE : IS_FALSE)) {
            KL_TRY(test(s, n->right, &other));
            *ret = n->kind == KL_JSONPATH_OR ? KL_MAX(*ret, other) : KL_MIN(*ret, other);
        }
        return KL_OK;
    }

    struct kl_arena_mark mark = kl_arena_mark(s->run->ev->arena);
    enum kl_rc rc;
    if (n->kind == KL_JSONPATH_EXISTS) {
        struct items found = {.needs_one = s->run->is_lax};
        rc = collect(s, n->left, &found);
        *ret = found.n > 0 ? IS_TRUE : IS_FALSE;
    } else {
        rc = test_pairs(s, n, ret);
    }
    kl_arena_rewind(s->run->ev->arena, mark);
    *ret = rc == PATH_ERROR ? IS_UNKNOWN : *ret;
    return rc == PATH_ERROR ? KL_OK : rc;
}

/* ---- numbers ---- */

static enum kl_rc to_decimal(const struct scope *s, struct kl_slice number, struct kl_dec *ret) {
    uint8_t scale = 0, precision;
    enum kl_rc rc = kl_dec_parse(kl_slice_trim(number), &ret->v, &scale, &precision);
    ret->scale = scale;
    return rc == KL_OK ? charge(s, KL_PRINTF_STEPS) : kl_expr__too_many_digits(s->run->err);
}

static enum kl_rc yield_number(const struct scope *s, const struct kl_jsonpath *n, struct kl_val number) {
    KL_TRY(kl_eval_cast(s->run->ev, KL_TIME_DEFAULTS, KL_TYPE(TEXT), KL_CAST_EXPLICIT, &number, s->run->err));
    return yield(s, n, kl_val_slice(&number));
}

/* Yields a number with the opposite sign, or without one. This works on the text, so any number is exact. */
static enum kl_rc yield_signed(
    const struct scope *s, const struct kl_jsonpath *n, struct kl_slice number, bool negates) {
    number = kl_slice_trim(number);
    if (number.ptr[0] == '-' || !negates) {
        return yield(s, n, kl_slice_from(number, number.ptr[0] == '-'));
    }
    const char *negative = kl_arena_printf(s->run->ev->arena, "-%.*s", KL_FMT(number));
    return negative != NULL ? yield(s, n, kl_slice_str(negative)) : kl_fail_memory(s->run->err);
}

static enum kl_rc apply_sign(const struct scope *s, const struct kl_jsonpath *n) {
    struct items operands = {0};
    KL_TRY(collect_operand(s, n->left, &operands));
    for (size_t i = 0; i < operands.n; i++) {
        if (type_of(operands.at[i]) == KL_JSON_NUMBER) {
            KL_TRY(n->op == '-' ? yield_signed(s, n, operands.at[i], true) : yield(s, n, operands.at[i]));
        } else if (!s->out->needs_one || n->next != NULL) {
            return path_error(
                s, KL_STATE_SQL_JSON_NUMBER_NOT_FOUND, "operand of a unary jsonpath operator is not a number");
        }
    }
    return KL_OK;
}

static bool is_one_number(const struct items *items) {
    return items->n == 1 && type_of(items->at[0]) == KL_JSON_NUMBER;
}

/* Evaluates a binary operator, each of whose operands must be one number. */
static enum kl_rc apply_arithmetic(const struct scope *s, const struct kl_jsonpath *n) {
    struct items left = {0}, right = {0};
    KL_TRY(collect_operand(s, n->left, &left));
    KL_TRY(collect_operand(s, n->right, &right));
    if (!is_one_number(&left) || !is_one_number(&right)) {
        return path_error(
            s, KL_STATE_SINGLETON_SQL_JSON_ITEM_REQUIRED, "operand of a jsonpath operator is not a single number");
    }

    struct kl_dec a, b;
    struct kl_val result;
    KL_TRY(to_decimal(s, left.at[0], &a));
    KL_TRY(to_decimal(s, right.at[0], &b));
    if (n->op == '+' || n->op == '-') {
        KL_TRY(kl_expr__dec_add(a, (struct kl_dec){n->op == '-' ? -b.v : b.v, b.scale}, &result, s->run->err));
    } else if (n->op == '*') {
        KL_TRY(kl_expr__dec_mul(a, b, &result, s->run->err));
    } else if (b.v == 0) {
        return path_error(s, KL_STATE_DIVISION_BY_ZERO, "division by zero");
    } else {
        KL_TRY((n->op == '/' ? kl_dec_divide : kl_expr__dec_mod)(a, b, &result, s->run->err));
    }
    return yield_number(s, n, result);
}

/* Implements double(), which keeps a number, and converts a string to a number with 15 significant digits. */
static enum kl_rc apply_double(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    struct kl_arena *arena = s->run->ev->arena;
    struct kl_slice text = item;
    struct kl_val v;
    bool is_string = type_of(item) == KL_JSON_STRING;
    KL_TRY(charge(s, 2 * KL_PRINTF_STEPS));
    KL_TRY(is_string ? kl_json_unquote(item, arena, &text, s->run->err) : KL_OK);
    if (kl_val_parse(KL_TYPE(DOUBLE), text, arena, &v, NULL) != KL_OK || !isfinite(v.d)) {
        return path_error(
            s, KL_STATE_NON_NUMERIC_SQL_JSON_ITEM, "argument of jsonpath method double() is not a finite double");
    }
    if (!is_string) {
        return yield(s, n, item);
    }
    const char *number = kl_arena_printf(arena, "%.15g", v.d);
    return number != NULL ? yield(s, n, kl_slice_str(number)) : kl_fail_memory(s->run->err);
}

/* Implements abs(), floor() and ceiling(). */
static enum kl_rc apply_rounding(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    if (type_of(item) != KL_JSON_NUMBER) {
        return path_error(
            s, KL_STATE_NON_NUMERIC_SQL_JSON_ITEM, "jsonpath methods abs(), floor() and ceiling() require a number");
    }
    if (n->kind == KL_JSONPATH_ABS) {
        return yield_signed(s, n, item, false);
    }
    struct kl_dec d;
    struct kl_val rounded;
    KL_TRY(to_decimal(s, item, &d));
    KL_TRY(kl_expr__dec_round(d, 0, n->kind == KL_JSONPATH_FLOOR ? KL_DEC_FLOOR : KL_DEC_CEIL, &rounded, s->run->err));
    return yield_number(s, n, rounded);
}

/* ---- accessors ---- */

static enum kl_rc subscript_of(const struct scope *s, const struct kl_jsonpath *n, int64_t *ret) {
    struct items items = {0};
    double d;
    KL_TRY(collect(s, n, &items));
    if (!is_one_number(&items) || !kl_parse_double(items.at[0], &d) || !(d > INT32_MIN - 1.0 && d < INT32_MAX + 1.0)) {
        return path_error(
            s, KL_STATE_INVALID_SQL_JSON_SUBSCRIPT, "jsonpath array subscript is not a single 32-bit number");
    }
    *ret = (int64_t)d;
    return KL_OK;
}

/* Yields the elements in each range of subscripts. An item that is not an array is its own only element. */
static enum kl_rc apply_subscripts(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    struct items elements = {0};
    KL_TRY(append_unwrapped(s, item, &elements));
    struct scope inner = *s;
    inner.last = (int64_t)elements.n - 1;

    for (const struct kl_jsonpath *range = n->left; range != NULL; range = range->next) {
        int64_t from = 0, to;
        KL_TRY(subscript_of(&inner, range->left, &from));
        to = from;
        KL_TRY(range->right != NULL ? subscript_of(&inner, range->right, &to) : KL_OK);
        if (from < 0 || from > to || to > inner.last) {
            KL_TRY(mismatch(s, KL_STATE_INVALID_SQL_JSON_SUBSCRIPT, "jsonpath array subscript is out of bounds"));
        }
        for (int64_t i = KL_MAX(from, (int64_t)0); i <= KL_MIN(to, inner.last); i++) {
            KL_TRY(yield(s, n, elements.at[i]));
        }
    }
    return KL_OK;
}

static enum kl_rc enter(const struct scope *s, struct kl_slice item) {
    if (++s->run->depth > DEPTH_MAX) {
        return kl_fail(s->run->err, KL_E_EXEC, "jsonpath evaluation is nested more than %d levels deep", DEPTH_MAX);
    }
    return charge(s, item.len);
}

/* Yields an item at depth `level` and its descendants, in document order. The depth `last` selects all scalars. */
static enum kl_rc descend(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item, int64_t level) {
    struct kl_json_walk walk;
    bool is_container = kl_json_walk(&walk, item, type_of(item) == KL_JSON_OBJECT);
    bool wants_leaves = n->levels[0] == KL_JSONPATH_LAST_LEVEL && n->levels[1] == KL_JSONPATH_LAST_LEVEL;
    if (level >= n->levels[0] || (wants_leaves && level > 0 && !is_container)) {
        KL_TRY(yield(s, n, item));
    }
    for (struct kl_slice key, child; is_container && level < n->levels[1] && kl_json_next(&walk, &key, &child);) {
        KL_TRY(enter(s, child));
        enum kl_rc rc = descend(s, n, child, level + 1);
        s->run->depth--;
        KL_TRY(rc);
    }
    return KL_OK;
}

/* Returns a number that identifies an object: its offset in the document or the variables, if it is stored there. */
static int64_t object_id(struct run *r, struct kl_slice object) {
    const struct kl_slice documents[] = {r->root, r->variables};
    for (size_t i = 0; i < KL_LEN(documents); i++) {
        uintptr_t offset = (uintptr_t)kl_slice_trim(object).ptr - (uintptr_t)documents[i].ptr;
        if (offset < documents[i].len) {
            return (int64_t)i * IDS_PER_DOCUMENT + (int64_t)offset;
        }
    }
    return 2 * IDS_PER_DOCUMENT + r->n_objects++;
}

static enum kl_rc apply_keyvalue(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    struct kl_json_walk walk;
    if (!kl_json_walk(&walk, item, true)) {
        return path_error(s, KL_STATE_SQL_JSON_OBJECT_NOT_FOUND, "jsonpath method keyvalue() requires an object");
    }
    long long id = object_id(s->run, item);
    for (struct kl_slice key, value; kl_json_next(&walk, &key, &value);) {
        KL_TRY(charge(s, KL_PRINTF_STEPS));
        const char *pair = kl_arena_printf(
            s->run->ev->arena, "{\"id\": %lld, \"key\": %.*s, \"value\": %.*s}", id, KL_FMT(key), KL_FMT(value));
        KL_TRY(pair != NULL ? yield(s, n, kl_slice_str(pair)) : kl_fail_memory(s->run->err));
    }
    return KL_OK;
}

/* Applies one of the nodes that unwrap an array in lax mode to an item, without unwrapping it. */
static enum kl_rc apply_to_value(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    struct kl_json_walk walk;
    struct kl_slice value;
    struct scope inner = *s;
    enum truth truth;
    switch (n->kind) {
    case KL_JSONPATH_MEMBER:
        value = kl_json_member(item, n->text);
        return value.ptr != NULL
                   ? yield(s, n, value)
                   : mismatch(s, KL_STATE_SQL_JSON_MEMBER_NOT_FOUND, "jsonpath member accessor did not find its key");
    case KL_JSONPATH_MEMBERS:
        return kl_json_walk(&walk, item, true) ? yield_children(s, n, &walk)
                                               : mismatch(s, KL_STATE_SQL_JSON_OBJECT_NOT_FOUND,
                                                     "jsonpath wildcard member accessor requires an object");
    case KL_JSONPATH_FILTER:
        inner.current = item;
        KL_TRY(test(&inner, n->left, &truth));
        return truth == IS_TRUE ? yield(s, n, item) : KL_OK;
    case KL_JSONPATH_KEYVALUE:
        return apply_keyvalue(s, n, item);
    case KL_JSONPATH_DOUBLE:
        return apply_double(s, n, item);
    default:
        return apply_rounding(s, n, item);
    }
}

/* Applies size() or an accessor in brackets. */
static enum kl_rc apply_to_array(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    struct kl_json_walk walk;
    bool is_array = kl_json_walk(&walk, item, false);
    if (!is_array && !s->run->is_lax) {
        return mismatch(
            s, KL_STATE_SQL_JSON_ARRAY_NOT_FOUND, "jsonpath array accessor or method size() requires an array");
    }
    if (n->kind == KL_JSONPATH_SIZE) {
        return yield_number(s, n, kl_val_i64(is_array ? kl_json_length(item) : 1));
    }
    if (n->kind == KL_JSONPATH_SUBSCRIPTS) {
        return apply_subscripts(s, n, item);
    }
    return is_array ? yield_children(s, n, &walk) : yield(s, n, item);
}

/* Evaluates a node that starts a chain. */
static enum kl_rc start_chain(const struct scope *s, const struct kl_jsonpath *n) {
    static const char *const truths[] = {"false", "null", "true"};
    struct kl_slice value;
    enum truth truth;
    switch (n->kind) {
    case KL_JSONPATH_ROOT:
        return yield(s, n, s->run->root);
    case KL_JSONPATH_CURRENT:
        return yield(s, n, s->current);
    case KL_JSONPATH_LAST:
        return yield_number(s, n, kl_val_i64(s->last));
    case KL_JSONPATH_LITERAL:
        return yield(s, n, n->text);
    case KL_JSONPATH_VARIABLE:
        KL_TRY(charge(s, s->run->variables.len));
        value = kl_json_member(s->run->variables, n->text);
        return value.ptr != NULL ? yield(s, n, value)
                                 : kl_fail_state(s->run->err, KL_E_EXEC, KL_STATE_UNDEFINED_OBJECT,
                                       "could not find jsonpath variable \"%.*s\"", KL_FMT(kl_utf8_cut(n->text, 64)));
    case KL_JSONPATH_ARITHMETIC:
        return apply_arithmetic(s, n);
    case KL_JSONPATH_SIGN:
        return apply_sign(s, n);
    default:
        KL_TRY(test(s, n, &truth));
        return yield(s, n, kl_slice_str(truths[truth]));
    }
}

/* Applies an accessor or a method to an item, or to its elements if lax mode unwraps it. */
static enum kl_rc apply_accessor(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    static const char *const types[] = {[KL_JSON_NULL] = "\"null\"",
        [KL_JSON_FALSE] = "\"boolean\"",
        [KL_JSON_NUMBER] = "\"number\"",
        [KL_JSON_STRING] = "\"string\"",
        [KL_JSON_ARRAY] = "\"array\"",
        [KL_JSON_OBJECT] = "\"object\""};
    if (n->kind == KL_JSONPATH_TYPE) {
        return yield(s, n, kl_slice_str(types[type_of(item)]));
    }
    if (n->kind == KL_JSONPATH_DESCENDANTS) {
        struct scope inner = *s;
        inner.skips_mismatches = true;
        return descend(&inner, n, item, 0);
    }
    if (n->kind < KL_JSONPATH_MEMBER) {
        return apply_to_array(s, n, item);
    }

    struct kl_json_walk walk;
    if (!s->run->is_lax || !kl_json_walk(&walk, item, false)) {
        return apply_to_value(s, n, item);
    }
    for (struct kl_slice key, element; kl_json_next(&walk, &key, &element);) {
        KL_TRY(charge(s, element.len));
        KL_TRY(apply_to_value(s, n, element));
    }
    return KL_OK;
}

/* Applies a node and the rest of its chain to an item, which a node that starts a chain ignores. */
static enum kl_rc apply(const struct scope *s, const struct kl_jsonpath *n, struct kl_slice item) {
    bool is_accessor = n->kind >= KL_JSONPATH_ELEMENTS && n->kind < KL_JSONPATH_COMPARE;
    KL_TRY(enter(s, is_accessor ? item : KL_S("")));
    enum kl_rc rc = is_accessor ? apply_accessor(s, n, item) : start_chain(s, n);
    s->run->depth--;
    return rc;
}

/* ---- functions ---- */

static bool is_silent(const struct kl_expr *e, const struct kl_val *args) {
    return e->func->flags & KL_FUNC_SILENT || (e->n_args > 3 && args[3].b);
}

/* Returns a JSON argument. A string is normalized, because the order of its keys affects the order of the items. */
static enum kl_rc read_json(struct kl_eval *ev, struct kl_val v, struct kl_slice *ret, struct kl_err *err) {
    KL_TRY(kl_func__check_json(&v, err));
    KL_TRY(v.type == KL_T_TEXT ? kl_val_fit(KL_TYPE(JSON), KL_CAST_EXPLICIT, ev->arena, &v, err) : KL_OK);
    *ret = kl_slice_trim(kl_val_slice(&v));
    return KL_OK;
}

/* Evaluates the arguments (document, path [, variables [, silent]]). If it suppresses a path error, it sets
 * *ret_failed, and `found` holds the items before the error. */
static enum kl_rc query(const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, struct items *found,
    bool *ret_failed, struct kl_err *err) {
    struct run r = {.variables = KL_S("{}"), .ev = ev, .err = err};
    struct kl_jsonpath *path;
    bool is_strict;
    KL_TRY(read_json(ev, args[0], &r.root, err));
    KL_TRY(kl_jsonpath_parse(kl_val_slice(&args[1]), ev, &path, &is_strict, err));
    KL_TRY(e->n_args > 2 ? read_json(ev, args[2], &r.variables, err) : KL_OK);
    if (kl_json_kind(r.variables) != KL_JSON_OBJECT) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "\"vars\" argument is not an object");
    }

    r.is_lax = !is_strict;
    found->needs_one &= r.is_lax; /* in strict mode, a later error counts too */
    enum kl_rc rc = collect(&(struct scope){.run = &r, .current = r.root, .skips_mismatches = r.is_lax}, path, found);
    *ret_failed = rc == PATH_ERROR;
    if (rc != PATH_ERROR) {
        return rc;
    }
    return is_silent(e, args) ? KL_OK : kl_fail_state(err, KL_E_EXEC, r.state, "%s", r.message);
}

enum kl_rc kl_func__jsonpath(KL_FUNC_ARGS) {
    struct kl_jsonpath *path;
    *ret = kl_val_text(kl_val_slice(&args[0]));
    return kl_jsonpath_parse(kl_val_slice(&args[0]), ev, &path, &(bool){false}, err);
}

enum kl_rc kl_func__jsonpath_exists(KL_FUNC_ARGS) {
    struct items items = {.needs_one = true};
    bool failed;
    KL_TRY(query(e, ev, args, &items, &failed, err));
    if (!failed) {
        *ret = kl_val_bool(items.n > 0);
    }
    return KL_OK;
}

enum kl_rc kl_func__jsonpath_match(KL_FUNC_ARGS) {
    struct items items = {0};
    KL_TRY(query(e, ev, args, &items, &(bool){false}, err));
    enum kl_json_kind kind = items.n == 1 ? kl_json_kind(items.at[0]) : KL_JSON_NONE;
    if (kind == KL_JSON_TRUE || kind == KL_JSON_FALSE) {
        *ret = kl_val_bool(kind == KL_JSON_TRUE);
    } else if (kind != KL_JSON_NULL && !is_silent(e, args)) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_SINGLETON_SQL_JSON_ITEM_REQUIRED, "single boolean result is expected");
    }
    return KL_OK;
}

enum kl_rc kl_func__jsonpath_first(KL_FUNC_ARGS) {
    struct items items = {0};
    KL_TRY(query(e, ev, args, &items, &(bool){false}, err));
    if (items.n > 0) {
        *ret = kl_val_str(KL_T_JSON, items.at[0]);
    }
    return KL_OK;
}

enum kl_rc kl_func__jsonpath_array(KL_FUNC_ARGS) {
    struct items items = {0};
    struct kl_buf out = kl_func__buf(ev);
    KL_TRY(query(e, ev, args, &items, &(bool){false}, err));
    kl_buf_putc(&out, '[');
    for (size_t i = 0; i < items.n; i++) {
        kl_buf_puts(&out, i > 0 ? ", " : "");
        kl_buf_slice(&out, items.at[i]);
    }
    kl_buf_putc(&out, ']');
    return kl_func__return_buf(ev, &out, KL_T_JSON, ret, err);
}
