/* Comparisons: = <> < <= > >= on values and rows, IS DISTINCT FROM, and BETWEEN. IN is in expr_in.c.
 *
 * Each pair of types is resolved at build time to a function that compares two non-NULL values. Integers, strings and
 * doubles have specialized functions, and integers are compared with decimals exactly. If either side is
 * floating-point, both are compared as doubles, as in PostgreSQL, where NaN equals itself and is greater than all other
 * values. */
#include "sql/expr/charged.h"
#include "sql/expr/key.h"
#include "sql/expr/wrapper.h"
#include "types/array.h"

#include <math.h>

/* ---- comparing two values ---- */

static int cmp_int(const struct kl_val *a, const struct kl_val *b) { return (a->i > b->i) - (a->i < b->i); }

static int cmp_bool(const struct kl_val *a, const struct kl_val *b) { return (int)a->b - (int)b->b; }

static int order_double(double a, double b) {
    if (isnan(a) || isnan(b)) {
        return (isnan(a) != 0) - (isnan(b) != 0);
    }
    return (a > b) - (a < b);
}

static int cmp_double(const struct kl_val *a, const struct kl_val *b) { return order_double(a->d, b->d); }

static int cmp_mixed(const struct kl_val *a, const struct kl_val *b) {
    return order_double(kl_expr__to_double(a), kl_expr__to_double(b));
}

static int cmp_bytes(const struct kl_val *a, const struct kl_val *b) {
    uint32_t common = KL_MIN(a->len, b->len);
    int c = common ? memcmp(a->s, b->s, common) : 0;
    return c ? c : (a->len > b->len) - (a->len < b->len);
}

kl_expr_cmp_fn *kl_expr__cmp_fn(struct kl_type a, struct kl_type b) {
    if (kl_type_is_integer(a.id) && kl_type_is_integer(b.id)) {
        return cmp_int;
    }
    if (kl_type_is_float(a.id) && kl_type_is_float(b.id)) {
        return cmp_double;
    }
    if (kl_type_is_number(a.id) && kl_type_is_number(b.id)) {
        return kl_type_is_float(a.id) || kl_type_is_float(b.id) ? cmp_mixed : kl_val_cmp;
    }
    if (kl_type_is_text(a.id) && kl_type_is_text(b.id)) {
        return cmp_bytes;
    }
    if (kl_type_is_point(a.id) && kl_type_is_point(b.id)) {
        bool same_unit = (a.id == KL_T_DATE) == (b.id == KL_T_DATE);
        return same_unit ? cmp_int : kl_val_cmp;
    }
    if (a.id != b.id || a.id == KL_T_ENCRYPTED) {
        return NULL;
    }
    if (a.id == KL_T_ARRAY) {
        return kl_array_element(a).id == kl_array_element(b).id ? kl_val_cmp : NULL;
    }
    switch (kl_type_repr(a.id)) {
    case KL_REPR_BOOL:
        return cmp_bool;
    case KL_REPR_INT64:
        return cmp_int;
    case KL_REPR_BYTES:
        return cmp_bytes;
    default:
        return a.id == KL_T_NULL ? NULL : kl_val_cmp;
    }
}

/* Casts a numeric or boolean client parameter to TEXT if it is compared with text, because clients do not know the
 * column's type. */
static enum kl_rc number_as_text(
    struct kl_expr_builder *b, struct kl_expr **e, const struct kl_expr *other, int position, struct kl_err *err) {
    uint8_t id = (*e)->type.id;
    if (!b->client_params || (*e)->kind != KL_EXPR_KIND_PARAM || !(kl_type_is_number(id) || id == KL_T_BOOLEAN) ||
        !kl_type_is_text(other->type.id)) {
        return KL_OK;
    }
    if (b->inferred != NULL) { /* an earlier use must not turn '007' into 7 */
        b->inferred[(*e)->index].type = KL_TYPE(TEXT);
    }
    return kl_expr__coerce(b, *e, KL_TYPE(TEXT), position, e, err);
}

/* Casts an array or a JSON parameter to the type that it has in common with another array. */
static enum kl_rc match_array(
    struct kl_expr_builder *b, struct kl_expr **e, const struct kl_expr *other, int position, struct kl_err *err) {
    struct kl_type to = other->type;
    if ((*e)->type.id == KL_T_ARRAY && kl_expr__cmp_fn((*e)->type, to) != NULL) {
        return KL_OK;
    }
    bool matches = to.id == KL_T_ARRAY && (kl_expr__is_json_param(*e) || kl_type_common((*e)->type, to, &to));
    return matches ? kl_expr__coerce(b, *e, to, position, e, err) : KL_OK;
}

/* Gives an untyped operand the type of the other one. PostgreSQL compares a varchar as text. */
static enum kl_rc type_untyped(
    struct kl_expr_builder *b, struct kl_expr **e, struct kl_type other, int position, struct kl_err *err) {
    if (!kl_expr__is_unknown(*e)) {
        return KL_OK;
    }
    bool is_text = other.id == KL_T_NULL || other.pg == KL_PG_VARCHAR;
    return kl_expr_convert(b, e, is_text ? KL_TYPE(TEXT) : other, KL_CAST_IMPLICIT, position, err);
}

enum kl_rc kl_expr__cmp_resolve(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr **l,
    struct kl_expr **r, int position, kl_expr_cmp_fn **ret, struct kl_err *err) {
    struct kl_expr *keys[] = {*l, *r};
    KL_TRY(kl_type_check_comparable((*l)->type, err));
    KL_TRY(kl_type_check_comparable((*r)->type, err));
    KL_TRY(kl_expr_operand_keys(b, op, keys, 2, err));
    *l = keys[0];
    *r = keys[1];

    KL_TRY(type_untyped(b, l, (*r)->type, position, err));
    KL_TRY(type_untyped(b, r, (*l)->type, position, err));
    if ((*l)->type.id != (*r)->type.id && kl_type_is_vector((*l)->type.id) && kl_type_is_vector((*r)->type.id)) {
        KL_TRY(kl_expr__coerce(b, *l, KL_TYPE(EMBEDDING), position, l, err));
        KL_TRY(kl_expr__coerce(b, *r, KL_TYPE(EMBEDDING), position, r, err));
    }
    if (kl_expr__mixes_zones(b, (*l)->type, (*r)->type)) {
        KL_TRY(kl_expr__to_instant(b, (*l)->type.id == KL_T_DATETIME ? r : l, err));
    }
    KL_TRY(match_array(b, l, *r, position, err));
    KL_TRY(match_array(b, r, *l, position, err));
    KL_TRY(number_as_text(b, l, *r, position, err));
    KL_TRY(number_as_text(b, r, *l, position, err));
    *ret = kl_expr__cmp_fn((*l)->type, (*r)->type);
    return *ret ? KL_OK : kl_expr__no_operator(op, *l, *r, position, err);
}

/* ---- = <> < <= > >= ---- */

/* Returns true if the three-way comparison result c satisfies the operator. */
static bool holds(unsigned op, int c) {
    switch (op) {
    case KL_OP_EQ:
        return c == 0;
    case KL_OP_NE:
        return c != 0;
    case KL_OP_LT:
        return c < 0;
    case KL_OP_LE:
        return c <= 0;
    case KL_OP_GT:
        return c > 0;
    default:
        return c >= 0;
    }
}

/* Evaluates both operands before checking either for NULL, as PostgreSQL's strict operators do. */
#define BOTH_SIDES()                                                                                                   \
    struct kl_val a, b;                                                                                                \
    KL_TRY(e->args[0]->eval(e->args[0], ev, &a, err));                                                                 \
    KL_TRY(e->args[1]->eval(e->args[1], ev, &b, err));                                                                 \
    if (a.null | b.null) {                                                                                             \
        *ret = kl_val_null(KL_T_BOOLEAN);                                                                              \
        return KL_OK;                                                                                                  \
    }

static enum kl_rc eval_cmp(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    BOTH_SIDES();
    KL_TRY(kl_eval_charge_cmp(ev, &a, &b, err));
    *ret = kl_val_bool(holds(e->op, e->cmp(&a, &b)));
    return KL_OK;
}

static enum kl_rc eval_cmp_int(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    BOTH_SIDES();
    *ret = kl_val_bool(holds(e->op, cmp_int(&a, &b)));
    return KL_OK;
}

static bool is_timestamp(struct kl_type t) { return t.id == KL_T_TIMESTAMP || t.id == KL_T_DATETIME; }

static bool reads_row(const struct kl_expr *e) { return e->flags & KL_EXPR_ROW; }

/* Compares a row's timestamp with one that is constant for the statement and may come from the clock. If the row's
 * timestamp is not earlier, the advancing clock will reach it, so the remaining time is recorded in
 * ev->until_change_us. */
static inline enum kl_rc compare_with_clock(
    const struct kl_expr *e, bool row_is_left, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    BOTH_SIDES();
    *ret = kl_val_bool(holds(e->op, cmp_int(&a, &b)));
    int64_t row = row_is_left ? a.i : b.i, other = row_is_left ? b.i : a.i, left;
    if (ev->until_change_us && row >= other && !__builtin_sub_overflow(row, other, &left)) {
        *ev->until_change_us = KL_MIN(*ev->until_change_us, left);
    }
    return KL_OK;
}

/* The side is fixed when the node is built, because the planner may later replace the column with a constant. */
static enum kl_rc eval_row_clock(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    return compare_with_clock(e, true, ev, ret, err);
}

static enum kl_rc eval_clock_row(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    return compare_with_clock(e, false, ev, ret, err);
}

bool kl_expr__tracks_clock(const struct kl_expr *cmp) {
    return kl_expr__function(cmp) == eval_row_clock || kl_expr__function(cmp) == eval_clock_row;
}

static bool may_compare_with_clock(const struct kl_expr *l, const struct kl_expr *r) {
    return is_timestamp(l->type) && is_timestamp(r->type) && reads_row(l) != reads_row(r) &&
           (reads_row(l) ? r : l)->flags & KL_EXPR_STATEMENT;
}

static enum kl_rc eval_bytes_eq(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    BOTH_SIDES();
    KL_TRY(kl_eval_charge_cmp(ev, &a, &b, err));
    bool equal = a.len == b.len && (a.len == 0 || memcmp(a.s, b.s, a.len) == 0);
    *ret = kl_val_bool(equal == (e->op == KL_OP_EQ));
    return KL_OK;
}

static kl_expr_eval_fn *eval_for(kl_expr_cmp_fn *cmp, enum kl_expr_opcode op) {
    if (cmp == cmp_int) {
        return eval_cmp_int;
    }
    return cmp == cmp_bytes && (op == KL_OP_EQ || op == KL_OP_NE) ? eval_bytes_eq : eval_cmp;
}

/* If *cmp compares a local `column` with a fixed instant, the conversion of the column prevents the use of an index.
 * This adds the implied conditions on the column itself. `order` is 1 if it is the left operand, and otherwise -1. */
static enum kl_rc add_local_bounds(struct kl_expr_builder *b, enum kl_expr_opcode op, int order, struct kl_expr *column,
    struct kl_expr *instant, struct kl_expr **cmp, struct kl_err *err) {
    struct kl_expr *all[3] = {*cmp}, *bound;
    size_t n = 1;
    if (!kl_expr__mixes_zones(b, column->type, instant->type) || instant->type.id != KL_T_DATETIME ||
        column->kind != KL_EXPR_KIND_SLOT || op == KL_OP_NE ||
        instant->flags & (KL_EXPR_ROW | KL_EXPR_VOLATILE | KL_EXPR_QUERY)) {
        return KL_OK;
    }
    for (int side = -1; side <= 1; side += 2) {
        if (!holds(op, side * order)) {
            KL_TRY(kl_expr__local_bound(b, instant, side > 0, &bound, err));
            KL_TRY(kl_expr__compare(b, side > 0 ? KL_OP_LE : KL_OP_GE, column, bound, 0, &all[n++], err));
        }
    }
    return kl_expr_logic(b, KL_EXPR_AND, all, n, 0, cmp, err);
}

enum kl_rc kl_expr__compare(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, struct kl_err *err) {
    kl_expr_cmp_fn *cmp;
    struct kl_expr *args[2] = {l, r}, *e;
    KL_TRY(kl_expr__cmp_resolve(b, op, &args[0], &args[1], position, &cmp, err));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CMP, KL_TYPE(BOOLEAN), args, 2, &e, err));
    e->op = (uint8_t)op;
    e->cmp = cmp;
    e->eval = eval_for(cmp, op);
    if (may_compare_with_clock(args[0], args[1])) {
        e->eval = reads_row(args[0]) ? eval_row_clock : eval_clock_row;
    }
    *ret = kl_expr__finish(b, e);
    KL_TRY(add_local_bounds(b, op, 1, l, r, ret, err));
    return add_local_bounds(b, op, -1, r, l, ret, err);
}

/* ---- IS [NOT] DISTINCT FROM ---- */

static enum kl_rc eval_distinct(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val a, b;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &a, err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &b, err));
    KL_TRY(kl_eval_charge_cmp(ev, &a, &b, err));
    bool distinct = a.null || b.null ? a.null != b.null : e->cmp(&a, &b) != 0;
    *ret = kl_val_bool(distinct != e->negate);
    return KL_OK;
}

enum kl_rc kl_expr_distinct(struct kl_expr_builder *b, bool negate, struct kl_expr *l, struct kl_expr *r, int position,
    struct kl_expr **ret, struct kl_err *err) {
    kl_expr_cmp_fn *cmp;
    KL_TRY(kl_expr__cmp_resolve(b, KL_OP_EQ, &l, &r, position, &cmp, err));
    struct kl_expr *args[2] = {l, r}, *e;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_DISTINCT, KL_TYPE(BOOLEAN), args, 2, &e, err));
    e->flags &= (uint8_t)~KL_EXPR_NULLABLE;
    e->negate = negate;
    e->cmp = cmp;
    e->eval = eval_distinct;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

struct kl_type kl_expr__first_type(struct kl_expr *const *list, size_t n) {
    for (size_t i = 0; i < n; i++) {
        if (!kl_expr__is_unknown(list[i])) {
            return list[i]->type;
        }
    }
    return KL_TYPE(TEXT);
}

/* ---- BETWEEN ---- */

/* Evaluates `value >= low AND value <= high`, computing the value only once. As with AND, the upper bound is not
 * evaluated if the first comparison is false. */
static enum kl_rc eval_between(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val v, bound;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &v, err));
    bool unknown = false;
    for (uint32_t i = 0; i < 2; i++) {
        KL_TRY(e->args[i + 1]->eval(e->args[i + 1], ev, &bound, err));
        if (v.null || bound.null) {
            unknown = true;
            continue;
        }
        KL_TRY(kl_eval_charge_cmp(ev, &v, &bound, err));
        int c = e->cmps[i](&v, &bound);
        if (i == 0 ? c < 0 : c > 0) {
            *ret = kl_val_bool(e->negate);
            return KL_OK;
        }
    }
    *ret = unknown ? kl_val_null(KL_T_BOOLEAN) : kl_val_bool(!e->negate);
    return KL_OK;
}

enum kl_rc kl_expr_between(struct kl_expr_builder *b, bool negate, struct kl_expr *arg, struct kl_expr *lo,
    struct kl_expr *hi, int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[3] = {arg, lo, hi}, *e;
    if (arg->type.id != KL_T_DATETIME &&
        (kl_expr__mixes_zones(b, arg->type, lo->type) || kl_expr__mixes_zones(b, arg->type, hi->type))) {
        KL_TRY(kl_expr__compare(b, negate ? KL_OP_LT : KL_OP_GE, arg, lo, position, &args[0], err));
        KL_TRY(kl_expr__compare(b, negate ? KL_OP_GT : KL_OP_LE, arg, hi, position, &args[1], err));
        return kl_expr_logic(b, negate ? KL_EXPR_OR : KL_EXPR_AND, args, 2, position, ret, err);
    }
    kl_expr_cmp_fn **cmps = KL_ARENA_ARRAY(b->arena, kl_expr_cmp_fn *, 2);
    KL_TRY_ALLOC(cmps, err);
    KL_TRY(kl_expr_operand_keys(b, KL_OP_GE, args, 3, err));
    if (kl_expr__is_unknown(args[0])) {
        KL_TRY(kl_expr__coerce(b, arg, kl_expr__first_type(args + 1, 2), position, &args[0], err));
    }
    KL_TRY(kl_expr__cmp_resolve(b, KL_OP_GE, &args[0], &args[1], position, &cmps[0], err));
    const struct kl_expr *first = args[0];
    KL_TRY(kl_expr__cmp_resolve(b, KL_OP_LE, &args[0], &args[2], position, &cmps[1], err));
    if (args[0] != first) { /* The operand was cast to the upper bound's type, so resolve the lower comparison again. */
        KL_TRY(kl_expr__cmp_resolve(b, KL_OP_GE, &args[0], &args[1], position, &cmps[0], err));
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_BETWEEN, KL_TYPE(BOOLEAN), args, 3, &e, err));
    e->negate = negate;
    e->cmps = cmps;
    e->eval = eval_between;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

/* ---- row comparisons ---- */

/* Evaluates an ordering comparison of two rows. The first pair that differs or contains a NULL decides the result, and
 * later pairs are not evaluated. */
static enum kl_rc eval_rows(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val l, r;
    int c = 0;
    for (uint32_t i = 0; i < e->n_args && c == 0; i += 2) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, &l, err));
        KL_TRY(e->args[i + 1]->eval(e->args[i + 1], ev, &r, err));
        if (l.null || r.null) {
            *ret = kl_val_null(KL_T_BOOLEAN);
            return KL_OK;
        }
        KL_TRY(kl_eval_charge_cmp(ev, &l, &r, err));
        c = e->cmps[i / 2](&l, &r);
    }
    *ret = kl_val_bool(holds(e->op, c));
    return KL_OK;
}

/* Builds a lexicographic comparison (<, <=, > or >=) of two rows. */
static enum kl_rc rows_in_order(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *const *l,
    struct kl_expr *const *r, size_t n, int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **pairs = KL_ARENA_ARRAY(b->arena, struct kl_expr *, 2 * n), *e;
    kl_expr_cmp_fn **cmps = KL_ARENA_ARRAY(b->arena, kl_expr_cmp_fn *, n);
    KL_TRY_ALLOC(pairs && cmps, err);
    for (size_t i = 0; i < n; i++) {
        struct kl_expr **pair = pairs + 2 * i;
        pair[0] = l[i];
        pair[1] = r[i];
        KL_TRY(kl_expr__cmp_resolve(b, op, &pair[0], &pair[1], position, &cmps[i], err));
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_ROWS, KL_TYPE(BOOLEAN), pairs, 2 * n, &e, err));
    e->op = (uint8_t)op;
    e->cmps = cmps;
    e->eval = eval_rows;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

/* Expands row equality into an AND of the pairs (or inequality into an OR), so that each pair can use an index. */
enum kl_rc kl_expr_rows(struct kl_expr_builder *b, struct kl_slice text, struct kl_expr *const *l,
    struct kl_expr *const *r, size_t n, int position, struct kl_expr **ret, struct kl_err *err) {
    enum kl_expr_opcode op = kl_expr__opcode(text);
    if (n > 1 && op != KL_OP_EQ && op != KL_OP_NE) {
        return rows_in_order(b, op, l, r, n, position, ret, err);
    }
    struct kl_expr **each = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n);
    KL_TRY_ALLOC(each, err);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_expr__compare(b, op, l[i], r[i], position, &each[i], err));
    }
    if (n == 1) {
        *ret = each[0];
        return KL_OK;
    }
    return kl_expr_logic(b, op == KL_OP_EQ ? KL_EXPR_AND : KL_EXPR_OR, each, n, position, ret, err);
}
