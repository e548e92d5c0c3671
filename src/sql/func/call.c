/* Function calls: overload resolution, argument coercion and evaluation. The functions are listed in func.def. A few
 * names (COALESCE, NULLIF, GREATEST, LEAST, MOD) do not build an ordinary call, and are listed in this file.
 *
 * A function is strict unless it has KL_FUNC_CALLED_ON_NULL: all arguments are evaluated, and the result is NULL if any
 * argument is NULL. */
#include "sql/expr/catalog.h"
#include "sql/expr/charged.h"
#include "sql/expr/key.h"
#include "sql/func/array.h"
#include "sql/func/family.h"
#include "sql/func/signature.h"
#include "types/zone.h"

#include <stdio.h>

/* ARGS adds the prefix of enum kl_sig to at most nine items. A longer list does not compile. */
#define ARGS(...) PREFIXED(__VA_ARGS__, END, END, END, END, END, END, END, END, END, END)
#define NO_ARGS ARGS(END)
#define PREFIXED(a, b, c, d, e, f, g, h, i, last, ...)                                                                 \
    (const uint8_t[]) {                                                                                                \
        KL_SIG_##a, KL_SIG_##b, KL_SIG_##c, KL_SIG_##d, KL_SIG_##e, KL_SIG_##f, KL_SIG_##g, KL_SIG_##h, KL_SIG_##i,    \
            ARGS_##last                                                                                                \
    }
#define ARGS_END KL_SIG_END

const struct kl_func kl_func__table[] = {
#define F(name, params, result, flags, fn) {name, params, KL_SIG_##result, flags, fn},
#include "sql/func/func.def"
#undef F
};

const size_t kl_func__count = KL_LEN(kl_func__table);

#define MAX_ARGS 100
#define LOCAL_ARGS 4
/* CPU steps (struct kl_steps) charged for a call, in addition to one for each byte of its arguments. A function that is
 * much slower than that charges each iteration of its loops. */
#define CALL_STEPS 20

/* ---- evaluation ---- */

/* Evaluates the arguments into `vals`, charges the CPU budget for their size, and calls the function. A strict function
 * is not called if an argument is NULL. */
static enum kl_rc call_with(
    const struct kl_expr *e, struct kl_eval *ev, struct kl_val *vals, struct kl_val *ret, struct kl_err *err) {
    bool null = false;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, &vals[i], err));
        null = null || vals[i].null;
        bytes += vals[i].len;
    }
    *ret = kl_val_null(e->type.id);
    if (null && !(e->func->flags & KL_FUNC_CALLED_ON_NULL)) {
        return KL_OK;
    }
    KL_TRY(kl_eval_charge(ev, CALL_STEPS + bytes, err));
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    enum kl_rc rc = e->func->fn(e, ev, vals, ret, err);
    if (rc == KL_OK && e->func->flags & KL_FUNC_BUILDS_JSON) {
        rc = kl_val_fit(e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
    }
    return kl_steps_leave(outer, rc, err);
}

static enum kl_rc eval_call(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val vals[LOCAL_ARGS];
    return call_with(e, ev, vals, ret, err);
}

static enum kl_rc eval_call_many(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val *vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, e->n_args);
    KL_TRY_ALLOC(vals, err);
    return call_with(e, ev, vals, ret, err);
}

/* Evaluates vector @@ query. The result of to_tsvector is usually not built, because that must stem and sort all words,
 * whereas a match examines only those that begin like a word of the query. */
static enum kl_rc eval_match(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    static const struct kl_func lexemes_match = {.name = "@@", .fn = kl_func__lexemes_match};
    const bool is_reversed = e->func->fn == kl_func__matches_vector;
    const struct kl_expr *vector = e->args[is_reversed];
    if (vector->kind != KL_EXPR_KIND_CALL || vector->func->fn != kl_func__to_tsvector ||
        !(vector->flags & KL_EXPR_ROW)) {
        return eval_call(e, ev, ret, err);
    }
    struct kl_expr *args[] = {vector->args[vector->n_args - 1], e->args[!is_reversed], vector->args[0]}, call = *e;
    call.func = &lexemes_match;
    call.args = args;
    call.n_args = 1 + vector->n_args;
    return eval_call(&call, ev, ret, err);
}

/* ---- argument matching ---- */

const char *kl_func__cast_function(struct kl_type to) {
    switch (to.pg) {
    case KL_PG_TSQUERY:
        return ":tsquery";
    case KL_PG_REGCONFIG:
        return ":regconfig";
    case KL_PG_JSONPATH:
        return ":jsonpath";
    default:
        return NULL;
    }
}

static bool matches(const struct kl_func *f, struct kl_expr *const *args, size_t n) {
    struct kl_type ignored;
    if (n < kl_sig_min_args(f->params)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        enum kl_sig param = kl_sig_param(f->params, i);
        bool fits =
            param == KL_SIG_ANY_ARRAY ? kl_expr_may_be_array(args[i]) : kl_sig_accepts(param, args[i]->type, &ignored);
        if (!fits) {
            return false;
        }
    }
    return true;
}

/* Returns true if a call may read the time zone database. It is not immutable then, because the database can differ
 * between the nodes of a cluster and after a restart. */
static bool reads_zone_database(const struct kl_func *f, struct kl_expr *const *args) {
    if (f->fn != kl_func__timezone && f->fn != kl_func__date_trunc_in_zone) {
        return false;
    }
    const struct kl_expr *name = args[f->fn == kl_func__timezone ? 0 : 2];
    struct kl_zone zone;
    return !kl_expr__is_const(name) || (!name->value.null && !kl_zone_parse(kl_val_slice(&name->value), &zone));
}

/* Returns true if argument i must be converted to TIMESTAMPTZ, which PostgreSQL prefers to TIMESTAMP. */
static bool takes_instant(const struct kl_func *f, struct kl_expr *const *args, size_t n, size_t i) {
    bool has_zone = f->result == KL_SIG_OTHER_TIMESTAMP || f->fn == kl_func__date_trunc_in_zone;
    for (size_t k = 0; k < n; k++) {
        has_zone |= args[k]->type.id == KL_T_DATETIME;
    }
    return has_zone && kl_sig_param(f->params, i) == KL_SIG_ANY_TIMESTAMP &&
           (kl_expr__is_unknown(args[i]) || args[i]->type.id == KL_T_DATE);
}

/* Builds the call node for the overload `f`. Coerces the arguments, validates constant regular
 * expressions, and sets the node's volatility and nullability. */
static enum kl_rc call_node(struct kl_expr_builder *b, const struct kl_func *f, struct kl_expr *const *inputs, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n + 1), *e;
    KL_TRY_ALLOC(args, err);

    bool has_arrays = false;
    bool formats = f->result == KL_SIG_TEXT || f->result == KL_SIG_JSON || f->result == KL_SIG_JSONB;
    for (size_t i = 0; i < n; i++) {
        enum kl_sig param = kl_sig_param(f->params, i);
        struct kl_type to;
        kl_sig_accepts(param, inputs[i]->type, &to);
        if (takes_instant(f, inputs, n, i)) {
            to = KL_TYPE(DATETIME);
        } else if (param == KL_SIG_UUID) {
            to = KL_TYPE(UUID);
        } else if (i == 0 && f->flags & KL_FUNC_PADS && kl_type_is_bpchar(inputs[i]->type)) {
            to = kl_pg_type(KL_PG_BPCHAR);
        } else if (param == KL_SIG_JSONB && f->result == KL_SIG_TEXT && kl_expr__is_unknown(inputs[i])) {
            to = kl_sig_type(param); /* The result can show whether the argument was normalized. */
        }
        args[i] = inputs[i];
        kl_expr_expect(b, inputs[i], kl_sig_client_type(param));
        if (to.id != KL_T_NULL) {
            KL_TRY(kl_expr__coerce(b, inputs[i], to, position, &args[i], err));
        }
        has_arrays |= param == KL_SIG_ANY_ARRAY;
        if (param == KL_SIG_ANY && f->result == KL_SIG_TEXT) {
            KL_TRY(kl_expr_catalog_vector_text(b, &args[i], err));
        }
        if (param == KL_SIG_ANY || (param == KL_SIG_ANY_ARRAY && formats)) {
            KL_TRY(kl_expr_oid_as_name(b, &args[i], err));
            KL_TRY(kl_expr_pad(b, &args[i], err));
        }
    }
    if (has_arrays) {
        KL_TRY(kl_expr_unify_arrays(b, f->params, args, n, position, err));
    }
    if (f->params[0] == KL_SIG_ANY_ENUM) {
        struct kl_type common;
        KL_TRY(kl_expr__unify(b, args, n, NULL, position, &common, err));
        if (kl_type_enum(common) == NULL) {
            return kl_fail_state_at(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, position,
                "%s() requires an argument of an enum type", f->name);
        }
    }
    if (f->flags & KL_FUNC_REGEX) {
        KL_TRY(kl_expr__check_regex(b, args[1], 0, err));
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, kl_sig_result(f, args), args, n, &e, err));
    e->func = f;
    e->eval = n <= LOCAL_ARGS ? eval_call : eval_call_many;
    if (f->fn == kl_func__vector_matches || f->fn == kl_func__matches_vector) {
        e->eval = eval_match;
    }
    e->flags |= (f->flags & KL_FUNC_VOLATILE ? KL_EXPR_VOLATILE : 0) |
                (f->flags & KL_FUNC_STABLE || reads_zone_database(f, args) ? KL_EXPR_STATEMENT : 0);
    if ((f->flags & KL_FUNC_CALLED_ON_NULL) && !(f->flags & KL_FUNC_NULLABLE)) {
        e->flags &= (uint8_t)~KL_EXPR_NULLABLE;
    } else if (f->flags & KL_FUNC_NULLABLE) {
        e->flags |= KL_EXPR_NULLABLE;
    }
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

/* ---- functions that do not build an ordinary call ---- */

static enum kl_rc eval_coalesce(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, ret, err));
        if (!ret->null) {
            break;
        }
    }
    return KL_OK;
}

/* Evaluates GREATEST or LEAST. NULL arguments are ignored, so the result is NULL only if all arguments are NULL. */
static enum kl_rc eval_extreme(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    bool want_less = e->func->flags & KL_FUNC_LEAST;
    struct kl_val best_key = *ret = kl_val_null(e->type.id);
    for (uint32_t i = 0; i < e->n_args; i++) {
        struct kl_val v, key;
        KL_TRY(e->args[i]->eval(e->args[i], ev, &v, err));
        key = v;
        KL_TRY(kl_eval_key(ev, e->type, KL_KEY_ORDER, &key, err));
        KL_TRY(kl_eval_charge_cmp(ev, &key, &best_key, err));
        if (!v.null && (ret->null || (want_less ? kl_val_cmp(&key, &best_key) : kl_val_cmp(&best_key, &key)) < 0)) {
            *ret = v;
            best_key = key;
        }
    }
    return KL_OK;
}

/* Evaluates NULLIF. JSON that is compared with a string does not use its key. */
static enum kl_rc eval_nullif(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_type types[] = {e->args[0]->type, e->args[1]->type};
    struct kl_val keys[2];
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &keys[1], err));
    keys[0] = *ret;
    for (size_t i = 0; types[0].id == types[1].id && i < 2; i++) {
        KL_TRY(kl_eval_key(ev, types[i], KL_KEY_EQUALITY, &keys[i], err));
    }

    KL_TRY(kl_eval_charge_cmp(ev, &keys[0], &keys[1], err));
    if (!keys[0].null && !keys[1].null && kl_expr__cmp_fn(types[0], types[1])(&keys[0], &keys[1]) == 0) {
        *ret = kl_val_null(e->type.id);
    }
    return KL_OK;
}

static enum kl_rc special_node(struct kl_expr_builder *b, const struct kl_func *f, struct kl_type type,
    struct kl_expr *const *args, size_t n, struct kl_expr **ret, struct kl_err *err) {
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, type, args, n, ret, err));
    (*ret)->func = f;
    return KL_OK;
}

/* Builds COALESCE, GREATEST or LEAST, casting the arguments to a common type. The result is nullable only if every
 * argument is. */
static enum kl_rc build_unified(struct kl_expr_builder *b, const struct kl_func *f, struct kl_expr *const *inputs,
    size_t n, int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n + 1), *e;
    KL_TRY_ALLOC(args, err);
    memcpy(args, inputs, n * sizeof(*args));
    const char *construct = "GREATEST";
    if (f->flags & KL_FUNC_COALESCE) {
        construct = "COALESCE";
    } else if (f->flags & KL_FUNC_LEAST) {
        construct = "LEAST";
    }
    struct kl_type type;
    KL_TRY(kl_expr__unify(b, args, n, construct, position, &type, err));
    if (!(f->flags & KL_FUNC_COALESCE)) {
        KL_TRY(kl_expr_check_order(type, err));
    }
    KL_TRY(special_node(b, f, type, args, n, &e, err));
    for (size_t i = 0; i < n; i++) {
        if (!kl_expr_nullable(args[i])) {
            e->flags &= (uint8_t)~KL_EXPR_NULLABLE;
        }
    }
    e->eval = f->flags & KL_FUNC_COALESCE ? eval_coalesce : eval_extreme;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

static bool same_kind(uint8_t a, uint8_t b) {
    return a == b || !kl_type_is_number(a) || !kl_type_is_number(b) ||
           (kl_type_is_integer(a) && kl_type_is_integer(b)) || (kl_type_is_float(a) && kl_type_is_float(b));
}

/* Builds NULLIF(a, b), which returns NULL if a equals b, and a otherwise. */
static enum kl_rc build_nullif(struct kl_expr_builder *b, const struct kl_func *f, struct kl_expr *const *inputs,
    size_t n, int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[2] = {inputs[0], inputs[1]}, *e;
    kl_expr_cmp_fn *cmp;
    if (args[1]->type.id == KL_T_DATETIME && kl_expr__mixes_zones(b, args[0]->type, args[1]->type)) {
        struct kl_expr_when differs = {.result = args[0]}; /* the result is not converted */
        KL_TRY(kl_expr_distinct(b, false, args[0], args[1], position, &differs.cond, err));
        return kl_expr_case(b, NULL, &differs, 1, NULL, position, ret, err);
    }
    bool uses_keys;
    KL_TRY(kl_expr_match_keys(b, KL_KEY_EQUALITY, args, 2, &uses_keys, err));
    if (!uses_keys) {
        KL_TRY(kl_expr__cmp_resolve(b, KL_OP_EQ, &args[0], &args[1], position, &cmp, err));
    } else if (kl_pg_type_id(args[1]->type) == KL_PG_TEXT) { /* a CHAR(n) is compared as text, and becomes text */
        KL_TRY(kl_expr_convert(b, &args[0], KL_TYPE(TEXT), KL_CAST_IMPLICIT, position, err));
    }
    for (size_t i = 0; i < 2; i++) { /* an exact number is compared with a REAL as DOUBLE */
        if (args[1 - i]->type.id == KL_T_FLOAT && !same_kind(args[i]->type.id, KL_T_FLOAT)) {
            KL_TRY(kl_expr__coerce(b, args[i], KL_TYPE(DOUBLE), position, &args[i], err));
        }
    }
    if (!same_kind(args[0]->type.id, args[1]->type.id)) {
        /* As in PostgreSQL, different kinds of numbers are compared in their common type, which is also the result
         * type. */
        struct kl_type common;
        KL_TRY(kl_expr__unify(b, args, 2, "NULLIF", position, &common, err));
    }
    KL_TRY(special_node(b, f, args[0]->type, args, 2, &e, err));
    e->flags |= KL_EXPR_NULLABLE;
    e->eval = eval_nullif;
    *ret = kl_expr__finish(b, e);
    return KL_OK;
}

static enum kl_rc build_mod(struct kl_expr_builder *b, const struct kl_func *f, struct kl_expr *const *args, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err) {
    return kl_expr__arith(b, KL_OP_MOD, args[0], args[1], position, ret, err);
}

static const struct {
    struct kl_func func;
    size_t least, most;
    enum kl_rc (*build)(struct kl_expr_builder *b, const struct kl_func *f, struct kl_expr *const *args, size_t n,
        int position, struct kl_expr **ret, struct kl_err *err);
} specials[] = {
    {{.name = "coalesce", .flags = KL_FUNC_COALESCE}, 1, MAX_ARGS, build_unified},
    {{.name = "greatest"}, 1, MAX_ARGS, build_unified},
    {{.name = "least", .flags = KL_FUNC_LEAST}, 1, MAX_ARGS, build_unified},
    {{.name = "nullif"}, 2, 2, build_nullif},
    {{.name = "mod"}, 2, 2, build_mod},
};

/* ---- lookup by name ---- */

/* Sets an error hint that lists the signatures of the function, such as file_url(text, integer). Leaves the hint
 * unchanged if the list does not fit. */
static void hint_signatures(struct kl_slice name, struct kl_err *err) {
    char storage[2][sizeof(err->hint) - 24];
    struct kl_buf all = kl_buf_on(storage[0], sizeof(storage[0])), form = kl_buf_on(storage[1], sizeof(storage[1]));
    for (size_t i = 0; i < kl_func__count; i++) {
        if (kl_slice_eq_str(name, kl_func__table[i].name)) {
            kl_buf_clear(&form);
            kl_sig_print(&kl_func__table[i], &form);
            if (all.len == 0 || memmem(all.data, all.len, form.data, form.len) == NULL) {
                kl_buf_printf(&all, "%s%.*s", all.len > 0 ? " or " : "", KL_FMT(kl_buf_view(&form)));
            }
        }
    }
    if (!all.failed && all.len > 0) {
        kl_err_hint(err, "The function is called as %.*s.", KL_FMT(kl_buf_view(&all)));
    }
}

/* Returns the KL_E_TYPE error for a function or operator that has no overload for the argument types. */
static enum kl_rc fail_no_overload(
    struct kl_slice name, struct kl_expr *const *args, size_t n, int position, struct kl_err *err) {
    static const char operators[] = "+-*/<>=~!@#%^&|?";
    char types[200] = "";
    size_t len = 0;
    for (size_t i = 0; i < n && len + 24 < sizeof(types); i++) {
        len += (size_t)snprintf(
            types + len, sizeof(types) - len, "%s%s", i ? ", " : "", kl_type_ops(args[i]->type.id)->name);
    }
    if (n == 2 && name.len > 0 && memchr(operators, name.ptr[0], strlen(operators))) {
        if (kl_expr__opcode(name) != KL_OP_NONE) {
            return kl_expr__no_operator(kl_expr__opcode(name), args[0], args[1], position, err);
        }
        kl_fail_state_at(err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, position, "operator does not exist: %s %.*s %s",
            kl_type_ops(args[0]->type.id)->name, KL_FMT(name), kl_type_ops(args[1]->type.id)->name);
        kl_err_hint(err, kl_slice_eq_str(name, "@@") ? "The @@ operator searches a string, as in body @@ 'words'."
                                                     : "You might need to add explicit type casts.");
        return KL_E_TYPE;
    }
    if (kl_slice_eq_str(name, ":bit_not")) {
        return kl_fail_state_at(
            err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, position, "operator does not exist: ~ %s", types);
    }
    kl_fail_state_at(
        err, KL_E_TYPE, KL_STATE_UNDEFINED_FUNCTION, position, "function %.*s(%s) does not exist", KL_FMT(name), types);
    kl_err_hint(err, "No function matches the given name and argument types. You might need to add "
                     "explicit type casts.");
    hint_signatures(name, err);
    return KL_E_TYPE;
}

bool kl_expr_has_function(struct kl_slice name) {
    for (size_t i = 0; i < KL_LEN(specials); i++) {
        if (kl_slice_eq_str(name, specials[i].func.name)) {
            return true;
        }
    }
    for (size_t i = 0; i < kl_func__count; i++) {
        if (kl_slice_eq_str(name, kl_func__table[i].name)) {
            return true;
        }
    }
    return false;
}

uint32_t kl_func__flags(struct kl_slice name) {
    uint32_t flags = 0;
    for (size_t i = 0; i < kl_func__count; i++) {
        if (kl_slice_eq_str(name, kl_func__table[i].name)) {
            flags |= kl_func__table[i].flags;
        }
    }
    return flags;
}

enum kl_rc kl_expr_call(struct kl_expr_builder *b, struct kl_slice name, struct kl_expr *const *args, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err) {
    if (n > MAX_ARGS) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, position, "cannot pass more than %d arguments to a function", MAX_ARGS);
    }
    for (size_t i = 0; i < KL_LEN(specials); i++) {
        if (kl_slice_eq_str(name, specials[i].func.name)) {
            if (n < specials[i].least || n > specials[i].most) {
                return fail_no_overload(name, args, n, position, err);
            }
            return specials[i].build(b, &specials[i].func, args, n, position, ret, err);
        }
    }
    bool known = false;
    for (size_t i = 0; i < kl_func__count; i++) {
        const struct kl_func *f = &kl_func__table[i];
        if (!kl_slice_eq_str(name, f->name)) {
            continue;
        }
        known = true;
        if (!matches(f, args, n)) {
            continue;
        }
        if (f->params[0] == KL_SIG_VECTOR && n == 2) {
            struct kl_expr *pair[2] = {args[0], args[1]};
            KL_TRY(kl_func__prepare_vectors(b, f->name, pair, position, err));
            return call_node(b, f, pair, n, position, ret, err);
        }
        return call_node(b, f, args, n, position, ret, err);
    }
    if (known) {
        return fail_no_overload(name, args, n, position, err);
    }
    return kl_fail_state_at(
        err, KL_E_UNSUPPORTED, KL_STATE_UNDEFINED_FUNCTION, position, "function %.*s() does not exist", KL_FMT(name));
}
