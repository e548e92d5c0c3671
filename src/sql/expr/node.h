/* Internals shared by the expression builders in expr/ and func/: the node structure, and helpers for implementing
 * operators and functions. */
#ifndef KL_SQL_EXPR_NODE_H
#define KL_SQL_EXPR_NODE_H

#include "sql/expr/expr.h"
#include "sql/lex/lex.h"

#define KL_EXPR_MAX_DEPTH KL_SQL_MAX_DEPTH
#define KL_EXPR_CAST_TRY 1
#define KL_EXPR_CAST_ASSIGN 2

/* Returns true if the type is tsvector. */
static inline bool kl_expr__is_tsvector(struct kl_type t) { return t.id == KL_T_TSVECTOR; }

enum kl_expr_kind {
    KL_EXPR_KIND_CONST,
    KL_EXPR_KIND_PARAM,
    KL_EXPR_KIND_SLOT,
    KL_EXPR_KIND_RESULT,   /* result of an aggregate or window function; reads ev->results[index] */
    KL_EXPR_KIND_OP,       /* operator with one or two arguments; op is an enum kl_expr_opcode */
    KL_EXPR_KIND_CMP,      /* comparison; `op` is the operator and `cmp` the comparison function */
    KL_EXPR_KIND_LOGIC,    /* AND, OR or NOT; op is an enum kl_expr_bool */
    KL_EXPR_KIND_IS,       /* IS test; op is an enum kl_expr_test */
    KL_EXPR_KIND_DISTINCT, /* IS DISTINCT FROM, or IS NOT DISTINCT FROM if `negate` is set; compares with `cmp` */
    KL_EXPR_KIND_IN,       /* args[0] IN (args[1], ...); cmps[i] compares args[0] with args[i + 1] */
    KL_EXPR_KIND_BETWEEN,  /* args are the value, low and high; cmps[0] and cmps[1] compare with the bounds */
    /* row comparison (op is <, <=, > or >=); args are left/right pairs, and cmps[i] compares pair i */
    KL_EXPR_KIND_ROWS,
    KL_EXPR_KIND_LIKE,  /* args: value, pattern and optional escape; `negate` means NOT, `fold` ignores case */
    KL_EXPR_KIND_REGEX, /* args: value and pattern; `negate` means NOT, `fold` ignores case */
    KL_EXPR_KIND_CAST,  /* op is KL_EXPR_CAST_TRY, KL_EXPR_CAST_ASSIGN or 0 */
    /* args are an optional operand, (condition, result) pairs, and an optional ELSE value. cmps[i] compares the operand
     * with condition i. */
    KL_EXPR_KIND_CASE,
    KL_EXPR_KIND_CALL, /* call of the function in the `func` field */
    /* Subquery of a policy. index selects it from the plan's subqueries, and args are the outer values that it
     * references. */
    KL_EXPR_KIND_SUBQUERY,
    KL_EXPR_KIND_QUERY,       /* subquery that is not part of a policy; uses the `query` field */
    KL_EXPR_KIND_OUTER_PARAM, /* value from an enclosing query; reads ev->outer_params[index] */
};

enum kl_expr_flag {
    KL_EXPR_NULLABLE = 1,
    KL_EXPR_VOLATILE = 2,  /* may have a different value at each evaluation */
    KL_EXPR_ROW = 4,       /* reads the current row */
    KL_EXPR_STATEMENT = 8, /* reads statement state: parameters, the clock or the session */
    KL_EXPR_SUBQUERY = 16, /* contains a subquery of a policy */
    /* reads a value from an enclosing query, which may differ in each run of the subquery; set with
     * KL_EXPR_STATEMENT */
    KL_EXPR_OUTER_PARAM = 32,
    KL_EXPR_QUERY = 64, /* contains a subquery of the statement, which requires ev->joins; set with KL_EXPR_STATEMENT */
};

enum kl_expr_opcode {
    KL_OP_NONE, /* not a natively supported operator */
    KL_OP_ADD,
    KL_OP_SUB,
    KL_OP_MUL,
    KL_OP_DIV,
    KL_OP_MOD,
    KL_OP_POW,
    KL_OP_NEG,
    KL_OP_PLUS,
    KL_OP_CONCAT,
    KL_OP_EQ,
    KL_OP_NE,
    KL_OP_LT,
    KL_OP_LE,
    KL_OP_GT,
    KL_OP_GE,
    KL_OP_LIKE,
    KL_OP_NOT_LIKE,
    KL_OP_ILIKE,
    KL_OP_NOT_ILIKE,
    KL_OP_REGEX,
    KL_OP_NOT_REGEX,
    KL_OP_IREGEX,
    KL_OP_NOT_IREGEX,
    KL_OP_JSON_GET,
    KL_OP_JSON_TEXT,
    KL_OP_JSON_HAS,
    KL_OP_JSON_PATH,
    KL_OP_JSON_PATH_TEXT,
    KL_OP_JSON_CONTAINS,
    KL_OP_JSON_CONTAINED,
    KL_OP_JSON_HAS_ANY,
    KL_OP_JSON_HAS_ALL,
    KL_OP_JSON_DELETE_PATH,
};

typedef enum kl_rc kl_expr_eval_fn(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err);
/* Compares two non-NULL values, and returns a negative number, zero or a positive number. */
typedef int kl_expr_cmp_fn(const struct kl_val *a, const struct kl_val *b);

struct kl_func;
struct kl_expr_set;
struct kl_expr {
    kl_expr_eval_fn *eval;
    /* the node's actual evaluation function, if `eval` is a wrapper; see wrapper.h */
    kl_expr_eval_fn *rest;
    struct kl_expr **args;
    uint32_t n_args;
    uint32_t size; /* number of nodes that one evaluation may visit, counting a shared node once per use */
    uint16_t depth;
    uint8_t kind, flags;
    struct kl_type type;
    int position; /* for an untyped literal: its position in the statement, or 0 if unknown */
    uint8_t op;
    bool negate, fold, has_operand, has_else;
    bool in_policy;               /* whether the node is part of a policy's condition; copied from the builder */
    struct kl_time_settings time; /* copied from the builder */
    struct kl_expr_set *set;      /* sorted values of an IN list of constants (expr_in.c) */
    /* The condition of ANY or ALL over an array. It reads a private row: the left operand and one element. */
    const struct kl_expr *element_test;
    const struct kl_user_type *domain; /* the domain of the result, for pg_typeof and CREATE TABLE AS, or NULL */
    union {
        struct kl_val value; /* the constant of a KL_EXPR_KIND_CONST node */
        unsigned index; /* for SLOT, PARAM, SUBQUERY and OUTER_PARAM nodes: index of the column, value or subquery */
        kl_expr_cmp_fn *cmp;               /* comparison function of a CMP or DISTINCT node */
        kl_expr_cmp_fn **cmps;             /* comparison functions of an IN, BETWEEN, ROWS or CASE node */
        const struct kl_func *func;        /* the function that a KL_EXPR_KIND_CALL node calls */
        const struct kl_expr_query *query; /* the subquery of a KL_EXPR_KIND_QUERY node (plan/step.h) */
    };
};

/* ---- building blocks (expr.c) ---- */
/* Creates a node with a copy of the argument array. Its flags, nullability and depth are derived from the arguments. */
enum kl_rc kl_expr__node(struct kl_expr_builder *b, enum kl_expr_kind kind, struct kl_type type,
    struct kl_expr *const *args, size_t n, struct kl_expr **ret, struct kl_err *err);
/* Completes a node by constant folding, and returns the node to use. An immutable node over constants is replaced by
 * its value, unless evaluating it fails; then it stays, so that the error is raised only if it is evaluated at run
 * time. A strict node with a row-independent NULL argument yields NULL without evaluating its other arguments, so they
 * cannot fail. */
struct kl_expr *kl_expr__finish(struct kl_expr_builder *b, struct kl_expr *e);
/* Returns true if e is NULL whenever its argument i is NULL. Considers only node kinds that evaluate all of their
 * arguments. */
bool kl_expr__is_strict(const struct kl_expr *e, uint32_t i);
/* Returns the builder's CPU budget for constant folding, initializing it on first use. */
struct kl_steps *kl_expr__folding(struct kl_expr_builder *b);
/* Returns true if e is a constant. */
static inline bool kl_expr__is_const(const struct kl_expr *e) { return e->kind == KL_EXPR_KIND_CONST; }
/* Returns true if e is an untyped literal or parameter. */
static inline bool kl_expr__is_unknown(const struct kl_expr *e) { return e->type.id == KL_T_NULL; }
/* Returns true for a JSON parameter, which is how HTTP clients send arrays. */
static inline bool kl_expr__is_json_param(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_PARAM && e->type.id == KL_T_JSON;
}
/* Replaces *e with a call of an internal function whose only argument is *e. */
enum kl_rc kl_expr__wrap(struct kl_expr_builder *b, const struct kl_func *f, kl_expr_eval_fn *eval, struct kl_type type,
    struct kl_expr **e, struct kl_err *err);
/* Returns the opcode for an operator's spelling, or KL_OP_NONE if it is not supported natively. */
enum kl_expr_opcode kl_expr__opcode(struct kl_slice op);
/* Returns the spelling of an opcode as a static string. */
const char *kl_expr__op_text(unsigned op);

/* ---- coercion (expr_cast.c) ---- */
/* Converts *e to type `to`. An untyped literal is parsed, and an untyped parameter is cast once per statement. Every
 * context checks the labels of an enum.
 *
 *   KL_CAST_IMPLICIT   ignores the modifier, and the scale of a decimal; the caller has checked that the types match
 *   KL_CAST_ASSIGN     applies the modifier, and rejects a string that is too long
 *   KL_CAST_EXPLICIT   applies the modifier, and truncates such a string */
enum kl_rc kl_expr_convert(struct kl_expr_builder *b, struct kl_expr **e, struct kl_type to, enum kl_cast context,
    int position, struct kl_err *err);
/* Converts *e to BPCHAR, with its trailing spaces, if it is CHAR(n) or an array of it. */
enum kl_rc kl_expr_pad(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err);
/* Returns KL_E_TYPE if a and b are different enums. `construct` is a name such as "CASE", or NULL for an operator. */
enum kl_rc kl_expr__check_enums(struct kl_type a, struct kl_type b, const char *construct, struct kl_err *err);
/* Calls kl_expr_convert with KL_CAST_IMPLICIT. */
enum kl_rc kl_expr__coerce(struct kl_expr_builder *b, struct kl_expr *e, struct kl_type to, int position,
    struct kl_expr **ret, struct kl_err *err);
/* Returns true if a cast to DECIMAL keeps the scale of each value, instead of rounding to the scale of its type. */
bool kl_expr__keeps_scale(const struct kl_expr *cast);
/* Finds the common type of n expressions, such as the results of CASE or COALESCE, and casts each of them in place.
 * `construct` names the construct in error messages, for example "CASE". */
enum kl_rc kl_expr__unify(struct kl_expr_builder *b, struct kl_expr **list, size_t n, const char *construct,
    int position, struct kl_type *ret, struct kl_err *err);
/* Coerces an untyped *e to BOOLEAN, and returns KL_E_TYPE if it has any other type than BOOLEAN. `construct` names the
 * clause or operator in the error message. */
enum kl_rc kl_expr__require_bool(
    struct kl_expr_builder *b, struct kl_expr **e, const char *construct, int position, struct kl_err *err);

/* ---- operator builders ---- */
/* Builds an arithmetic operator from KL_OP_ADD to KL_OP_PLUS. l is NULL for a unary operator. */
enum kl_rc kl_expr__arith(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, struct kl_err *err); /* defined in expr_arith.c */
/* Builds an arithmetic operator on dates, times or intervals. Sets *ret_match to false if no such operator applies to
 * the operands. */
enum kl_rc kl_expr__temporal(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, bool *ret_match, struct kl_err *err); /* defined in expr_time.c */
/* Builds the || operator for text or bytes. */
enum kl_rc kl_expr__concat(struct kl_expr_builder *b, struct kl_expr *l, struct kl_expr *r, int position,
    struct kl_expr **ret, struct kl_err *err);
/* Builds a comparison: =, <>, <, <=, > or >=. */
enum kl_rc kl_expr__compare(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, struct kl_err *err); /* defined in expr_cmp.c */
/* Builds a regular expression match: ~, !~, ~* or !~*. */
enum kl_rc kl_expr__regex(struct kl_expr_builder *b, bool negate, bool fold, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, struct kl_err *err); /* defined in expr_regex.c */
/* Returns KL_E_UNSUPPORTED if the pattern is a constant that uses unsupported syntax. */
enum kl_rc kl_expr__check_regex(
    struct kl_expr_builder *b, const struct kl_expr *pattern, unsigned flags, struct kl_err *err);
/* Reports that no operator, or no unique operator, exists for the operand types, and returns KL_E_TYPE. l is NULL for a
 * unary operator. */
enum kl_rc kl_expr__no_operator(
    unsigned op, const struct kl_expr *l, const struct kl_expr *r, int position, struct kl_err *err);
/* Finds the comparison function for two operands, coercing an untyped operand to the other's type, and
 * replacing both with their keys (key.h). */
enum kl_rc kl_expr__cmp_resolve(struct kl_expr_builder *b, enum kl_expr_opcode op, struct kl_expr **l,
    struct kl_expr **r, int position, kl_expr_cmp_fn **ret, struct kl_err *err);
/* Returns the type of the first typed expression in the list, or TEXT if there is none. An untyped left side of IN or
 * an untyped CASE operand takes this type. */
struct kl_type kl_expr__first_type(struct kl_expr *const *list, size_t n);
/* Frees the sorted values of IN lists that a statement built in ev->sets. Accepts NULL. */
void kl_expr__sets_free(struct kl_expr_set *sets);
/* Returns true if the comparison may involve the clock, so that evaluating it updates kl_eval.until_change_us. */
bool kl_expr__tracks_clock(const struct kl_expr *cmp);
/* Returns the comparison function for two types, or NULL if they are not comparable. */
kl_expr_cmp_fn *kl_expr__cmp_fn(struct kl_type a, struct kl_type b);

/* ---- numbers (expr_num.c) ---- */
struct kl_dec {
    __int128 v;
    int scale;
};
struct kl_dec kl_expr__to_dec(const struct kl_val *v); /* Converts an integer or decimal value to a struct kl_dec. */
double kl_expr__to_double(const struct kl_val *v);     /* Converts any numeric value to a double. */
/* Adds two decimals. Returns KL_E_TYPE if the integer part exceeds 38 digits. */
enum kl_rc kl_expr__dec_add(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err);
/* Multiplies two decimals. Returns KL_E_TYPE if the integer part exceeds 38 digits. */
enum kl_rc kl_expr__dec_mul(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err);
/* Divides a by b, rounding to `scale`. Returns KL_E_EXEC for division by zero, and KL_E_TYPE on overflow. */
enum kl_rc kl_expr__dec_quotient(struct kl_dec a, struct kl_dec b, int scale, struct kl_val *ret, struct kl_err *err);
/* Computes the remainder of a / b, with the sign of a. Returns KL_E_EXEC for division by zero. */
enum kl_rc kl_expr__dec_mod(struct kl_dec a, struct kl_dec b, struct kl_val *ret, struct kl_err *err);
/* Rounding modes: half away from zero, toward zero, up, and down. */
enum kl_dec_round { KL_DEC_NEAREST, KL_DEC_TRUNC, KL_DEC_CEIL, KL_DEC_FLOOR };
/* Rounds a decimal to `scale`, which may be negative. Returns KL_E_TYPE if the result exceeds 38 digits. */
enum kl_rc kl_expr__dec_round(
    struct kl_dec a, int scale, enum kl_dec_round mode, struct kl_val *ret, struct kl_err *err);
/* Reports that a value is out of range for the type, and returns KL_E_TYPE. */
enum kl_rc kl_expr__out_of_range(uint8_t type, struct kl_err *err);
/* Reports that a decimal result cannot be represented in 38 digits, and returns KL_E_TYPE. */
enum kl_rc kl_expr__too_many_digits(struct kl_err *err);
/* Reports a division by zero, and returns KL_E_EXEC. */
enum kl_rc kl_expr__div_zero(struct kl_err *err);
/* Applies +, -, *, / or % to two integers. Fails on division by zero, or if the result does not fit in `type`. */
enum kl_rc kl_expr__int_op(
    uint8_t type, enum kl_expr_opcode op, int64_t a, int64_t b, struct kl_val *ret, struct kl_err *err);
/* Applies +, -, * or / to two floating-point numbers, in the precision of `type`. Fails on overflow, underflow or
 * division by zero. */
enum kl_rc kl_expr__float_op(
    uint8_t type, enum kl_expr_opcode op, double a, double b, struct kl_val *ret, struct kl_err *err);
/* Returns KL_E_EXEC if a power of `base` is undefined or complex. The flags describe the exponent. */
enum kl_rc kl_expr__check_power(double base, bool is_negative, bool is_whole, struct kl_err *err);
/* Raises a to the power b. Fails as PostgreSQL does if the result is undefined, complex or out of range. */
enum kl_rc kl_expr__pow(double a, double b, double *ret, struct kl_err *err);

/* ---- intervals and the calendar (expr_time.c) ---- */
/* Returns true if comparing values of these types converts one of them from local time to UTC. */
bool kl_expr__mixes_zones(const struct kl_expr_builder *b, struct kl_type l, struct kl_type r);
/* Replaces a DATE or TIMESTAMP operand of a comparison with a DATETIME, which may be slightly out of range. */
enum kl_rc kl_expr__to_instant(struct kl_expr_builder *b, struct kl_expr **operand, struct kl_err *err);
/* Builds a TIMESTAMP that bounds the local times at or after the DATETIME `instant` from below, or, if is_upper is set,
 * those at or before it from above. */
enum kl_rc kl_expr__local_bound(
    struct kl_expr_builder *b, struct kl_expr *instant, bool is_upper, struct kl_expr **ret, struct kl_err *err);
/* Adds (KL_OP_ADD) or subtracts two intervals. Returns KL_E_TYPE on overflow. */
enum kl_rc kl_expr__interval_op(
    enum kl_expr_opcode op, struct kl_interval a, struct kl_interval b, struct kl_val *ret, struct kl_err *err);
/* Multiplies an interval by `factor`, or divides it if `divide` is set. Fails on overflow or division by zero. */
enum kl_rc kl_expr__interval_scale(
    struct kl_interval a, double factor, bool divide, struct kl_val *ret, struct kl_err *err);

/* ---- text (like.c, func_text.c) ---- */
struct kl_like {
    struct kl_slice pattern;
    struct kl_slice escape; /* bytes of the escape character, or empty if there is none */
    bool fold;
};
/* Sets *ret to whether the text matches the LIKE pattern. The work is charged to ev->steps. */
enum kl_rc kl_expr__like_match(
    const struct kl_like *l, struct kl_slice text, struct kl_eval *ev, bool *ret, struct kl_err *err);
/* Coerces both operands of a pattern operator to TEXT. Reports that the operator does not exist if either has a
 * non-text type. */
enum kl_rc kl_expr__require_text(
    struct kl_expr_builder *b, unsigned op, struct kl_expr **args, int position, struct kl_err *err);
/* Allocates len bytes for a string result from ev->arena, and charges CPU steps for writing them. */
enum kl_rc kl_expr__alloc_text(struct kl_eval *ev, size_t len, char **ret, struct kl_err *err);
/* Sets *ret to a TEXT value that borrows the specified bytes. */
static inline void kl_expr__set_text(struct kl_val *ret, const char *p, size_t len) {
    *ret = kl_val_text(kl_slice(p, len));
}

/* ---- functions (func.c) ---- */
#define KL_FUNC_MAX_ARGS 64
enum kl_func_flag {
    KL_FUNC_STABLE = 1, /* reads statement state, and is constant within a statement */
    KL_FUNC_VOLATILE = 2,
    KL_FUNC_CALLED_ON_NULL = 4,
    KL_FUNC_NULLABLE = 8,            /* may return NULL even if no argument is NULL */
    KL_FUNC_REGEX = 16,              /* the second argument is a regular expression */
    KL_FUNC_SESSION = 32,            /* with KL_FUNC_STABLE: reads the session; other stable functions read the clock */
    KL_FUNC_CLAIMS = 64,             /* with KL_FUNC_SESSION: reads the claims of the session's token */
    KL_FUNC_SEQUENCE = 1 << 7,       /* reads or changes the stored state of a sequence */
    KL_FUNC_NAMES_SEQUENCE = 1 << 8, /* the first argument is the name of a sequence */
    KL_FUNC_NOTIFY = 1 << 9,         /* sends a notification */
    KL_FUNC_JSON_VALUES = 1 << 10,   /* converts its arguments to JSON */
    KL_FUNC_JSON_PAIRS = 1 << 11,    /* takes alternating keys and values, and converts the values to JSON */
    KL_FUNC_SEARCH = 1 << 12,        /* takes a document and a query, which are bound like the operands of @@ */
    KL_FUNC_SILENT = 1 << 13,        /* returns NULL if a JSON path has the wrong kind of result */
    KL_FUNC_BUILDS_JSON = 1 << 14,   /* its result must be normalized if it is jsonb */
    KL_FUNC_CALLER = 1 << 15,        /* returns the account id of the session's user, as text or as a UUID */
    KL_FUNC_COALESCE = 1 << 16,      /* returns the first argument that is not NULL, and skips the others */
    KL_FUNC_LEAST = 1 << 17,         /* distinguishes LEAST from GREATEST */
    KL_FUNC_PADS = 1 << 18,          /* reads the trailing spaces of a CHAR(n) in its first argument */
    KL_FUNC_CHANNEL = 1 << 19,       /* tests the policies of realtime.messages; see exec/channel_call.h */
};
/* Implements a function. No argument is NULL unless the function has KL_FUNC_CALLED_ON_NULL. On entry, *ret is a NULL
 * of the result type. */
typedef enum kl_rc kl_func_fn(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, struct kl_val *ret, struct kl_err *err);
/* Describes one signature of an SQL function. Its types are values of enum kl_sig (func/signature.h). */
struct kl_func {
    const char *name;
    const uint8_t *params; /* ends with KL_SIG_END; NULL unless the function is listed in func.def */
    uint8_t result;
    uint32_t flags;
    kl_func_fn *fn;
};

#endif
