/* Casts and implicit coercion.
 *
 * An untyped literal takes the type that its context requires. A constant is parsed while building, so an invalid one
 * fails the statement, as in PostgreSQL. A parameter becomes a derived value that is cast once per statement.
 * Everything else gets a cast node. An implicit cast to DECIMAL preserves the scale of each value (eval_to_numeric), as
 * PostgreSQL's numeric does; only an explicit cast rounds to its declared scale.
 *
 * The scale of a decimal expression's type bounds the significant fractional digits of its values, unless the precision
 * is 0. Such a type is unconstrained. */
#include "sql/expr/catalog.h"
#include "sql/expr/charged.h"
#include "sql/expr/expr_in.h"
#include "sql/expr/key.h"
#include "sql/expr/record.h"
#include "sql/expr/seq.h"
#include "sql/expr/uses.h"
#include "sql/expr/wrapper.h"
#include "types/array.h"
#include "types/wide_decimal.h"

/* ---- evaluating ---- */

enum kl_rc kl_eval_cast(struct kl_eval *ev, struct kl_time_settings time, struct kl_type to, enum kl_cast mode,
    struct kl_val *v, struct kl_err *err) {
    const struct kl_val input = *v;
    KL_TRY(kl_eval_charge(ev, kl_val_cast_steps(v, to.id), err));
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    return kl_steps_leave(outer, kl_val_cast_in(time, &input, to, mode, ev->arena, v, err), err);
}

enum kl_rc kl_eval_convert(struct kl_eval *ev, struct kl_time_settings time, struct kl_type to, enum kl_cast mode,
    struct kl_val *v, struct kl_err *err) {
    KL_TRY(kl_eval_cast(ev, time, to, kl_type_fields(to) != NULL ? mode : KL_CAST_EXPLICIT, v, err));
    if (!kl_type_needs_fit(to)) {
        return KL_OK;
    }
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    return kl_steps_leave(outer, kl_val_fit(to, mode, ev->arena, v, err), err);
}

static enum kl_rc eval_cast(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    return kl_eval_convert(
        ev, e->time, e->type, e->op == KL_EXPR_CAST_ASSIGN ? KL_CAST_ASSIGN : KL_CAST_EXPLICIT, ret, err);
}

static enum kl_rc eval_pad(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    return kl_steps_leave(outer, kl_val_pad(e->args[0]->type, ev->arena, ret, err), err);
}

/* Evaluates a cast of an array to a vector. If the array is the same for all rows, as in a nearest-neighbor search, it
 * is converted once per statement. */
static enum kl_rc eval_to_vector(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    bool is_fixed = ev->sets != NULL && !(e->flags & ~(KL_EXPR_NULLABLE | KL_EXPR_STATEMENT));
    const struct kl_expr_set *cached = is_fixed ? kl_expr_set__find(ev, e) : NULL;
    if (cached != NULL) {
        return kl_val_dup(ev->arena, cached->vals, ret) ? KL_OK : kl_fail_memory(err);
    }
    KL_TRY(eval_cast(e, ev, ret, err));
    if (is_fixed) {
        kl_expr_set__retain(ev, &(struct kl_expr_set){.node = e, .vals = ret, .n = 1});
    }
    return KL_OK;
}

/* Evaluates TRY_CAST, which returns NULL if the value cannot be cast. */
static enum kl_rc eval_try_cast(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    struct kl_err ignored = {0};
    enum kl_rc rc = kl_eval_convert(ev, e->time, e->type, KL_CAST_EXPLICIT, ret, &ignored);

    /* Running out of time or memory does not mean that the value is invalid. */
    KL_TRY(kl_eval_charge(ev, rc != KL_OK ? KL_PRINTF_STEPS : 0, err));
    if (kl_rc_lacks_memory(rc)) {
        return kl_fail_memory(err);
    }
    if (rc != KL_OK) {
        *ret = kl_val_null(e->type.id);
    }
    return KL_OK;
}

/* Evaluates a cast that changes only the type ID, such as widening an integer or converting JSON to TEXT. */
static enum kl_rc eval_relabel(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    ret->type = e->type.id;
    ret->flags = 0;
    return KL_OK;
}

/* Evaluates a cast from BIGINT to oid, which has the same representation. */
static enum kl_rc eval_to_oid(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(eval_relabel(e, ev, ret, err));
    if (!ret->null && (ret->i < 0 || ret->i > UINT32_MAX)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE, "OID out of range");
    }
    return KL_OK;
}

/* Converts an integer, decimal or string to a decimal with the value's own scale. */
static enum kl_rc to_numeric(const struct kl_val *v, struct kl_val *ret, struct kl_err *err) {
    if (kl_type_is_integer(v->type)) {
        *ret = kl_val_decimal(v->i, 0);
    } else if (v->type == KL_T_DECIMAL) {
        *ret = *v;
    } else {
        __int128 unscaled;
        uint8_t scale, precision;
        struct kl_slice s = kl_slice_trim(kl_val_slice(v));
        enum kl_rc rc = kl_dec_parse(s, &unscaled, &scale, &precision);
        if (rc == KL_E_TYPE) {
            return kl_expr__too_many_digits(err);
        }
        if (rc != KL_OK) {
            int shown = (int)KL_MIN(s.len, (size_t)120);
            return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
                "invalid input syntax for type decimal: \"%.*s\"", shown, s.ptr);
        }
        *ret = kl_val_decimal(unscaled, scale);
    }
    return KL_OK;
}

static enum kl_rc eval_to_numeric(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &v, err));
    KL_TRY(kl_eval_charge(ev, kl_val_borrowed(&v), err));
    if (v.null) {
        *ret = kl_val_null(KL_T_DECIMAL);
        return KL_OK;
    }
    return to_numeric(&v, ret, err);
}

bool kl_expr__keeps_scale(const struct kl_expr *cast) { return kl_expr__function(cast) == eval_to_numeric; }

/* ---- building ---- */

static enum kl_rc cast_node(struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, kl_expr_eval_fn *eval,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *cast;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CAST, to, &e, 1, &cast, err));
    cast->eval = e->type.id == KL_T_ARRAY && kl_type_is_vector(to.id) ? eval_to_vector : eval;
    *ret = kl_expr__finish(b, cast);
    return KL_OK;
}

static enum kl_rc with_position(enum kl_rc rc, int position, struct kl_err *err) {
    if (rc != KL_OK && err && err->position == 0) {
        err->position = position;
    }
    return rc;
}

/* Parses an untyped constant as type `to`. A decimal is rounded to the type's scale only if `exact` is set. */
static enum kl_rc type_const(struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, bool exact, int position,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_val v = kl_val_null(to.id);
    position = e->position > 0 ? e->position : position;
    if (!e->value.null && to.id == KL_T_DECIMAL && !exact) {
        KL_TRY(with_position(to_numeric(&e->value, &v, err), position, err));
    } else if (!e->value.null) {
        struct kl_eval ev = {.arena = b->arena, .steps = kl_sql__cast_steps()};
        v = e->value;
        kl_uses__mark_timestamp(e, to);
        KL_TRY(with_position(kl_eval_convert(&ev, b->time, to, KL_CAST_EXPLICIT, &v, err), position, err));
        v.flags = 0;
    }
    KL_TRY(kl_expr_const(b, v, ret, err));
    (*ret)->type = to;
    return KL_OK;
}

/* Records the type that a use of an untyped parameter implies. The first use decides. */
static void expect(struct kl_expr_builder *b, const struct kl_expr *e, struct kl_type t, bool is_assigned) {
    bool is_untyped = b->inferred != NULL && e != NULL && e->kind == KL_EXPR_KIND_PARAM && kl_expr__is_unknown(e);
    if (!is_untyped || t.id == KL_T_NULL) {
        return;
    }
    struct kl_inferred *inferred = &b->inferred[e->index];
    inferred->is_label |= kl_type_enum(t) != NULL;
    if (inferred->type.id != KL_T_NULL) {
        return;
    }
    if (kl_type_has_records(t)) { /* A row type has no OID of its own, so the client sends the text form. */
        t = KL_TYPE(TEXT);
    }
    inferred->type = (struct kl_type){.id = t.id, .pg = t.pg, .dim = t.id == KL_T_EMBEDDING ? t.dim : 0};
    inferred->is_assigned = is_assigned;
    inferred->is_reused = false;
}

void kl_expr_expect(struct kl_expr_builder *b, const struct kl_expr *e, struct kl_type t) { expect(b, e, t, false); }

void kl_expr_expect_assigned(struct kl_expr_builder *b, const struct kl_expr *e, struct kl_type t) {
    /* A value of one column's type could lose a part that the other column stores, so the client sends a string. */
    struct kl_inferred *first =
        b->inferred != NULL && e != NULL && e->kind == KL_EXPR_KIND_PARAM ? &b->inferred[e->index] : NULL;
    bool are_integers = first != NULL && kl_type_is_integer(first->type.id) && kl_type_is_integer(t.id);
    if (first != NULL && first->is_assigned && first->type.id != t.id && !are_integers) {
        first->type = KL_TYPE(TEXT);
    }
    expect(b, e, t, true);
}

/* Gives an untyped parameter the type `to`, by a cast that runs once per statement if possible and otherwise with a
 * cast node. */
static enum kl_rc type_param(struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, bool exact, int position,
    struct kl_expr **ret, struct kl_err *err) {
    kl_expr_expect(b, e, to);
    if (to.id == KL_T_TEXT && !kl_type_needs_fit(to)) {
        return kl_expr_param(b, e->index, to, ret, err);
    }
    if (to.id == KL_T_DECIMAL && !exact) {
        return cast_node(b, e, to, eval_to_numeric, ret, err);
    }
    if (!b->derive || kl_type_has_records(to)) {
        return cast_node(b, e, to, eval_cast, ret, err);
    }
    unsigned index;
    KL_TRY(with_position(b->derive(b->derive_ctx, e->index, to, &index, err), position, err));
    return kl_expr_param(b, index, to, ret, err);
}

static bool same_type(struct kl_type a, struct kl_type b) {
    if (a.id == KL_T_ARRAY && b.id == KL_T_ARRAY) {
        return a.pg == b.pg && b.precision == 0 && a.modifier == b.modifier;
    }
    if (kl_decimal_is_wide(b)) {
        return kl_type_identical(a, b);
    }
    return a.id == b.id && (a.id != KL_T_DECIMAL || (a.precision == b.precision && a.scale == b.scale)) &&
           (a.id != KL_T_EMBEDDING || a.dim == b.dim);
}

static int int_rank(uint8_t id) {
    switch (id) {
    case KL_T_SMALLINT:
        return 1;
    case KL_T_INT:
        return 2;
    case KL_T_BIGINT:
        return 3;
    default:
        return 0;
    }
}

static bool relabels(struct kl_type from, struct kl_type to) {
    if (kl_type_needs_fit(to)) {
        return false;
    }
    if (int_rank(from.id) && int_rank(to.id)) {
        return int_rank(from.id) <= int_rank(to.id);
    }
    return (kl_type_is_text(from.id) && to.id == KL_T_TEXT) || (from.id == KL_T_FLOAT && to.id == KL_T_DOUBLE);
}

/* Gives *e the PostgreSQL type, modifier and enum of `to`, which its values must already satisfy. It copies the node if
 * possible, because a cast node can prevent the use of an index. */
static enum kl_rc relabel(struct kl_expr_builder *b, struct kl_type to, struct kl_expr **e, struct kl_err *err) {
    struct kl_type from = (*e)->type;
    to.precision = from.precision;
    to.scale = from.scale;
    if (kl_type_identical(from, to)) {
        return KL_OK;
    }

    /* The evaluation of a node can depend on its own type. A column's type does not survive the planner's replacing it
     * with the expression of a subquery. */
    bool reads_own_type = (*e)->n_args > 0 && kl_type_needs_fit(from);
    if (reads_own_type || kl_type_has_records(from) || from.pg == KL_PG_TSQUERY ||
        kl_type_has_key(from, KL_KEY_EQUALITY) != kl_type_has_key(to, KL_KEY_EQUALITY)) {
        return cast_node(b, *e, to, eval_relabel, e, err);
    }

    struct kl_expr *copy = KL_ARENA_NEW(b->arena, struct kl_expr);
    KL_TRY_ALLOC(copy, err);
    *copy = **e;
    copy->type = to;
    *e = copy;
    return KL_OK;
}

enum kl_rc kl_expr_pad(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    static const struct kl_func function = {.name = "pad"};
    if (!kl_type_is_padded((*e)->type)) {
        return KL_OK;
    }
    return kl_expr__wrap(b, &function, eval_pad, kl_type_unmodified((*e)->type), e, err);
}

/* Adds or removes the trailing spaces of a CHAR value that is about to be cast. They are part of a BPCHAR and of the
 * text form of an array, but not of another string. */
static enum kl_rc adjust_spaces(struct kl_expr_builder *b, struct kl_expr **e, struct kl_type to, struct kl_err *err) {
    struct kl_type from = (*e)->type;
    if (!kl_type_is_bpchar(from)) {
        return KL_OK;
    }
    if (from.id != to.id || (kl_type_is_bpchar(to) && to.modifier == 0)) {
        return kl_expr_pad(b, e, err);
    }
    return kl_expr_key(b, KL_KEY_EQUALITY, e, err);
}

/* Builds an implicit cast, which adds no node if the values of e already have the type. */
static enum kl_rc cast_implicitly(struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err) {
    if (to.id == KL_T_ARRAY) {
        to.precision = to.scale = 0;
        if (kl_expr__is_json_param(e)) {
            return type_param(b, e, to, false, position, ret, err);
        }
    }
    if (kl_expr__is_unknown(e)) {
        if (to.id == KL_T_DECIMAL && !(kl_expr__is_const(e) && e->value.null)) {
            to.precision = 0;
        }
        return e->kind == KL_EXPR_KIND_CONST ? type_const(b, e, to, false, position, ret, err)
                                             : type_param(b, e, to, false, position, ret, err);
    }

    bool has_labels = kl_type_enum(to) == NULL || kl_user_type_same(kl_type_enum(e->type), kl_type_enum(to));
    if (e->type.id == to.id && kl_type_scalar(e->type).id == kl_type_scalar(to).id && has_labels) {
        *ret = e;
        bool type_matters = kl_type_is_bpchar(e->type) || kl_type_is_bpchar(to) || kl_type_has_records(to);
        return type_matters ? relabel(b, to, ret, err) : KL_OK;
    }
    if (relabels(e->type, to)) {
        return cast_node(b, e, to, eval_relabel, ret, err);
    }
    bool numeric = to.id == KL_T_DECIMAL && kl_type_is_integer(e->type.id);
    return cast_node(b, e, to, numeric ? eval_to_numeric : eval_cast, ret, err);
}

/* Returns true if PostgreSQL has an explicit cast from one type to the other. The direction matters for some pairs. */
static bool castable(struct kl_type from, struct kl_type to) {
    uint8_t f = from.id, t = to.id;
    if (t == KL_T_ARRAY && (f == KL_T_ARRAY || kl_type_is_vector(f))) {
        return castable(f == KL_T_ARRAY ? kl_array_element(from) : KL_TYPE(FLOAT), kl_array_element(to));
    }
    if (f == KL_T_ARRAY && (t == KL_T_JSON || kl_type_is_vector(t))) {
        return true;
    }
    if (f == KL_T_RECORD && t == KL_T_RECORD && from.fields != NULL && to.fields != NULL) {
        bool matches = from.fields->n == to.fields->n;
        for (size_t i = 0; matches && i < to.fields->n; i++) {
            matches = castable(kl_field_type(&from.fields->items[i]), to.fields->items[i].type);
        }
        return matches;
    }
    if ((f == KL_T_RECORD && t == KL_T_JSON) || f == t || kl_type_is_text(f) || t == KL_T_TEXT) {
        return true;
    }
    if ((kl_type_is_number(f) && kl_type_is_number(t)) || (kl_type_is_vector(f) && kl_type_is_vector(t))) {
        return true;
    }
    bool f_bool = f == KL_T_BOOLEAN, t_bool = t == KL_T_BOOLEAN;
    if ((f_bool && kl_type_is_integer(t)) || (t_bool && kl_type_is_integer(f))) {
        return true;
    }
    if ((f == KL_T_BYTES && t == KL_T_ENCRYPTED) || (f == KL_T_ENCRYPTED && t == KL_T_BYTES)) {
        return true;
    }
    bool f_point = kl_type_is_point(f), t_point = kl_type_is_point(t);
    if (f_point && (t_point || (t == KL_T_TIME && f != KL_T_DATE))) {
        return true;
    }
    return (f == KL_T_TIME && t == KL_T_INTERVAL) || (f == KL_T_INTERVAL && t == KL_T_TIME);
}

enum kl_rc kl_expr_type_fields(
    struct kl_expr_builder *b, struct kl_expr **e, const struct kl_fields *like, struct kl_err *err) {
    const struct kl_fields *own = kl_expr_is_record(*e) ? (*e)->type.fields : NULL;
    if (own == NULL || like == NULL || own->n != like->n || own->n != (*e)->n_args) {
        return KL_OK;
    }
    struct kl_expr **args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, own->n + 1);
    KL_TRY_ALLOC(args != NULL, err);

    bool has_changed = false;
    for (size_t i = 0; i < own->n; i++) {
        struct kl_type to = like->items[i].type;
        args[i] = (*e)->args[i];
        KL_TRY(kl_expr__is_unknown(args[i]) ? kl_expr_convert(b, &args[i], to, KL_CAST_IMPLICIT, 0, err)
                                            : kl_expr_type_fields(b, &args[i], kl_type_fields(to), err));
        has_changed |= args[i] != (*e)->args[i];
    }
    if (!has_changed) {
        return KL_OK;
    }

    struct kl_fields *fields;
    KL_TRY(kl_fields_new(own->n, b->arena, &fields, err));
    memcpy(fields->items, own->items, own->n * sizeof(own->items[0]));
    return kl_expr_record(b, fields, args, e, err);
}

/* Builds a cast that applies the modifier of `to`. Returns KL_E_TYPE if there is no cast between the types. */
static enum kl_rc cast_explicitly(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err) {
    if (kl_expr__is_catalog_cast(arg->type, to)) {
        if (kl_type_is_oid_alias(arg->type)) {
            KL_TRY(kl_expr_oid_as_name(b, &arg, err));
            return kl_expr_cast(b, arg, to, position, ret, err);
        }
        struct kl_type names = to.id == KL_T_ARRAY ? kl_array_type(KL_TYPE(TEXT)) : KL_TYPE(TEXT);
        KL_TRY(kl_expr_cast(b, arg, names, position, &arg, err));
        return kl_expr__catalog_cast(b, arg, to, ret, err);
    }
    bool is_json_array = to.id == KL_T_ARRAY && kl_expr__is_json_param(arg);
    if (kl_expr__is_unknown(arg) || is_json_array) {
        return arg->kind == KL_EXPR_KIND_CONST ? type_const(b, arg, to, true, position, ret, err)
                                               : type_param(b, arg, to, true, position, ret, err);
    }
    if (to.pg == KL_PG_OID && kl_pg_type_id(arg->type) == KL_PG_INT8) {
        return cast_node(b, arg, to, eval_to_oid, ret, err);
    }
    if (to.id == KL_T_INTERVAL && to.modifier != 0 && arg->type.id == KL_T_TEXT) {
        /* The fields affect how a literal is parsed, and a parameter of type TEXT can still be marked as one. */
        KL_TRY(cast_node(b, arg, KL_TYPE(INTERVAL), eval_cast, &arg, err));
    }
    /* A decimal's static scale is only an upper bound, so an explicit cast to the same type must still round, unless
     * the operand is a column. */
    bool dynamic = to.id == KL_T_DECIMAL && arg->kind != KL_EXPR_KIND_SLOT;
    /* Parameters and system tables can hold jsonb that is not normalized. */
    bool fits = !kl_type_needs_fit(to) || (kl_type_identical(arg->type, to) && to.id != KL_T_JSON);
    if (kl_type_fields(to) != NULL) {
        KL_TRY(kl_expr_type_fields(b, &arg, to.fields, err));
        fits = kl_type_identical(arg->type, to);
    } else if (kl_type_has_records(to)) {
        to.fields = kl_type_fields(arg->type);
    }
    if (same_type(arg->type, to) && fits && !dynamic) {
        *ret = arg;
        return relabel(b, to, ret, err);
    }
    if (!castable(arg->type, to)) {
        return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_CANNOT_COERCE, position, "cannot cast type %s to %s",
            kl_type_ops(arg->type.id)->name, kl_type_ops(to.id)->name);
    }
    return cast_node(b, arg, to, relabels(arg->type, to) ? eval_relabel : eval_cast, ret, err);
}

enum kl_rc kl_expr_convert(struct kl_expr_builder *b, struct kl_expr **e, struct kl_type to, enum kl_cast context,
    int position, struct kl_err *err) {
    struct kl_type from = (*e)->type;
    if (to.id == KL_T_NULL) {
        return KL_OK;
    }
    if (kl_type_is_seq(from)) {
        if (kl_type_is_seq(to) || (context == KL_CAST_EXPLICIT && kl_type_identical(to, KL_TYPE(BIGINT)))) {
            return KL_OK;
        }
        KL_TRY(kl_expr_committed_seq(b, e, err));
    }
    if (context == KL_CAST_IMPLICIT && (from.id != to.id || from.pg != to.pg || from.modifier != to.modifier)) {
        to = kl_type_unmodified(to);
    }
    kl_uses__mark_label(*e, kl_type_enum(to));
    KL_TRY(adjust_spaces(b, e, to, err));

    if (context == KL_CAST_IMPLICIT && !kl_expr__is_catalog_cast(from, to)) {
        return cast_implicitly(b, *e, to, position, e, err);
    }
    bool converts_fields = kl_type_has_records(from) && kl_type_has_records(to) && !kl_type_identical(from, to);
    if (context != KL_CAST_ASSIGN || (!converts_fields && (to.modifier == 0 || kl_type_scalar(to).id != KL_T_TEXT))) {
        return cast_explicitly(b, *e, to, position, e, err);
    }

    /* An assignment differs from an explicit cast only in how it applies a length. */
    KL_TRY(converts_fields ? kl_expr_type_fields(b, e, to.fields, err)
                           : cast_explicitly(b, *e, kl_type_unmodified(to), position, e, err));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CAST, to, e, 1, e, err));
    (*e)->eval = eval_cast;
    (*e)->op = KL_EXPR_CAST_ASSIGN;
    return KL_OK;
}

enum kl_rc kl_expr__coerce(struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr_convert(b, &e, to, KL_CAST_IMPLICIT, position, err));
    *ret = e;
    return KL_OK;
}

enum kl_rc kl_expr_cast(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr_convert(b, &arg, to, KL_CAST_EXPLICIT, position, err));
    *ret = arg;
    return KL_OK;
}

enum kl_rc kl_expr_try_cast(struct kl_expr_builder *b, struct kl_expr *arg, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err) {
    kl_uses__mark_label(arg, kl_type_enum(to));
    KL_TRY(adjust_spaces(b, &arg, to, err));
    if (kl_expr__is_unknown(arg) || kl_expr__is_catalog_cast(arg->type, to)) {
        KL_TRY(kl_expr__coerce(b, arg, KL_TYPE(TEXT), position, &arg, err));
    }
    if (!castable(arg->type, to)) {
        return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_CANNOT_COERCE, position, "cannot cast type %s to %s",
            kl_type_ops(arg->type.id)->name, kl_type_ops(to.id)->name);
    }
    struct kl_expr *cast;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CAST, to, &arg, 1, &cast, err));
    cast->eval = eval_try_cast;
    cast->flags |= KL_EXPR_NULLABLE;
    cast->op = KL_EXPR_CAST_TRY;
    *ret = kl_expr__finish(b, cast);
    return KL_OK;
}

/* ---- common type of several expressions ---- */

enum kl_rc kl_expr__check_enums(struct kl_type a, struct kl_type b, const char *construct, struct kl_err *err) {
    if (kl_type_enum(a) == NULL || kl_type_enum(b) == NULL || kl_user_type_same(kl_type_enum(a), kl_type_enum(b))) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_TYPE, construct != NULL ? KL_STATE_CANNOT_COERCE : KL_STATE_UNDEFINED_FUNCTION,
        "enum types %s and %s cannot be matched in %s", a.labels->name, b.labels->name,
        construct != NULL ? construct : "an operator");
    kl_err_hint(err, "Cast both values to text.");
    return KL_E_TYPE;
}

/* Returns true if the expressions are _seq values, apart from constants and parameters, as in COALESCE(_seq, 0). */
static bool chooses_seq(struct kl_expr *const *list, size_t n) {
    bool has_seq = false;
    for (size_t i = 0; i < n; i++) {
        if (kl_type_is_seq(list[i]->type)) {
            has_seq = true;
        } else if (!kl_expr__is_const(list[i]) && list[i]->kind != KL_EXPR_KIND_PARAM) {
            return false;
        }
    }
    return has_seq;
}

enum kl_rc kl_expr__unify(struct kl_expr_builder *b, struct kl_expr **list, size_t n, const char *construct,
    int position, struct kl_type *ret, struct kl_err *err) {
    struct kl_type common = KL_TYPE(NULL);
    bool has_array = false, has_untyped = false;
    for (size_t i = 0; i < n; i++) {
        has_array |= list[i]->type.id == KL_T_ARRAY;
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_type t = list[i]->type, met;
        if (t.id == KL_T_NULL || (has_array && kl_expr__is_json_param(list[i]))) {
            has_untyped = true;
            continue;
        }
        KL_TRY(kl_expr__check_enums(common, t, construct, err));
        if (common.id == KL_T_NULL) {
            common = t;
        } else if (!kl_type_merge(common, t, b->arena, &met)) {
            return kl_fail_at(err, KL_E_TYPE, position, "%s types %s and %s cannot be matched", construct,
                kl_type_ops(common.id)->name, kl_type_ops(t.id)->name);
        } else {
            common = met;
        }
    }
    if (common.id == KL_T_NULL) {
        common = KL_TYPE(TEXT);
    } else if (common.id == KL_T_BIGINT && chooses_seq(list, n)) {
        common = KL_TYPE_SEQ;
    } else if (has_untyped) {
        common = kl_type_unmodified(common);
    }

    for (size_t i = 0; common.id == KL_T_DECIMAL && i < n; i++) {
        if (kl_expr__is_unknown(list[i])) {
            KL_TRY(kl_expr__coerce(b, list[i], common, position, &list[i], err));
            common = list[i]->type;
        }
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_type from = list[i]->type;
        KL_TRY(kl_expr__coerce(b, list[i], common, position, &list[i], err));
        if (kl_type_is_oid_alias(common) || kl_type_is_oid_alias(from) || kl_type_scalar(common).id == KL_T_TEXT ||
            kl_type_is_seq(common) || (from.modifier != 0 && common.modifier == 0)) {
            KL_TRY(relabel(b, common, &list[i], err));
        }
        if (common.id == KL_T_DECIMAL && from.id == KL_T_DECIMAL &&
            (from.scale != common.scale || (common.precision == 0 && from.precision > 0))) {
            KL_TRY(cast_node(b, list[i], common, eval_to_numeric, &list[i], err));
        }
    }
    *ret = common;
    return KL_OK;
}

enum kl_rc kl_expr__require_bool(
    struct kl_expr_builder *b, struct kl_expr **e, const char *construct, int position, struct kl_err *err) {
    if (kl_expr__is_unknown(*e)) {
        return kl_expr__coerce(b, *e, KL_TYPE(BOOLEAN), position, e, err);
    }
    if ((*e)->type.id != KL_T_BOOLEAN) {
        return kl_fail_at(err, KL_E_TYPE, position, "argument of %s must be type boolean, not type %s", construct,
            kl_type_ops((*e)->type.id)->name);
    }
    return KL_OK;
}
