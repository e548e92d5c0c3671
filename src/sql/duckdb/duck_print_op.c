/* Operators, and what PostgreSQL's parser makes of LIKE, IN, BETWEEN and ANY. Each is printed in parentheses, so the
 * tree's shape survives whatever DuckDB's precedence is. */
#include "sql/bind/in_list.h"
#include "sql/duckdb/duck_print_internal.h"
#include "sql/func/jsonb_key.h"
#include "sql/expr/node.h"

#include <stdio.h>

enum how { INFIX, DIVISION, PLUS, CALL, NATIVE, REGEX, NOT_REGEX, REGEX_I, NOT_REGEX_I, JSON, VECTORS };
static const struct operator{
    const char *name;
    enum how how;
    const char *print;
}

operators[] = {
    {"=", INFIX, "="},
    {"<>", INFIX, "<>"},
    {"!=", INFIX, "<>"},
    {"<", INFIX, "<"},
    {"<=", INFIX, "<="},
    {">", INFIX, ">"},
    {">=", INFIX, ">="},
    {"+", PLUS, "+"},
    {"-", PLUS, "-"},
    {"*", INFIX, "*"},
    {"/", DIVISION, "/"},
    {"%", DIVISION, "%"},
    {"||", INFIX, "||"},
    {"^@", CALL, "starts_with"},
    {"^", NATIVE, "power"},
    {"~", REGEX, ""},
    {"!~", NOT_REGEX, ""},
    {"~*", REGEX_I, ""},
    {"!~*", NOT_REGEX_I, ""},
    {"->", JSON, ""},
    {"->>", JSON, ""},
    {"?", JSON, ""},
    {"#>", JSON, ""},
    {"#>>", JSON, ""},
    {"@>", JSON, ""},
    {"<@", JSON, ""},
    {"?|", JSON, ""},
    {"?&", JSON, ""},
    {"#-", JSON, ""},
    {"<=>", VECTORS, KL_DP_VECTORS("kl_cosine_distance")},
    {"<->", VECTORS, KL_DP_VECTORS("kl_l2_distance")},
    {"<#>", VECTORS, KL_DP_VECTORS("kl_dot_distance")},
};

static const struct operator unary[] = {
    {"-", INFIX, "-"},
    {"+", INFIX, "+"},
    {"~", NATIVE, ":bit_not"},
    {"@", CALL, "abs"},
    {"|/", CALL, "sqrt"},
    {"||/", CALL, "cbrt"},
};

static bool is_exact(struct kl_type t) { return t.id == KL_T_DECIMAL || kl_type_is_integer(t.id); }

static bool is_tsquery(struct kl_type t) { return t.id == KL_T_TEXT && t.precision == KL_FORM_TSQUERY; }

static bool is_float(struct kl_type t) { return t.id == KL_T_FLOAT || t.id == KL_T_DOUBLE; }

bool kl_dp__needs_double(const struct kl_dp *p, const PgQuery__Node *n, struct kl_type other) {
    if (other.id == KL_T_FLOAT) {
        return is_exact(kl_dp__infer(p, n));
    }
    return is_exact(other) && kl_dp__infer(p, n).id == KL_T_FLOAT;
}

/* Prints the right operand n of an operator whose left operand has the type left_type. */
static enum kl_rc right_operand(struct kl_dp *p, PgQuery__Node *n, PgQuery__Node *left, struct kl_type left_type) {
    if (kl_dp__needs_double(p, n, left_type)) {
        return kl_dp__as(p, n, KL_TYPE(DOUBLE));
    }
    return kl_dp__side(p, n, left);
}

enum kl_rc kl_dp__binary(struct kl_dp *p, PgQuery__Node *l, const char *op, PgQuery__Node *r) {
    struct kl_type left = kl_dp__infer(p, l);
    bool is_equality = strcmp(op, "=") == 0 || strcmp(op, "<>") == 0 || strstr(op, "DISTINCT") != NULL;
    bool uses_keys =
        is_equality && (left.id == KL_T_JSON || kl_dp__is_open(p, l)) && kl_compares_as_jsonb(left, kl_dp__infer(p, r));
    kl_dp__puts(p, "(");
    KL_TRY(uses_keys ? kl_dp__native(p, KL_FUNC_JSONB_KEY, &l, 1, -1) : kl_dp__side(p, l, r));
    kl_buf_printf(p->out, " %s ", op);
    KL_TRY(uses_keys ? kl_dp__native(p, KL_FUNC_JSONB_KEY, &r, 1, -1) : right_operand(p, r, l, left));
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* A day count beside a DATE is an INTEGER for DuckDB; our integers are wider. Its years go further
 * than ours. */
static enum kl_rc plus(struct kl_dp *p, PgQuery__AExpr *e, const char *op, struct kl_type t) {
    uint8_t l = kl_dp__infer(p, e->lexpr).id, r = kl_dp__infer(p, e->rexpr).id;
    bool l_date = l == KL_T_DATE, r_date = r == KL_T_DATE;
    if (op[0] == '-' && l == KL_T_TIME && r == KL_T_TIME) {
        PgQuery__Node *args[2] = {e->lexpr, e->rexpr};
        return kl_dp__native(p, ":time_sub", args, 2, e->location);
    }
    if (l_date && r_date) { /* days: an INTEGER, which DuckDB gives as a BIGINT */
        kl_dp__puts(p, "CAST(");
        KL_TRY(kl_dp__binary(p, e->lexpr, op, e->rexpr));
        kl_dp__puts(p, " AS INTEGER)");
        return KL_OK;
    }
    bool narrow_r = l_date && kl_type_is_integer(kl_dp__infer(p, e->rexpr).id);
    bool narrow_l = r_date && kl_type_is_integer(kl_dp__infer(p, e->lexpr).id);
    bool point = kl_type_is_point(t.id);
    return kl_dp__print(p, "%s%s%e%s %s %s%e%s", point ? "kl_years" : "", narrow_l ? "(CAST(" : "(", e->lexpr,
        narrow_l ? " AS INTEGER)" : "", op, narrow_r ? "CAST(" : "", e->rexpr, narrow_r ? " AS INTEGER))" : ")");
}

/* ---- arithmetic ---- */

static enum kl_rc call_with(
    struct kl_dp *p, const char *name, PgQuery__AExpr *e, struct kl_type args, struct kl_type result) {
    bool cast = result.id == KL_T_DECIMAL;
    kl_buf_printf(p->out, cast ? "CAST(%s(" : "%s(", name);
    KL_TRY(kl_dp__as(p, e->lexpr, args));
    kl_dp__puts(p, ", ");
    KL_TRY(kl_dp__as(p, e->rexpr, args));
    kl_dp__puts(p, ")");
    if (cast) {
        kl_dp__close_cast(p, result);
    }
    return KL_OK;
}

/* DuckDB answers NULL where the divisor is zero, and divides decimals as doubles. */
static enum kl_rc division(struct kl_dp *p, PgQuery__AExpr *e, const char *op) {
    struct kl_type l = kl_dp__infer(p, e->lexpr), r = kl_dp__infer(p, e->rexpr);
    struct kl_type t = kl_dp__infer_op(p, e);
    if (l.id == KL_T_INTERVAL) {
        PgQuery__Node *args[2] = {e->lexpr, e->rexpr};
        return kl_dp__native(p, ":interval_div", args, 2, e->location);
    }
    bool div = op[0] == '/', decimal = is_exact(l) && is_exact(r) && t.id == KL_T_DECIMAL;
    bool constant = kl_pg__is_integer(e->rexpr) && e->rexpr->a_const->ival && e->rexpr->a_const->ival->ival != 0;
    if (decimal) {
        struct kl_type wide = {.id = KL_T_DECIMAL, .precision = 38};
        char name[16];
        wide.scale = (uint8_t)KL_MAX(l.id == KL_T_DECIMAL ? l.scale : 0, r.id == KL_T_DECIMAL ? r.scale : 0);
        snprintf(name, sizeof(name), div ? "kl_div_%u" : "kl_mod_%u", wide.scale);
        return call_with(p, name, e, wide, t);
    }
    if (constant && !is_float(t)) {
        return kl_dp__binary(p, e->lexpr, op, e->rexpr);
    }
    if (kl_type_is_integer(t.id) || (div && is_float(t))) {
        return call_with(p, div ? "kl_div" : "kl_mod", e, t, t);
    }
    return kl_dp__print(p, "(%e %s kl_nonzero(%e))", e->lexpr, op, e->rexpr);
}

/* + - * of decimals. DuckDB keeps results in 18 digits as long as the operands fit there, and fails
 * when they do not; wide operands give wide results. */
static enum kl_rc decimals(struct kl_dp *p, PgQuery__AExpr *e, const char *op, struct kl_type t) {
    PgQuery__Node *sides[] = {e->lexpr, e->rexpr};
    kl_dp__puts(p, "CAST((");
    for (int i = 0; i < 2; i++) {
        struct kl_type wide = {.id = KL_T_DECIMAL, .precision = 38};
        struct kl_type own = kl_dp__infer(p, sides[i]);
        wide.scale = own.id == KL_T_DECIMAL ? own.scale : 0;
        kl_dp__puts(p, i ? " " : "");
        kl_dp__puts(p, i ? op : "");
        kl_dp__puts(p, i ? " " : "");
        KL_TRY(t.precision > 18 ? kl_dp__as(p, sides[i], wide) : kl_dp__expr(p, sides[i]));
    }
    kl_dp__puts(p, ") AS ");
    kl_duck_type_name(t, p->out);
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Beside something of no known type, || still joins texts and bytes, except literals. */
static struct kl_type joined_with(struct kl_dp *p, PgQuery__Node *n) {
    struct kl_type t = n->node_case == PG_QUERY__NODE__NODE_A_CONST ? KL_TYPE(NULL) : kl_dp__infer(p, n);
    return t.id == KL_T_TEXT || t.id == KL_T_BYTES ? t : KL_TYPE(NULL);
}

static bool is_list(const struct kl_dp *p, const PgQuery__Node *n) {
    return kl_dp__is_array(n) || kl_dp__is_any_list(kl_dp__infer(p, n));
}

/* An array and another one, or an element. Beside an array a text of open type is one. */
static enum kl_rc join_arrays(struct kl_dp *p, PgQuery__AExpr *e, bool l, bool r) {
    PgQuery__Node *sides[] = {e->lexpr, e->rexpr}, *array = l ? e->lexpr : e->rexpr;
    bool both = (l && r) || kl_dp__is_open(p, l ? e->rexpr : e->lexpr);
    kl_dp__puts(p, both ? "list_concat(" : l ? "list_append(" : "list_prepend(");
    struct kl_type t = KL_TYPE(NULL);
    if (array->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR && array->a_array_expr->n_elements) {
        t = kl_dp__infer(p, array->a_array_expr->elements[0]);
    }
    for (int i = 0; i < 2; i++) {
        bool text = kl_dp__is_open(p, sides[i]) && !kl_pg__is_null(sides[i]);
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(text ? kl_dp__array_text(p, sides[i], t.id == KL_T_NULL ? KL_TYPE(TEXT) : t) : kl_dp__expr(p, sides[i]));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* a || b, when n is one. */
static PgQuery__AExpr *join_in(const PgQuery__Node *n) {
    PgQuery__AExpr *e = n && n->node_case == PG_QUERY__NODE__NODE_A_EXPR ? n->a_expr : NULL;
    const char *name = e && e->lexpr && e->rexpr ? kl_dp__operator_name(e->name, e->n_name) : NULL;
    return name && strcmp(name, "||") == 0 ? e : NULL;
}

/* Whether x makes a text of `text || x`. */
static bool joins_text(const struct kl_dp *p, const PgQuery__Node *x) {
    struct kl_type t = kl_dp__infer(p, x);
    return !kl_dp__is_array(x) && !kl_dp__is_any_list(t) && !kl_expr__is_tsvector(t) && t.id != KL_T_JSON &&
           t.id != KL_T_BYTES;
}

static enum kl_rc join_texts(struct kl_dp *p, PgQuery__Node **texts, size_t n, PgQuery__Node *text) {
    kl_dp__puts(p, n > 1 ? "kl_cat(" : "CAST(");
    if (n > 1) {
        KL_TRY(join_texts(p, texts, n / 2, text));
        kl_dp__puts(p, ", ");
        KL_TRY(join_texts(p, texts + n / 2, n - n / 2, text));
    } else if (kl_dp__has_own_text(kl_dp__infer(p, *texts))) {
        KL_TRY(kl_dp__text(p, *texts));
    } else {
        KL_TRY(kl_dp__side(p, *texts, text));
    }
    kl_dp__puts(p, n > 1 ? ")" : " AS VARCHAR)");
    return KL_OK;
}

/* a || b || c … leans to the left, as deep as it is long. When a || b is a text, and each of the others joins one, the
 * order does not matter, and it becomes a tree of little depth. */
static enum kl_rc long_join(struct kl_dp *p, PgQuery__AExpr *top, bool *ret_done) {
    size_t n = 2;
    PgQuery__Node *text = NULL; /* a || b */
    *ret_done = false;
    for (PgQuery__AExpr *e = top; join_in(e->lexpr); e = e->lexpr->a_expr) {
        text = e->lexpr;
        n++;
    }
    if (n < KL_DP_LONG_CHAIN || kl_dp__infer(p, text).id != KL_T_TEXT || !joins_text(p, text->a_expr->lexpr)) {
        return KL_OK;
    }
    PgQuery__Node **texts = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, n);
    if (!texts) {
        return kl_dp__nomem(p);
    }
    PgQuery__AExpr *e = top;
    for (size_t i = n - 1; i > 0; i--) {
        texts[i] = e->rexpr;
        texts[i - 1] = e->lexpr;
        if (!joins_text(p, e->rexpr)) {
            return KL_OK;
        }
        e = i > 1 ? e->lexpr->a_expr : e;
    }
    *ret_done = true;
    return join_texts(p, texts, n, text);
}

/* Of NULLs that DuckDB sees through it would make an integer; and its texts of some types are its
 * own. */
static enum kl_rc concat(struct kl_dp *p, PgQuery__AExpr *e) {
    bool done;
    KL_TRY(long_join(p, e, &done));
    if (done) {
        return KL_OK;
    }
    bool l = is_list(p, e->lexpr), r = is_list(p, e->rexpr);
    if (l || r) {
        return join_arrays(p, e, l, r);
    }
    struct kl_type t = kl_dp__infer_op(p, e);
    if (is_tsquery(t)) {
        return kl_dp__native(p, "||", (PgQuery__Node *[]){e->lexpr, e->rexpr}, 2, e->location);
    }
    if (kl_expr__is_tsvector(t)) {
        PgQuery__Node *args[2] = {e->lexpr, e->rexpr};
        for (size_t i = 0; i < 2; i++) {
            args[i] = kl_dp__is_open(p, args[i]) ? kl_pg__cast_node(p->arena, args[i], "tsvector") : args[i];
            KL_TRY(args[i] ? KL_OK : kl_dp__nomem(p));
        }
        return kl_dp__native(p, ":join_vectors", args, 2, e->location);
    }
    if (t.id == KL_T_NULL) {
        t = joined_with(p, e->lexpr);
    }
    if (t.id == KL_T_NULL) {
        t = joined_with(p, e->rexpr);
    }
    if (t.id != KL_T_BYTES && t.id != KL_T_TEXT) {
        return kl_dp__binary(p, e->lexpr, "||", e->rexpr);
    }
    PgQuery__Node *sides[] = {e->lexpr, e->rexpr};
    bool bytes = t.id == KL_T_BYTES;
    kl_dp__puts(p, bytes ? "CAST((" : "kl_cat(CAST(");
    for (int i = 0; i < 2; i++) {
        bool text = !bytes && kl_dp__has_own_text(kl_dp__infer(p, sides[i]));
        kl_dp__puts(p, i == 0 ? "" : bytes ? " || " : " AS VARCHAR), CAST(");
        bool name = kl_pg_is_reg(kl_dp__infer(p, sides[!i])); /* a text beside it stays one */
        KL_TRY(text ? kl_dp__text(p, sides[i]) : name ? kl_dp__arg(p, sides[i]) : kl_dp__side(p, sides[i], sides[!i]));
    }
    kl_dp__puts(p, bytes ? ") AS BLOB)" : " AS VARCHAR))");
    return KL_OK;
}

static enum kl_rc arithmetic(struct kl_dp *p, PgQuery__AExpr *e, const char *op) {
    if (op[0] == '|') {
        return concat(p, e);
    }
    if (!strchr("+-*", op[0])) {
        return kl_dp__binary(p, e->lexpr, op, e->rexpr);
    }
    struct kl_type t = kl_dp__infer_op(p, e);
    if (t.id == KL_T_DECIMAL && is_exact(kl_dp__infer(p, e->lexpr)) && is_exact(kl_dp__infer(p, e->rexpr))) {
        return decimals(p, e, op, t);
    }
    if (is_float(t)) { /* DuckDB's operators do not report overflow or underflow */
        const char *additive = op[0] == '+' ? "kl_add" : "kl_sub";
        return call_with(p, op[0] == '*' ? "kl_mul" : additive, e, t, t);
    }
    return op[0] == '*' ? kl_dp__binary(p, e->lexpr, op, e->rexpr) : plus(p, e, op, t);
}

static enum kl_rc call2(struct kl_dp *p, PgQuery__AExpr *e, const struct operator* o) {
    return kl_dp__print(p, "%s(%a, %a)", o->print, e->lexpr, e->rexpr);
}

static enum kl_rc regex(struct kl_dp *p, PgQuery__AExpr *e, bool negate, bool fold) {
    PgQuery__Node flags, *args[3] = {e->lexpr, e->rexpr, &flags};
    PgQuery__AConst constant;
    PgQuery__String text;
    pg_query__node__init(&flags);
    pg_query__a__const__init(&constant);
    pg_query__string__init(&text);
    text.sval = (char *)"i";
    constant.val_case = PG_QUERY__A__CONST__VAL_SVAL;
    constant.sval = &text;
    flags.node_case = PG_QUERY__NODE__NODE_A_CONST;
    flags.a_const = &constant;
    kl_dp__puts(p, negate ? "(NOT " : "(");
    KL_TRY(kl_dp__native(p, "regexp_like", args, fold ? 3 : 2, e->location));
    kl_dp__puts(p, ")");
    return KL_OK;
}

static enum kl_rc json(struct kl_dp *p, PgQuery__AExpr *e, const char *name) {
    PgQuery__Node *args[KL_DUCK_NATIVE_ARGS] = {e->lexpr, e->rexpr};
    size_t n = 2;
    bool any = strcmp(name, "?|") == 0, all = strcmp(name, "?&") == 0;
    const PgQuery__AArrayExpr *keys =
        e->rexpr->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR ? e->rexpr->a_array_expr : NULL;
    bool list = is_list(p, e->rexpr), open = kl_dp__is_open(p, e->rexpr);
    uint8_t right = kl_dp__infer(p, e->rexpr).id;
    bool unknown = right == KL_T_NULL && !open && !list; /* only DuckDB knows whether it is an array */
    bool removes_keys = strcmp(name, "-") == 0 && (list || unknown || right == KL_T_JSON);
    if (removes_keys) {
        name = ":json_delete_keys";
    }
    if (keys && (any || all) && keys->n_elements > 0 && keys->n_elements < KL_DUCK_NATIVE_ARGS) {
        memcpy(args + 1, keys->elements, keys->n_elements * sizeof(*args));
        n = keys->n_elements + 1;
        name = any ? "?|*" : "?&*";
    } else if (removes_keys && unknown) {
        args[1] = kl_pg__call_node(p->arena, "to_json", e->rexpr, e->rexpr, e->location);
        KL_TRY(args[1] ? KL_OK : kl_dp__nomem(p));
        args[1]->func_call->n_args = 1;
    } else if (list && !open && (any || all || removes_keys || name[0] == '#')) {
        /* the function reads an array from JSON */
        args[1] = kl_pg__cast_node(p->arena, e->rexpr, "json");
        KL_TRY(args[1] ? KL_OK : kl_dp__nomem(p));
    } else if (keys) {
        return kl_dp__no_operator(p, name, e->location);
    }
    return kl_dp__native(p, name, args, n, e->location);
}

static enum kl_rc vectors(struct kl_dp *p, PgQuery__AExpr *e, const char *call) {
    PgQuery__Node *args[2] = {e->lexpr, e->rexpr};
    if (is_tsquery(kl_dp__infer_op(p, e))) {
        return kl_dp__native(p, "<->", args, 2, e->location);
    }
    PgQuery__FuncCall f = PG_QUERY__FUNC_CALL__INIT;
    f.args = args;
    f.n_args = 2;
    f.location = e->location;
    return kl_dp__expand(p, &f, call);
}

static enum kl_rc unary_op(struct kl_dp *p, PgQuery__AExpr *e, const char *name) {
    for (size_t i = 0; name && i < KL_LEN(unary); i++) {
        if (strcmp(unary[i].name, name) == 0 && unary[i].how == NATIVE) {
            return kl_dp__native(p, unary[i].print, &e->rexpr, 1, e->location);
        }
        if (strcmp(unary[i].name, name) == 0) {
            kl_buf_printf(p->out, unary[i].how == CALL ? "%s(" : "(%s ", unary[i].print);
            KL_TRY(kl_dp__expr(p, e->rexpr));
            kl_dp__puts(p, ")");
            return KL_OK;
        }
    }
    return kl_dp__no_operator(p, name, e->location);
}

/* json - key, json || json and comparisons; an open text beside one is another. */
static bool is_json_pair(struct kl_dp *p, PgQuery__AExpr *e, bool minus) {
    bool l = kl_dp__infer(p, e->lexpr).id == KL_T_JSON;
    bool r = kl_dp__infer(p, e->rexpr).id == KL_T_JSON;
    return minus ? l : (l || r) && (l || kl_dp__is_open(p, e->lexpr)) && (r || kl_dp__is_open(p, e->rexpr));
}

/* One of two arrays. A text of open type is read as an array like the other. */
static enum kl_rc array_beside(struct kl_dp *p, PgQuery__Node *n, const PgQuery__Node *other) {
    if (!kl_dp__is_open(p, n)) {
        return kl_dp__expr(p, n);
    }
    struct kl_type t = kl_dp__infer_element(p, other);
    if (t.id == KL_T_NULL && other->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR && other->a_array_expr->n_elements) {
        t = kl_dp__infer(p, other->a_array_expr->elements[0]);
        t = t.id == KL_T_DECIMAL ? KL_TYPE(DOUBLE) : t; /* the others may have more digits */
    }
    return kl_dp__array_text(p, n, t);
}

/* An array beside a text of open type, which holds another. */
static bool is_array_and_text(const struct kl_dp *p, const PgQuery__Node *array, const PgQuery__Node *text) {
    return kl_dp__is_open(p, text) && !kl_pg__is_null(text) &&
           (kl_dp__is_array(array) || kl_pg_is_array(kl_dp__infer(p, array)));
}

static enum kl_rc compare_arrays(struct kl_dp *p, PgQuery__AExpr *e, const char *comparison) {
    kl_dp__puts(p, "(");
    KL_TRY(array_beside(p, e->lexpr, e->rexpr));
    kl_buf_printf(p->out, " %s ", comparison);
    KL_TRY(array_beside(p, e->rexpr, e->lexpr));
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* @>, <@ and && of arrays. DuckDB's list_has_all passes over a NULL, which no array contains. */
static enum kl_rc compare_sets(struct kl_dp *p, PgQuery__AExpr *e, const char *name) {
    PgQuery__Node *whole = name[0] == '<' ? e->rexpr : e->lexpr, *part = name[0] == '<' ? e->lexpr : e->rexpr;
    bool any = name[0] == '&';
    kl_dp__puts(p, any ? "list_has_any(" : "list_transform([struct_pack(w := ");
    KL_TRY(array_beside(p, whole, part));
    kl_dp__puts(p, any ? ", " : ", p := ");
    KL_TRY(array_beside(p, part, whole));
    kl_dp__puts(p, any ? ")"
                       : ")], lambda kl_s: CASE WHEN kl_s['w'] IS NOT NULL THEN list_has_all(kl_s['w'], kl_s['p']) AND "
                         "list_count(kl_s['p']) = len(kl_s['p']) END)[1]");
    return KL_OK;
}

static enum kl_rc op(struct kl_dp *p, PgQuery__AExpr *e) {
    const char *name = kl_dp__operator_name(e->name, e->n_name);
    if (!e->lexpr) {
        return unary_op(p, e, name);
    }
    bool sets = name && (strcmp(name, "@>") == 0 || strcmp(name, "<@") == 0 || strcmp(name, "&&") == 0);
    if (sets && (is_list(p, e->lexpr) || is_list(p, e->rexpr))) {
        return compare_sets(p, e, name);
    }
    bool two = name && (strcmp(name, "-") == 0 || strcmp(name, "||") == 0);
    if (two && is_json_pair(p, e, name[0] == '-')) {
        return json(p, e, name[0] == '-' ? "-" : ":json_concat");
    }
    const char *comparison = kl_dp__comparison(e->name, e->n_name);
    if (comparison && kl_dp__is_row_pair(e->lexpr, e->rexpr)) {
        return kl_dp__rows(p, e->lexpr->row_expr, comparison, e->rexpr->row_expr);
    }
    if (e->lexpr->node_case == PG_QUERY__NODE__NODE_ROW_EXPR && e->rexpr->node_case == PG_QUERY__NODE__NODE_SUB_LINK &&
        e->rexpr->sub_link->sub_link_type == PG_QUERY__SUB_LINK_TYPE__EXPR_SUBLINK && comparison) {
        return kl_dp__row_beside(p, e->lexpr->row_expr, comparison, e->rexpr->sub_link);
    }
    if (comparison && (is_array_and_text(p, e->lexpr, e->rexpr) || is_array_and_text(p, e->rexpr, e->lexpr))) {
        return compare_arrays(p, e, comparison);
    }
    if (comparison && is_json_pair(p, e, false)) {
        kl_dp__puts(p, "(");
        KL_TRY(json(p, e, ":json_compare"));
        return kl_dp__print(p, " %s 0)", comparison);
    }
    for (size_t i = 0; name && i < KL_LEN(operators); i++) {
        const struct operator* o = & operators[i];
        if (strcmp(o->name, name) != 0) {
            continue;
        }
        switch (o->how) {
        case INFIX:
        case PLUS:
            return arithmetic(p, e, o->print);
        case DIVISION:
            return division(p, e, o->print);
        case NATIVE:
            return kl_dp__native(p, o->print, (PgQuery__Node *[]){e->lexpr, e->rexpr}, 2, e->location);
        case JSON:
            return json(p, e, o->name);
        case VECTORS:
            return vectors(p, e, o->print);
        case REGEX:
        case NOT_REGEX:
        case REGEX_I:
        case NOT_REGEX_I:
            return regex(
                p, e, o->how == NOT_REGEX || o->how == NOT_REGEX_I, o->how == REGEX_I || o->how == NOT_REGEX_I);
        default:
            return call2(p, e, o);
        }
    }
    if (name && strcmp(name, "@@") == 0) {
        return kl_dp__search(p, name, e->lexpr, e->rexpr, e->location);
    }
    PgQuery__Node *args[2] = {e->lexpr, e->rexpr};
    return name && kl_dp__has_native(name, 2) ? kl_dp__native(p, name, args, 2, e->location)
                                              : kl_dp__no_operator(p, name, e->location);
}

/* ---- the other forms of A_Expr ---- */

static bool is_negated(const PgQuery__AExpr *e) {
    const char *name = kl_dp__operator_name(e->name, e->n_name);
    return name && (name[0] == '!' || strcmp(name, "<>") == 0);
}

/* PostgreSQL's default escape is the backslash, DuckDB has none. `a LIKE b ESCAPE c` arrives as a
 * call of like_escape. */
static enum kl_rc like(struct kl_dp *p, PgQuery__AExpr *e, const char *word) {
    PgQuery__Node *pattern = e->rexpr, *escape = NULL;
    if (pattern && pattern->node_case == PG_QUERY__NODE__NODE_FUNC_CALL && pattern->func_call->n_funcname == 2 &&
        pattern->func_call->n_args == 2 && strcmp(kl_pg__string(pattern->func_call->funcname[1]), "like_escape") == 0) {
        escape = pattern->func_call->args[1];
        pattern = pattern->func_call->args[0];
    }
    kl_dp__puts(p, "(");
    KL_TRY(kl_dp__arg(p, e->lexpr));
    kl_buf_printf(p->out, is_negated(e) ? " NOT %s " : " %s ", word);
    KL_TRY(kl_dp__arg(p, pattern));
    const char *text = kl_pg__text_const(pattern);
    if (escape) {
        kl_dp__puts(p, " ESCAPE ");
        KL_TRY(kl_dp__arg(p, escape));
    } else if (!text || strchr(text, '\\')) {
        kl_dp__puts(p, " ESCAPE '\\'");
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* ~~ is LIKE, and ~~* ILIKE. */
static enum kl_rc op_or_like(struct kl_dp *p, PgQuery__AExpr *e) {
    const char *name = e->lexpr ? kl_dp__operator_name(e->name, e->n_name) : NULL;
    PgQuery__AExprKind kind = name ? kl_sql__operator_kind(name) : PG_QUERY__A__EXPR__KIND__AEXPR_OP;
    return kind == PG_QUERY__A__EXPR__KIND__AEXPR_LIKE    ? like(p, e, "LIKE")
           : kind == PG_QUERY__A__EXPR__KIND__AEXPR_ILIKE ? like(p, e, "ILIKE")
                                                          : op(p, e);
}

static enum kl_rc similar(struct kl_dp *p, PgQuery__AExpr *e) {
    PgQuery__FuncCall *f =
        e->rexpr && e->rexpr->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? e->rexpr->func_call : NULL;
    if (!f || f->n_args < 1 || f->n_args > 2) {
        return kl_dp__refuse(p, e->location, "this form of SIMILAR TO");
    }
    PgQuery__Node *args[3] = {e->lexpr, f->args[0], f->n_args > 1 ? f->args[1] : NULL};
    kl_dp__puts(p, is_negated(e) ? "(NOT " : "(");
    KL_TRY(kl_dp__native(p, "similar_to", args, f->n_args + 1, e->location));
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Prints the left operand of e as IN or NOT IN the n values. */
static enum kl_rc in_values(struct kl_dp *p, PgQuery__AExpr *e, PgQuery__Node **values, size_t n, bool negate) {
    PgQuery__Node *x = e->lexpr;
    struct kl_type t = kl_dp__infer(p, x);
    if (kl_dp__is_row_pair(x, values[0]) || kl_dp__is_uid(x) || kl_compares_as_jsonb(t, kl_dp__infer(p, values[0]))) {
        return kl_dp__each(p, x, negate ? "<>" : "=", values, n, negate);
    }
    kl_dp__puts(p, "(");
    bool rounds = t.id == KL_T_FLOAT && kl_sql__is_in_constants(e);
    KL_TRY(kl_dp__repeated(p, x, n));
    kl_dp__puts(p, negate ? " NOT IN (" : " IN (");
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : "");
        if (rounds && is_exact(kl_dp__infer(p, values[i]))) { /* DuckDB's direct cast of a decimal is less accurate */
            KL_TRY(kl_dp__print(p, "CAST(CAST(%e AS DOUBLE) AS FLOAT)", values[i]));
        } else {
            KL_TRY(right_operand(p, values[i], x, t));
        }
    }
    kl_dp__puts(p, "))");
    return KL_OK;
}

static enum kl_rc in_list(struct kl_dp *p, PgQuery__AExpr *e) {
    if (e->rexpr->node_case != PG_QUERY__NODE__NODE_LIST) {
        return kl_dp__refuse(p, e->location, "this form of IN");
    }
    return in_values(p, e, e->rexpr->list->items, e->rexpr->list->n_items, is_negated(e));
}

static enum kl_rc between_pair(struct kl_dp *p, PgQuery__Node *x, PgQuery__Node *lo, PgQuery__Node *hi) {
    kl_dp__puts(p, "(");
    if (kl_dp__is_row_pair(x, lo) && kl_dp__is_row_pair(x, hi)) {
        KL_TRY(kl_dp__rows(p, x->row_expr, ">=", lo->row_expr));
        kl_dp__puts(p, " AND ");
        KL_TRY(kl_dp__rows(p, x->row_expr, "<=", hi->row_expr));
        kl_dp__puts(p, ")");
        return KL_OK;
    }
    struct kl_type t = kl_dp__infer(p, x);
    KL_TRY(kl_dp__repeated(p, x, 2));
    kl_dp__puts(p, " BETWEEN ");
    KL_TRY(right_operand(p, lo, x, t));
    kl_dp__puts(p, " AND ");
    KL_TRY(right_operand(p, hi, x, t));
    kl_dp__puts(p, ")");
    return KL_OK;
}

static enum kl_rc between(struct kl_dp *p, PgQuery__AExpr *e, bool negate, bool symmetric) {
    if (e->rexpr->node_case != PG_QUERY__NODE__NODE_LIST || e->rexpr->list->n_items != 2) {
        return kl_dp__refuse(p, e->location, "this form of BETWEEN");
    }
    PgQuery__Node **bounds = e->rexpr->list->items;
    kl_dp__puts(p, negate ? "(NOT (" : "((");
    KL_TRY(between_pair(p, e->lexpr, bounds[0], bounds[1]));
    if (symmetric) {
        kl_dp__puts(p, " OR ");
        KL_TRY(between_pair(p, e->lexpr, bounds[1], bounds[0]));
    }
    kl_dp__puts(p, "))");
    return KL_OK;
}

/* x LIKE ANY (ARRAY[a, b]) and the like: one after the other. */
static enum kl_rc any_element(struct kl_dp *p, PgQuery__AExpr *e, bool all) {
    PgQuery__AArrayExpr *a = e->rexpr->a_array_expr;
    PgQuery__AExpr one = *e;
    one.kind = kl_sql__operator_kind(kl_dp__operator_name(e->name, e->n_name));
    kl_dp__puts(p, "(");
    for (size_t i = 0; i < a->n_elements; i++) {
        one.rexpr = a->elements[i];
        kl_dp__puts(p, i == 0 ? "" : all ? " AND " : " OR ");
        KL_TRY(kl_dp__a_expr(p, &one));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Prints ANY or ALL over an array. `test` is the condition for the left operand kl_s['x'] and the element kl_p. The
 * result is NULL if no element decides it and the condition is NULL for one. */
static enum kl_rc test_elements(struct kl_dp *p, PgQuery__AExpr *e, const char *test, bool all) {
    const char *decides = all ? "FALSE" : "TRUE";
    bool text = kl_dp__is_open(p, e->rexpr) || kl_dp__infer(p, e->rexpr).id == KL_T_JSON;
    KL_TRY(kl_dp__print(p, "list_transform(list_transform([struct_pack(x := %a, p := ", e->lexpr));
    KL_TRY(text ? kl_dp__array_text(p, e->rexpr, KL_TYPE(TEXT)) : kl_dp__expr(p, e->rexpr));
    return kl_dp__print(p,
        ")], lambda kl_s: list_transform(kl_s['p'], lambda kl_p: %s)), lambda kl_l: "
        "CASE WHEN list_contains(kl_l, %s) THEN %s WHEN list_count(kl_l) = len(kl_l) THEN NOT %s END)[1]",
        test, decides, decides, decides);
}

/* Prints x LIKE ANY (array) for an array that is not a constructor. */
static enum kl_rc any_pattern(struct kl_dp *p, PgQuery__AExpr *e, bool all) {
    const char *name = kl_dp__operator_name(e->name, e->n_name);
    PgQuery__AExprKind kind = name ? kl_sql__operator_kind(name) : PG_QUERY__A__EXPR__KIND__AEXPR_OP;
    if (kind != PG_QUERY__A__EXPR__KIND__AEXPR_LIKE && kind != PG_QUERY__A__EXPR__KIND__AEXPR_ILIKE) {
        return kl_dp__no_operator(p, name, e->location);
    }
    char *test = kl_arena_printf(p->arena, "kl_s['x'] %s%s kl_p ESCAPE '\\'", is_negated(e) ? "NOT " : "",
        kind == PG_QUERY__A__EXPR__KIND__AEXPR_LIKE ? "LIKE" : "ILIKE");
    return test ? test_elements(p, e, test, all) : kl_dp__nomem(p);
}

/* x = ANY ('{1,2}'), without a subquery: it may stand where none can. t KL_T_NULL: the array is a list already. */
static enum kl_rc in_array_text(struct kl_dp *p, PgQuery__AExpr *e, struct kl_type t, bool negate) {
    static const char *const parts[] = {"(CASE WHEN len(", ") = 0 THEN FALSE ELSE list_contains(", ", ",
        ") OR CASE WHEN ", " IS NULL OR list_count(", ") < len(", ") THEN NULL ELSE FALSE END END)"};
    static const char what[] = "aaxxaa"; /* the array or x, between the parts */
    kl_dp__puts(p, negate ? "(NOT " : "(");
    for (size_t i = 0; i < KL_LEN(parts); i++) {
        kl_dp__puts(p, parts[i]);
        if (what[i]) {
            KL_TRY(what[i] == 'x'      ? kl_dp__expr(p, e->lexpr)
                   : t.id == KL_T_NULL ? kl_dp__expr(p, e->rexpr)
                                       : kl_dp__array_text(p, e->rexpr, t));
        }
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Prints `x op ANY (array)` or `x op ALL (array)` for a jsonb value x. */
static enum kl_rc any_jsonb(struct kl_dp *p, PgQuery__AExpr *e, const char *op, bool all) {
    char compare[64];
    KL_TRY(kl_dp__native_name(p, ":json_compare", "tt", compare, sizeof(compare)));
    char *test = kl_arena_printf(p->arena, "%s(CAST(kl_s['x'] AS VARCHAR), CAST(kl_p AS VARCHAR)) %s 0", compare, op);
    return test ? test_elements(p, e, test, all) : kl_dp__nomem(p);
}

/* x = ANY (array): an array parameter or text takes the type of x. */
static enum kl_rc any_array(struct kl_dp *p, PgQuery__AExpr *e, const char *word) {
    const char *cmp = kl_dp__comparison(e->name, e->n_name);
    bool all = word[1] == 'L', in = cmp && strcmp(cmp, all ? "<>" : "=") == 0;
    bool listed = e->rexpr->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR && e->rexpr->a_array_expr->n_elements > 0;
    if (!cmp) {
        return listed ? any_element(p, e, all) : any_pattern(p, e, all);
    }
    if (listed) {
        PgQuery__AArrayExpr *a = e->rexpr->a_array_expr;
        return in ? in_values(p, e, a->elements, a->n_elements, all)
                  : kl_dp__each(p, e->lexpr, cmp, a->elements, a->n_elements, all);
    }
    bool open = kl_dp__is_open(p, e->rexpr) || kl_dp__infer(p, e->rexpr).id == KL_T_JSON;
    struct kl_type t = kl_dp__infer(p, e->lexpr);
    if (kl_compares_as_jsonb(t, KL_TYPE(NULL))) {
        return any_jsonb(p, e, cmp, all);
    }
    if (t.id == KL_T_DECIMAL) { /* elements are not rounded to the scale of x */
        int scale = KL_MAX(t.scale, KL_MIN(38 - (t.precision - t.scale), 18));
        t = (struct kl_type){.id = KL_T_DECIMAL, .precision = 38, .scale = (uint8_t)scale};
    }
    if (in && open && t.id != KL_T_NULL) {
        return in_array_text(p, e, t, all);
    }
    if (in && p->reads_catalog && p->doubled == 0 && !open && !kl_dp__has_subquery(e->rexpr) &&
        !kl_dp__is_open(p, e->lexpr)) {
        p->doubled++;
        enum kl_rc rc = in_array_text(p, e, KL_TYPE(NULL), all);
        p->doubled--;
        return rc;
    }
    /* A NULL array makes the result NULL, as a single NULL element does. */
    KL_TRY(kl_dp__print(p, "(%e %s %s(SELECT unnest(coalesce(", e->lexpr, cmp, word));
    if (open) {
        KL_TRY(kl_dp__array_text(p, e->rexpr, t));
    } else {
        KL_TRY(kl_dp__expr(p, e->rexpr));
    }
    kl_dp__puts(p, ", [NULL]))))");
    return KL_OK;
}

/* DuckDB's nullif is a macro that has its first argument twice. Where some are inside each other that argument is the
 * element of a list, which is there once: else thirty of them are a billion. */
static enum kl_rc nullif(struct kl_dp *p, PgQuery__AExpr *e) {
    struct kl_type t = kl_dp__infer_op(p, e);
    if (t.id == KL_T_JSON && kl_compares_as_jsonb(t, kl_dp__infer(p, e->rexpr))) {
        return json(p, e, ":jsonb_nullif");
    }
    bool decimal = t.id == KL_T_DECIMAL, once = p->nullifs >= KL_DP_MAX_DOUBLED;
    kl_dp__puts(p, decimal ? "CAST(" : "");
    kl_dp__puts(p, once ? "list_extract(list_filter([" : "nullif(");
    p->nullifs++;
    enum kl_rc rc = kl_dp__expr(p, e->lexpr);
    p->nullifs--;
    KL_TRY(rc);
    kl_dp__puts(p, once ? "], lambda kl_x: kl_x IS DISTINCT FROM (" : ", ");
    KL_TRY(right_operand(p, e->rexpr, e->lexpr, kl_dp__infer(p, e->lexpr)));
    kl_dp__puts(p, once ? ")), 1)" : ")");
    if (decimal) {
        kl_dp__close_cast(p, t);
    }
    return KL_OK;
}

enum kl_rc kl_dp__a_expr(struct kl_dp *p, PgQuery__AExpr *e) {
    KL_TRY(kl_dp__check_comparable(p, (PgQuery__Node *[]){e->lexpr, e->rexpr}, 2));
    switch (e->kind) {
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP:
        return op_or_like(p, e);
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ANY:
        return any_array(p, e, "ANY");
    case PG_QUERY__A__EXPR__KIND__AEXPR_OP_ALL:
        return any_array(p, e, "ALL");
    case PG_QUERY__A__EXPR__KIND__AEXPR_DISTINCT:
        return kl_dp__binary(p, e->lexpr, "IS DISTINCT FROM", e->rexpr);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_DISTINCT:
        return kl_dp__binary(p, e->lexpr, "IS NOT DISTINCT FROM", e->rexpr);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NULLIF:
        return nullif(p, e);
    case PG_QUERY__A__EXPR__KIND__AEXPR_IN:
        return in_list(p, e);
    case PG_QUERY__A__EXPR__KIND__AEXPR_LIKE:
        return like(p, e, "LIKE");
    case PG_QUERY__A__EXPR__KIND__AEXPR_ILIKE:
        return like(p, e, "ILIKE");
    case PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN:
        return between(p, e, false, false);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN:
        return between(p, e, true, false);
    case PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN_SYM:
        return between(p, e, false, true);
    case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN_SYM:
        return between(p, e, true, true);
    case PG_QUERY__A__EXPR__KIND__AEXPR_SIMILAR:
        return similar(p, e);
    default:
        return kl_dp__refuse(p, e->location, "this expression");
    }
}
