/* Prints expressions. print_operator is the allowlist of what DuckDB evaluates itself; every other expression becomes
 * an argument or a callback (accelerate.h). */
#include "sql/accelerate/printer.h"
#include "sql/expr/key.h"

/* Deeper or wider expressions are evaluated natively, because DuckDB's optimizer is slow on them. */
#define DEPTH_MAX 24
#define WIDTH_MAX 16

static bool reads_row(const struct kl_expr *e) { return e->flags & (KL_EXPR_ROW | KL_EXPR_QUERY); }

static bool is_call(const struct kl_expr *e, const char *name) {
    return e->kind == KL_EXPR_KIND_CALL && strcmp(e->func->name, name) == 0;
}

/* ---- representations ---- */

/* Returns true for the types that DuckDB also has, with the same order and equality. */
static bool is_builtin(struct kl_type t) {
    return kl_type_is_number(t.id) || kl_type_is_temporal(t.id) || t.id == KL_T_BOOLEAN || t.id == KL_T_TEXT ||
           t.id == KL_T_BYTES || t.id == KL_T_UUID;
}

static bool is_exact_number(struct kl_type t) { return kl_type_is_integer(t.id) || t.id == KL_T_DECIMAL; }

/* Returns true if e has to be packed. DuckDB orders intervals differently, needs the dimension of an embedding, and
 * needs all values of a decimal expression to have the same scale. */
static bool needs_packing(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    if (e->type.id != KL_T_DECIMAL && e->type.id != KL_T_EMBEDDING) {
        return e->type.id == KL_T_NULL || e->type.id == KL_T_INTERVAL;
    }
    const struct kl_printed *column = reads_row(e) ? kl_print__find(p, s, e) : NULL;
    if (column != NULL) {
        return column->is_packed;
    }
    if (e->type.id == KL_T_EMBEDDING || e->type.precision == 0 || !kl_print__grow(p, 0)) {
        return true;
    }
    if (e->kind == KL_EXPR_KIND_CONST) {
        return !e->value.null && e->value.scale != e->type.scale;
    }
    if (e->kind == KL_EXPR_KIND_CAST) {
        return kl_expr__keeps_scale(e);
    }
    if (e->kind == KL_EXPR_KIND_PARAM) {
        return false;
    }
    bool needs = e->kind != KL_EXPR_KIND_OP && e->kind != KL_EXPR_KIND_CASE && !is_call(e, "coalesce") &&
                 !is_call(e, "nullif") && !is_call(e, "abs");
    for (uint32_t i = 0; !needs && i < e->n_args; i++) {
        needs = needs_packing(p, s, e->args[i]);
    }
    return needs;
}

bool kl_print__are_comparable(struct kl_printed a, struct kl_printed b) {
    if (kl_type_is_integer(a.type.id) && kl_type_is_integer(b.type.id)) {
        return true;
    }
    if (kl_type_has_key(a.type, KL_KEY_EQUALITY)) {
        return false;
    }
    bool is_bytewise = kl_type_is_text(a.type.id) || a.type.id == KL_T_INET;
    return !a.is_packed && !b.is_packed && a.type.id == b.type.id && a.type.scale == b.type.scale &&
           (is_builtin(a.type) || is_bytewise);
}

/* ---- native expressions ---- */

/* Creates a node with one of the functions in convert.c. `arg` may be NULL. Returns NULL after an error. */
static struct kl_expr *new_node(
    struct kl_printer *p, kl_expr_eval_fn *eval, struct kl_type type, const struct kl_expr *arg, unsigned index) {
    struct kl_expr *e = KL_ARENA_NEW(p->planner->eb->arena, struct kl_expr);
    struct kl_expr **args = KL_ARENA_NEW(p->planner->eb->arena, struct kl_expr *);
    if (e == NULL || args == NULL || p->rc != KL_OK) {
        kl_print__decline(p);
        return NULL;
    }
    args[0] = (struct kl_expr *)arg;
    *e = (struct kl_expr){.eval = eval,
        .args = args,
        .n_args = arg != NULL,
        .kind = KL_EXPR_KIND_RESULT,
        .flags = KL_EXPR_ROW | KL_EXPR_NULLABLE,
        .type = type,
        .index = index};
    return e;
}

static const struct kl_expr *check_scale(struct kl_printer *p, const struct kl_expr *e) {
    return e->type.id == KL_T_DECIMAL ? new_node(p, kl_print__eval_scale, e->type, e, 0) : e;
}

/* Appends e to a list in the plan's arena, whose capacity doubles whenever its length is a power of two. */
static void add_native(struct kl_printer *p, const struct kl_expr ***list, size_t *n, const struct kl_expr *e) {
    if ((*n & (*n - 1)) == 0) {
        const struct kl_expr **grown = KL_ARENA_ARRAY(p->planner->eb->arena, const struct kl_expr *, 2 * *n + 1);
        if (grown == NULL) {
            kl_print__decline(p);
            return;
        }
        *list = *n > 0 ? memcpy(grown, *list, *n * sizeof(*grown)) : grown;
    }
    (*list)[(*n)++] = e;
}

size_t kl_print__argument(struct kl_printer *p, const struct kl_expr *e) {
    add_native(p, &p->native.arguments, &p->native.n_arguments, e);
    return p->native.n_arguments;
}

const char *kl_print__count(struct kl_printer *p, const struct kl_expr *e, unsigned least) {
    if (reads_row(e) || kl_expr_volatile(e)) {
        return kl_print__decline(p).sql;
    }
    return kl_print__format(p, "#%zu", kl_print__argument(p, new_node(p, kl_print__eval_count, e->type, e, least)));
}

struct kl_expr *kl_print__input(struct kl_printer *p, struct kl_print_inputs *in, struct kl_printed value) {
    kl_print__append(p, &in->list, ", ", value.sql);
    return new_node(p, value.is_packed ? kl_print__eval_unpack : kl_print__eval_input, value.type, NULL, in->n++);
}

struct kl_expr *kl_print__extract(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, struct kl_print_inputs *in) {
    if (!reads_row(e)) {
        return (struct kl_expr *)e;
    }
    if (e->n_args == 0 || e->kind == KL_EXPR_KIND_QUERY || kl_print__find(p, s, e) != NULL) {
        return kl_print__input(p, in, kl_print__expr(p, s, e));
    }
    struct kl_expr *copy = NULL;
    if (!kl_print__grow(p, 0) || !kl_print__check(p, kl_planner__copy_node(p->planner, e, &copy))) {
        return NULL;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        copy->args[i] = kl_print__extract(p, s, e->args[i], in);
    }
    return copy;
}

/* The parameter $1 keeps DuckDB from evaluating a callback while it prepares a statement, which other plans share. */
struct kl_printed kl_print__callback(
    struct kl_printer *p, const struct kl_expr *e, const struct kl_print_inputs *in, bool is_packed) {
    if (e == NULL || in->n > KL_DUCKDB_CALLBACK_ARGS) {
        return kl_print__decline(p);
    }
    struct kl_type type = is_packed ? KL_TYPE(BYTES) : e->type;
    const char *sql = kl_print__format(p, KL_DUCKDB_CALLBACK_NAME "($1, %zu%s)", type.id,
        type.id == KL_T_DECIMAL ? type.scale : 0, p->native.n_callbacks, kl_print__clause(p, ",", in->list.text));
    add_native(p, &p->native.callbacks, &p->native.n_callbacks,
        is_packed ? new_node(p, kl_print__eval_pack, type, e, 0) : check_scale(p, e));
    return (struct kl_printed){sql, e->type, is_packed, 1};
}

struct kl_printed kl_print__pack(struct kl_printer *p, struct kl_printed value) {
    struct kl_print_inputs in = {0};
    if (!value.is_packed) {
        value.sql = kl_print__callback(p, kl_print__input(p, &in, value), &in, true).sql;
        value.is_packed = true;
    }
    return value;
}

struct kl_printed kl_print__parse(struct kl_printer *p, struct kl_printed value) {
    struct kl_print_inputs in = {.n = 1};
    kl_print__append(p, &in.list, ", ", value.sql);
    return kl_print__callback(p, new_node(p, kl_print__eval_parse, value.type, NULL, 0), &in, true);
}

struct kl_printed kl_print__rescale(struct kl_printer *p, struct kl_printed value) {
    struct kl_print_inputs in = {0};
    struct kl_expr *e = new_node(p, kl_print__eval_rescale, value.type, kl_print__input(p, &in, value), 0);
    return kl_print__callback(p, e, &in, false);
}

static const char *print_sort_key(struct kl_printer *p, struct kl_printed value) {
    struct kl_print_inputs in = {0};
    if (kl_type_has_key(value.type, KL_KEY_EQUALITY) && value.type.id != KL_T_ARRAY) {
        struct kl_expr *key = kl_print__input(p, &in, value);
        if (key != NULL) {
            kl_print__check(p, kl_expr_key(p->planner->eb, KL_KEY_EQUALITY, &key, p->planner->err));
        }
        return kl_print__callback(p, key, &in, false).sql;
    }
    if (!is_exact_number(value.type) && value.type.id != KL_T_INTERVAL) {
        return kl_print__decline(p).sql;
    }
    struct kl_expr *key = new_node(p, kl_print__eval_sort_key, KL_TYPE(BYTES), kl_print__input(p, &in, value), 0);
    return kl_print__callback(p, key, &in, false).sql;
}

const char *kl_print__key(struct kl_printer *p, struct kl_printed value) {
    return kl_print__are_comparable(value, value) ? value.sql : print_sort_key(p, value);
}

/* ---- operators that DuckDB evaluates ---- */

static const char *print_arg(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, uint32_t i) {
    return kl_print__expr(p, s, e->args[i]).sql;
}

/* Prints the arguments of e, starting with number `from`. */
static const char *print_args(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, uint32_t from, const char *separator) {
    struct kl_print_list list = {0};
    for (uint32_t i = from; i < e->n_args; i++) {
        kl_print__append(p, &list, separator, print_arg(p, s, e, i));
    }
    return list.text;
}

/* Returns true if DuckDB can compare the first argument of e with each of the others. */
static bool has_comparable_args(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    const struct kl_printed first = {.type = e->args[0]->type, .is_packed = needs_packing(p, s, e->args[0])};
    bool has = true;
    for (uint32_t i = 1; has && i < e->n_args; i++) {
        has = kl_print__are_comparable(
            first, (struct kl_printed){.type = e->args[i]->type, .is_packed = needs_packing(p, s, e->args[i])});
    }
    return has;
}

/* Prints a comparison of two values. Operands of different types are converted separately where possible, because
 * DuckDB can hash a join only on its own equality operator. */
static const char *print_comparison(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, const char *op) {
    struct kl_type a = e->args[0]->type, b = e->args[1]->type, common = KL_TYPE(NULL);
    bool is_plain = has_comparable_args(p, s, e), may_join = reads_row(e->args[0]) && reads_row(e->args[1]);
    const char *sides[2];
    if (!is_plain && (kl_type_is_float(a.id) || kl_type_is_float(b.id))) {
        common = KL_TYPE(DOUBLE);
    } else if (!is_plain && kl_type_is_point(a.id)) {
        common = a.id != KL_T_DATE ? a : b;
    } else if (!is_plain && kl_type_is_text(a.id)) {
        common = KL_TYPE(TEXT);
    } else if (!is_plain && !(may_join && (is_exact_number(a) || a.id == KL_T_INTERVAL))) {
        return NULL;
    }

    for (size_t i = 0; i < 2; i++) {
        struct kl_expr *side = e->args[i];
        if (common.id != KL_T_NULL) {
            kl_print__check(p, kl_expr__coerce(p->planner->eb, side, common, 0, &side, p->planner->err));
        }
        struct kl_printed value = kl_print__expr(p, s, side);
        sides[i] = is_plain || common.id != KL_T_NULL ? value.sql : print_sort_key(p, value);
    }
    return kl_print__format(p, "(%s %s %s)", sides[0], op, sides[1]);
}

/* Prints integer arithmetic. DuckDB detects overflow, but not division by zero, so it divides only by a positive
 * constant. */
static const char *print_arithmetic(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    bool divides = e->op == KL_OP_DIV || e->op == KL_OP_MOD;
    if ((!divides && e->op != KL_OP_ADD && e->op != KL_OP_SUB && e->op != KL_OP_MUL) ||
        !kl_type_is_integer(e->args[0]->type.id) || !kl_type_is_integer(e->args[1]->type.id) ||
        (divides && reads_row(e->args[1]))) {
        return NULL;
    }
    const char *right = divides ? kl_print__count(p, e->args[1], 1) : print_arg(p, s, e, 1);
    return kl_print__format(p, "(%s %s %s)", kl_print__cast(p, print_arg(p, s, e, 0), e->type), kl_expr__op_text(e->op),
        kl_print__cast(p, right, e->type));
}

static const char *print_case(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    struct kl_print_list list = {0};
    for (uint32_t i = 0; i < e->n_args; i++) {
        const char *keyword = i + 1 < e->n_args ? " WHEN " : " ELSE ";
        kl_print__append(p, &list, i % 2 == 1 ? " THEN " : keyword, print_arg(p, s, e, i));
    }
    return kl_print__format(p, "CASE WHEN %s %sEND", list.text, e->n_args % 2 == 0 ? "~" : "");
}

/* Returns true if e may have the form `a = b OR (a IS NULL AND b IS NULL)`. DuckDB rewrites that to IS NOT DISTINCT
 * FROM, which is false where the original is NULL. */
static bool may_become_distinct(const struct kl_expr *e) {
    bool may = false;
    for (uint32_t i = 0; e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_OR && i < e->n_args; i++) {
        may |= e->args[i]->kind == KL_EXPR_KIND_LOGIC;
    }
    return may;
}

/* Prints e, which has an unpacked built-in type, with DuckDB's own operator. Returns NULL if there is none with the
 * same behavior. tests/it/query/acceleration.test.ts must cover every case. */
static const char *print_operator(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    static const char *const tests[] = {[KL_EXPR_IS_NULL] = "NULL",
        [KL_EXPR_IS_NOT_NULL] = "NOT NULL",
        [KL_EXPR_IS_TRUE] = "TRUE",
        [KL_EXPR_IS_NOT_TRUE] = "NOT TRUE",
        [KL_EXPR_IS_FALSE] = "FALSE",
        [KL_EXPR_IS_NOT_FALSE] = "NOT FALSE",
        [KL_EXPR_IS_UNKNOWN] = "NULL",
        [KL_EXPR_IS_NOT_UNKNOWN] = "NOT NULL"};
    const char *negation = e->negate ? "NOT " : "";
    uint8_t from = e->args[0]->type.id;
    switch (e->kind) {
    case KL_EXPR_KIND_CMP:
        /* For a live query, the native comparison also computes when the clock will change its result. */
        if (p->planner->top->ctx->live && kl_expr__tracks_clock(e)) {
            return NULL;
        }
        return print_comparison(p, s, e, kl_expr__op_text(e->op));
    case KL_EXPR_KIND_DISTINCT:
        return print_comparison(p, s, e, e->negate ? "IS NOT DISTINCT FROM" : "IS DISTINCT FROM");
    case KL_EXPR_KIND_BETWEEN:
    case KL_EXPR_KIND_IN:
        /* DuckDB copies the operand for each comparison, so it must be a single node. */
        if (e->args[0]->size > 1 || e->flags & KL_EXPR_QUERY || !has_comparable_args(p, s, e)) {
            return NULL;
        }
        return kl_print__format(p, e->kind == KL_EXPR_KIND_IN ? "(%s %sIN (%s))" : "(%s %sBETWEEN %s)",
            print_arg(p, s, e, 0), negation, print_args(p, s, e, 1, e->kind == KL_EXPR_KIND_IN ? ", " : " AND "));
    case KL_EXPR_KIND_LOGIC:
        if (may_become_distinct(e)) {
            return NULL;
        }
        return kl_print__format(p, e->op == KL_EXPR_NOT ? "(NOT %s)" : "(%s)",
            print_args(p, s, e, 0, e->op == KL_EXPR_AND ? " AND " : " OR "));
    case KL_EXPR_KIND_IS:
        return kl_print__format(p, "(%s IS %s)", print_arg(p, s, e, 0), tests[e->op]);
    case KL_EXPR_KIND_OP:
        return print_arithmetic(p, s, e);
    case KL_EXPR_KIND_CAST:
        if ((kl_type_is_integer(from) && e->type.id == KL_T_BIGINT) ||
            ((kl_type_is_integer(from) || from == KL_T_FLOAT) && e->type.id == KL_T_DOUBLE)) {
            return kl_print__cast(p, print_arg(p, s, e, 0), e->type);
        }
        return NULL;
    case KL_EXPR_KIND_CASE:
        return e->has_operand ? NULL : print_case(p, s, e);
    default:
        return is_call(e, "coalesce") ? kl_print__format(p, "coalesce(%s)", print_args(p, s, e, 0, ", ")) : NULL;
    }
}

/* ---- any expression ---- */

/* Prints an expression that no column of the scope holds. */
static const char *print_computed(
    struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e, bool is_packed) {
    struct kl_print_inputs in = {0};
    bool is_plain = !is_packed && is_builtin(e->type);
    if (e->kind == KL_EXPR_KIND_QUERY) {
        struct kl_printed value = p->subquery(p, s, e, false);
        return (is_packed ? kl_print__pack(p, value) : value).sql;
    }
    if (reads_row(e) && e->n_args == 0) {
        return kl_print__decline(p).sql;
    }
    if (is_plain && !reads_row(e)) {
        /* A boolean is a constant, because DuckDB can lose a condition on parameters alone when it reorders joins. */
        size_t number = kl_print__argument(p, check_scale(p, e));
        return kl_print__cast(p, kl_print__format(p, e->type.id == KL_T_BOOLEAN ? "#%zu" : "$%zu", number), e->type);
    }
    const char *sql = is_plain && e->depth <= DEPTH_MAX && e->n_args <= WIDTH_MAX ? print_operator(p, s, e) : NULL;
    return sql != NULL ? sql : kl_print__callback(p, kl_print__extract(p, s, e, &in), &in, is_packed).sql;
}

/* A volatile expression is declined, because DuckDB may evaluate an expression any number of times. */
struct kl_printed kl_print__expr(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    const struct kl_printed *column = reads_row(e) ? kl_print__find(p, s, e) : NULL;
    uint64_t before = p->size;
    if (kl_expr_volatile(e) || !kl_print__grow(p, column != NULL ? column->size : 1)) {
        return kl_print__decline(p);
    }
    bool is_packed = needs_packing(p, s, e);
    const char *sql = column != NULL ? column->sql : print_computed(p, s, e, is_packed);
    return (struct kl_printed){sql, e->type, is_packed, p->size - before};
}

const char *kl_print__filter(struct kl_printer *p, struct kl_print_scope *s, const struct kl_expr *e) {
    if (may_become_distinct(e) && reads_row(e) && e->n_args <= WIDTH_MAX) {
        return kl_print__format(p, "{(%s)}", print_args(p, s, e, 0, " OR "));
    }
    return kl_print__format(
        p, "{%s}", (e->kind == KL_EXPR_KIND_QUERY ? p->subquery(p, s, e, true) : kl_print__expr(p, s, e)).sql);
}
