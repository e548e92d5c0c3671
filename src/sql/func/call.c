/* Function calls: overload resolution, argument coercion and evaluation. The functions are listed in func.def. A few
 * names (COALESCE, NULLIF, GREATEST, LEAST, MOD) do not build an ordinary call, and are listed in this file.
 *
 * A function is strict unless it has KL_FUNC_CALLED_ON_NULL: all arguments are evaluated, and the result is NULL if any
 * argument is NULL. */
#include "sql/func/family.h"
#include "sql/expr/catalog.h"
#include "sql/func/array.h"
#include "types/zone.h"
#include "sql/expr/charged.h"

#include <stdio.h>

const struct kl_func kl_func__table[] = {
#define F(name, args, ret, flags, fn) {name, args, ret, flags, fn},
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
    return kl_steps_leave(outer, e->func->fn(e, ev, vals, ret, err), err);
}

static enum kl_rc eval_call(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val vals[LOCAL_ARGS];
    return call_with(e, ev, vals, ret, err);
}

static enum kl_rc eval_call_many(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val *vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, e->n_args);
    if (!vals) {
        return kl_sql__no_memory(err);
    }
    return call_with(e, ev, vals, ret, err);
}

/* ---- argument matching ---- */

char kl_func__letter(const char *args, size_t i) {
    char last = '\0';
    for (; *args; args++) {
        if (*args == '|') {
            continue;
        }
        if (*args == '*') {
            return last;
        }
        last = *args;
        if (i-- == 0) {
            return last;
        }
    }
    return '\0';
}

size_t kl_func__min_args(const char *args) {
    const char *bar = strchr(args, '|');
    return bar ? (size_t)(bar - args) : strlen(args);
}

struct kl_type kl_func__type(char letter) {
    switch (letter) {
    case '-':
        return kl_pg_type(KL_PG_VOID);
    case '{':
        return kl_array_type(KL_TYPE(TEXT));
    case '#':
        return kl_array_type(KL_TYPE(INT));
    case 'J':
        return KL_TYPE(JSON);
    case 'Q':
        return (struct kl_type){.id = KL_T_TEXT, .precision = KL_FORM_TSQUERY};
    case 'x':
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = 38, .scale = 6};
    case 'c':
        return KL_TYPE(TIME);
    default:
        break;
    }
    uint8_t id = letter ? KL_T_LIMIT - 1 : KL_T_NULL;
    while (id > KL_T_NULL && kl_type_ops(id)->letter[0] != letter) {
        id--;
    }
    return (struct kl_type){.id = id};
}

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

bool kl_func__fits(char letter, struct kl_type t, struct kl_type *ret_to) {
    bool untyped = t.id == KL_T_NULL;
    struct kl_type own = kl_func__type(letter);
    *ret_to = KL_TYPE(NULL);
    switch (letter) {
    case 't':
        *ret_to = KL_TYPE(TEXT);
        return untyped || kl_type_is_text(t.id);
    case 'j':
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        return untyped || kl_type_is_text(t.id);
    case 'i':
        *ret_to = KL_TYPE(BIGINT);
        return untyped || kl_type_is_integer(t.id);
    case 'I':
        *ret_to = KL_TYPE(INT);
        return t.id == KL_T_INT || t.id == KL_T_SMALLINT;
    case 'S':
        *ret_to = KL_TYPE(SMALLINT);
        return t.id == KL_T_SMALLINT;
    case 'd':
    case 'n':
        *ret_to = untyped ? KL_TYPE(DOUBLE) : *ret_to;
        return untyped || kl_type_is_number(t.id);
    case '.':
        return t.id != KL_T_ARRAY;
    case 'D':
        return t.id == KL_T_DECIMAL;
    case 'N':
        return t.id == KL_T_DECIMAL || kl_type_is_integer(t.id);
    case 'a':
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        return true;
    case 'B':
    case 'J':
    case 'V':
    case 'f':
        return t.id == own.id;
    case 'y':
        *ret_to = untyped ? KL_TYPE(BYTES) : *ret_to;
        return untyped || t.id == KL_T_BYTES;
    case 'k':
        *ret_to = kl_type_is_integer(t.id) ? KL_TYPE(BIGINT) : KL_TYPE(TEXT);
        return untyped || kl_type_is_integer(t.id) || kl_type_is_text(t.id);
    case 's':
        *ret_to = untyped ? KL_TYPE(TIMESTAMP) : *ret_to;
        return untyped || kl_type_is_point(t.id);
    case 'c':
        return t.id == KL_T_TIME;
    case 'q':
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        return untyped || (t.id == KL_T_TEXT && t.precision == KL_FORM_TSQUERY);
    case 'Q':
        return t.id == KL_T_TEXT && t.precision == KL_FORM_TSQUERY;
    case 'v':
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        *ret_to = t.id == KL_T_ARRAY ? KL_TYPE(VECTOR) : *ret_to;
        return untyped || t.id == KL_T_ARRAY || kl_type_is_vector(t.id) || kl_type_is_text(t.id);
    default:
        *ret_to = untyped ? own : *ret_to;
        return own.id != KL_T_NULL && (untyped || t.id == own.id);
    }
}

/* Returns the type that a client should send for argument i if the function parses it from text: a JSON type or an
 * array. Returns KL_T_NULL for any other argument. */
static struct kl_type expected_param_type(const struct kl_func *f, size_t i) {
    static const char *const with_keys[] = {
        "#>", "#>>", "#-", "?|", "?&", ":json_delete_keys", "jsonb_set", "jsonb_exists_any", "jsonb_exists_all"};
    for (size_t k = 0; i == 1 && k < KL_LEN(with_keys); k++) {
        if (strcmp(f->name, with_keys[k]) == 0) {
            return kl_pg_array_of(KL_TYPE(TEXT));
        }
    }
    if (i == 0 && f->args[0] == 't' && kl_slice_starts_with(kl_slice_str(f->name), KL_S("ts_rank"))) {
        return kl_pg_array_of(KL_TYPE(FLOAT));
    }
    return kl_func__letter(f->args, i) == 'j' ? kl_func__json_type(f->name) : KL_TYPE(NULL);
}

static bool matches(const struct kl_func *f, struct kl_expr *const *args, size_t n) {
    struct kl_type ignored;
    if (n < kl_func__min_args(f->args)) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        char letter = kl_func__letter(f->args, i);
        bool fits = letter == '[' ? kl_expr_may_be_array(args[i]) : kl_func__fits(letter, args[i]->type, &ignored);
        if (!fits && !(args[i]->type.id == KL_T_ARRAY && kl_pg_is_array(expected_param_type(f, i)))) {
            return false;
        }
    }
    return true;
}

/* Returns the precision of the first argument after rounding to an integer, including one digit for a carry. The
 * precision is kept minimal, because excess integer digits reduce the scale of later operations on the result. */
static uint8_t integer_digits(struct kl_expr *const *args) {
    struct kl_type t = args[0]->type;
    return t.id == KL_T_DECIMAL && t.precision > 0 ? (uint8_t)KL_MIN(38, t.precision - t.scale + 1) : 38;
}

struct kl_type kl_func__json_type(const char *name) {
    bool plain = name[0] != ':' && strstr(name, "json") != NULL && strstr(name, "jsonb") == NULL;
    return plain ? kl_pg_type(KL_PG_JSON) : KL_TYPE(JSON);
}

/* Returns the array type that holds all array and element arguments of a call, whose decimals may differ in scale. */
static struct kl_type common_array(const struct kl_func *f, struct kl_expr *const *args) {
    struct kl_type t = kl_array_type(kl_array_element(kl_array_type(args[0]->type)));
    for (size_t i = 1; f->args[i] == '[' || f->args[i] == '.'; i++) {
        kl_type_common(kl_array_type(args[i]->type), t, &t);
    }
    return t;
}

/* Returns the result type of a call. For some signatures (see struct kl_func), it depends on the argument types. */
static struct kl_type result_type(const struct kl_func *f, struct kl_expr *const *args) {
    switch (f->ret) {
    case '0':
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = integer_digits(args)};
    case 'e':
        if (args[0]->type.id == KL_T_DECIMAL && args[0]->type.precision == 0) {
            return args[0]->type;
        }
        return (struct kl_type){.id = KL_T_DECIMAL,
            .precision = (uint8_t)(args[0]->type.id == KL_T_DECIMAL ? KL_MIN(38, args[0]->type.precision + 1) : 38),
            .scale = args[0]->type.scale};
    case 'w':
        return args[1]->type.id == KL_T_DATETIME ? KL_TYPE(TIMESTAMP) : KL_TYPE(DATETIME);
    case 'p':
        return args[1]->type.id == KL_T_DATE ? KL_TYPE(DATETIME) : args[1]->type;
    case '[':
        return common_array(f, args);
    case '.':
        return kl_array_element(args[0]->type);
    case '1':
        return args[0]->type;
    /* The result has type json, not jsonb, if the JSON operand does. Otherwise the function name decides between the
     * two. */
    case 'j':
        return kl_func__json_type(f->args[0] == 'j' && args[0]->type.pg == KL_PG_JSON ? "json" : f->name);
    default:
        return kl_func__type(f->ret);
    }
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
    bool has_zone = f->ret == 'w' || f->fn == kl_func__date_trunc_in_zone;
    for (size_t k = 0; k < n; k++) {
        has_zone |= args[k]->type.id == KL_T_DATETIME;
    }
    return has_zone && kl_func__letter(f->args, i) == 's' &&
           (kl_expr__is_unknown(args[i]) || args[i]->type.id == KL_T_DATE);
}

/* Builds the call node for the overload `f`. Coerces the arguments, validates constant regular
 * expressions, and sets the node's volatility and nullability. */
static enum kl_rc call_node(struct kl_expr_builder *b, const struct kl_func *f, struct kl_expr *const *inputs, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr **args = KL_ARENA_ARRAY(b->arena, struct kl_expr *, n + 1), *e;
    if (!args) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < n; i++) {
        struct kl_type to;
        kl_func__fits(kl_func__letter(f->args, i), inputs[i]->type, &to);
        if (takes_instant(f, inputs, n, i)) {
            to = KL_TYPE(DATETIME);
        }
        args[i] = inputs[i];
        kl_expr_expect(b, inputs[i], expected_param_type(f, i));
        if (to.id != KL_T_NULL) {
            KL_TRY(kl_expr__coerce(b, inputs[i], to, position, &args[i], err));
        }
        char letter = kl_func__letter(f->args, i);
        if (letter == 'a' && f->ret == 't') {
            KL_TRY(kl_expr_catalog_vector_text(b, &args[i], err));
        }
        if (letter == 'a' || (letter == '[' && (f->ret == 't' || f->ret == 'j'))) { /* the value is formatted */
            KL_TRY(kl_expr_oid_as_name(b, &args[i], err));
        }
    }
    if (strchr(f->args, '[') != NULL) {
        KL_TRY(kl_expr_unify_arrays(b, f->args, args, n, position, err));
    }
    if (f->flags & KL_FUNC_REGEX) {
        KL_TRY(kl_expr__check_regex(b, args[1], 0, err));
    }
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, result_type(f, args), args, n, &e, err));
    e->func = f;
    e->enum_type = f->ret == '[' || f->ret == '.' ? kl_expr__first_enum(inputs, n) : NULL;
    e->eval = n <= LOCAL_ARGS ? eval_call : eval_call_many;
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
    bool want_less = e->func->name[0] == 'l';
    kl_expr_cmp_fn *cmp = kl_expr__cmp_fn(e->type, e->type);
    struct kl_val v;
    *ret = kl_val_null(e->type.id);
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, &v, err));
        KL_TRY(kl_eval_charge_cmp(ev, &v, ret, err));
        if (!v.null && (ret->null || (want_less ? cmp(&v, ret) < 0 : cmp(&v, ret) > 0))) {
            *ret = v;
        }
    }
    return KL_OK;
}

static enum kl_rc eval_nullif(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val other;
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &other, err));
    kl_expr_cmp_fn *cmp = kl_expr__cmp_fn(e->args[0]->type, e->args[1]->type);
    KL_TRY(kl_eval_charge_cmp(ev, ret, &other, err));
    if (!ret->null && !other.null && cmp(ret, &other) == 0) {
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
    if (!args) {
        return kl_sql__no_memory(err);
    }
    memcpy(args, inputs, n * sizeof(*args));
    const char *construct = "LEAST";
    if (f->name[0] == 'c') {
        construct = "COALESCE";
    } else if (f->name[0] == 'g') {
        construct = "GREATEST";
    }
    struct kl_type type;
    KL_TRY(kl_expr__unify(b, args, n, construct, position, &type, err));
    if (f->name[0] != 'c' && !kl_expr__cmp_fn(type, type)) {
        return kl_fail_at(err, KL_E_TYPE, position, "could not identify a comparison function for type %s",
            kl_type_ops(type.id)->name);
    }
    KL_TRY(special_node(b, f, type, args, n, &e, err));
    for (size_t i = 0; i < n; i++) {
        if (!kl_expr_nullable(args[i])) {
            e->flags &= (uint8_t)~KL_EXPR_NULLABLE;
        }
    }
    e->enum_type = kl_expr__first_enum(args, n);
    e->eval = f->name[0] == 'c' ? eval_coalesce : eval_extreme;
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
    KL_TRY(kl_expr__cmp_resolve(b, KL_OP_EQ, &args[0], &args[1], position, &cmp, err));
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
    e->enum_type = args[kl_expr__is_unknown(inputs[0])]->enum_type;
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
    {{.name = "coalesce"}, 1, MAX_ARGS, build_unified},
    {{.name = "greatest"}, 1, MAX_ARGS, build_unified},
    {{.name = "least"}, 1, MAX_ARGS, build_unified},
    {{.name = "nullif"}, 2, 2, build_nullif},
    {{.name = "mod"}, 2, 2, build_mod},
};

/* ---- lookup by name ---- */

static const char *parameter_name(char letter) {
    static const struct {
        const char *letters, *name;
    } known[] = {{"iIS", "integer"}, {"dfnDN", "number"}, {"y", "bytes"}, {"v", "embedding"}, {"V", "tsvector"},
        {"Qq", "tsquery"}, {"a", "anything"}, {"k", "text"}, {"[", "array"}, {".", "element"}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (strchr(known[i].letters, letter) != NULL) {
            return known[i].name;
        }
    }
    return kl_type_ops(kl_func__type(letter).id)->name;
}

static void put_signature(const struct kl_func *f, struct kl_buf *out) {
    bool optional = false;
    kl_buf_printf(out, "%s(", f->name);
    for (const char *c = f->args; *c; c++) {
        if (*c == '|') {
            optional = true;
        } else if (*c == '*') {
            kl_buf_puts(out, " …");
        } else {
            kl_buf_printf(out, optional ? "[%s%s]" : "%s%s", c > f->args ? ", " : "", parameter_name(*c));
        }
    }
    kl_buf_puts(out, ")");
}

/* Sets an error hint that lists the signatures of the function, such as file_url(text, integer). Leaves the hint
 * unchanged if the list does not fit. */
static void hint_signatures(struct kl_slice name, struct kl_err *err) {
    char storage[2][sizeof(err->hint) - 24];
    struct kl_buf all = kl_buf_on(storage[0], sizeof(storage[0])), form = kl_buf_on(storage[1], sizeof(storage[1]));
    for (size_t i = 0; i < kl_func__count; i++) {
        if (kl_slice_eq_str(name, kl_func__table[i].name)) {
            kl_buf_clear(&form);
            put_signature(&kl_func__table[i], &form);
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
        if (f->args[0] == 'v' && n == 2) {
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
