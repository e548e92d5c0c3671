/* Resolves operators by their spelling. Some operators have their own node types in expr/. The others become calls of
 * functions, usually under a name that cannot be written as a function call in SQL. */
#include "sql/func/array.h"
#include "sql/func/func.h"
#include "sql/func/signature.h"

static enum kl_rc call_operator(struct kl_expr_builder *b, const char *func, struct kl_expr *l, struct kl_expr *r,
    int position, struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr *args[2] = {l, r};
    return kl_expr_call(b, kl_slice_str(func), args, 2, position, ret, err);
}

/* Returns the name of the function that implements an operator, or NULL if the operator is unknown or is handled by its
 * opcode. Most such functions have the same name as the operator. */
static const char *function_of(struct kl_slice text, bool binary) {
    static const struct {
        const char *text, *function;
        bool binary;
    } known[] = {
        {"^@", "starts_with", true},
        {"~", ":bit_not", false},
        {"@", "abs", false},
        {"|/", "sqrt", false},
        {"||/", "cbrt", false},
    };
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (known[i].binary == binary && kl_slice_eq(text, kl_slice_str(known[i].text))) {
            return known[i].function;
        }
    }
    for (size_t i = 0; i < kl_func__count && binary && kl_expr__opcode(text) == KL_OP_NONE; i++) {
        if (kl_slice_eq_str(text, kl_func__table[i].name)) {
            return kl_func__table[i].name;
        }
    }
    return NULL;
}

/* Returns true if one operand has the type, and the other has it too or is untyped. */
static bool is_pair_of(uint8_t type, const struct kl_expr *l, const struct kl_expr *r) {
    bool l_has = l->type.id == type, r_has = r->type.id == type;
    return (l_has && (r_has || kl_expr__is_unknown(r))) || (r_has && kl_expr__is_unknown(l));
}

static bool may_be_string(const struct kl_expr *e) { return e->type.id == KL_T_TEXT || kl_expr__is_unknown(e); }

static bool is_tsquery_pair(const struct kl_expr *l, const struct kl_expr *r) {
    struct kl_type ignored;
    return is_pair_of(KL_T_TEXT, l, r) && kl_sig_accepts(KL_SIG_TSQUERY, l->type, &ignored) &&
           kl_sig_accepts(KL_SIG_TSQUERY, r->type, &ignored);
}

enum kl_rc kl_expr_op(struct kl_expr_builder *b, struct kl_slice text, struct kl_expr *left, struct kl_expr *right,
    int position, struct kl_expr **ret, struct kl_err *err) {
    enum kl_expr_opcode op = kl_expr__opcode(text);
    const char *function = function_of(text, left != NULL);
    if (function) {
        struct kl_expr *args[2] = {left ? left : right, right};
        return kl_expr_call(b, kl_slice_str(function), args, left ? 2 : 1, position, ret, err);
    }
    if (!left) {
        if (op == KL_OP_SUB) {
            op = KL_OP_NEG;
        } else if (op == KL_OP_ADD) {
            op = KL_OP_PLUS;
        } else {
            op = KL_OP_NONE;
        }
    }
    if (op == KL_OP_SUB && left->type.id == KL_T_JSON) {
        /* A JSON operand is treated as an array of keys, because HTTP clients send arrays as JSON. */
        bool is_array = kl_pg_is_array(right->type) || right->type.id == KL_T_JSON;
        return call_operator(b, is_array ? ":json_delete_keys" : "-", left, right, position, ret, err);
    }
    if (op == KL_OP_MOD && may_be_string(left) && may_be_string(right)) {
        return call_operator(b, "%", left, right, position, ret, err);
    }
    switch (op) {
    case KL_OP_ADD:
    case KL_OP_SUB:
    case KL_OP_MUL:
    case KL_OP_DIV:
    case KL_OP_MOD:
    case KL_OP_POW:
    case KL_OP_NEG:
    case KL_OP_PLUS:
        return kl_expr__arith(b, op, left, right, position, ret, err);
    case KL_OP_CONCAT:
        if (kl_pg_is_array(left->type) || kl_pg_is_array(right->type)) {
            function = kl_expr_may_be_array(right) ? "array_cat" : "array_append";
            return call_operator(
                b, kl_expr_may_be_array(left) ? function : "array_prepend", left, right, position, ret, err);
        }
        if (is_pair_of(KL_T_JSON, left, right)) {
            return call_operator(b, ":json_concat", left, right, position, ret, err);
        }
        if (is_tsquery_pair(left, right)) {
            return call_operator(b, "||", left, right, position, ret, err);
        }
        if (is_pair_of(KL_T_TSVECTOR, left, right)) {
            KL_TRY(kl_expr__coerce(b, left, KL_TYPE(TSVECTOR), position, &left, err));
            KL_TRY(kl_expr__coerce(b, right, KL_TYPE(TSVECTOR), position, &right, err));
            return call_operator(b, ":join_vectors", left, right, position, ret, err);
        }
        return kl_expr__concat(b, left, right, position, ret, err);
    case KL_OP_EQ:
    case KL_OP_NE:
    case KL_OP_LT:
    case KL_OP_LE:
    case KL_OP_GT:
    case KL_OP_GE:
        return kl_expr__compare(b, op, left, right, position, ret, err);
    case KL_OP_LIKE:
    case KL_OP_NOT_LIKE:
    case KL_OP_ILIKE:
    case KL_OP_NOT_ILIKE:
        return kl_expr_like(b, op == KL_OP_NOT_LIKE || op == KL_OP_NOT_ILIKE,
            op == KL_OP_ILIKE || op == KL_OP_NOT_ILIKE, left, right, NULL, position, ret, err);
    case KL_OP_REGEX:
    case KL_OP_NOT_REGEX:
    case KL_OP_IREGEX:
    case KL_OP_NOT_IREGEX:
        return kl_expr__regex(b, op == KL_OP_NOT_REGEX || op == KL_OP_NOT_IREGEX,
            op == KL_OP_IREGEX || op == KL_OP_NOT_IREGEX, left, right, position, ret, err);
    case KL_OP_JSON_GET:
        return call_operator(b, "->", left, right, position, ret, err);
    case KL_OP_JSON_TEXT:
        return call_operator(b, "->>", left, right, position, ret, err);
    case KL_OP_JSON_HAS:
    case KL_OP_JSON_PATH:
    case KL_OP_JSON_PATH_TEXT:
    case KL_OP_JSON_CONTAINS:
    case KL_OP_JSON_CONTAINED:
    case KL_OP_JSON_HAS_ANY:
    case KL_OP_JSON_HAS_ALL:
    case KL_OP_JSON_DELETE_PATH:
        return call_operator(b, kl_expr__op_text(op), left, right, position, ret, err);
    case KL_OP_NONE:
        break;
    }
    return kl_fail_at(err, KL_E_UNSUPPORTED, position, "operator %.*s is not supported", KL_FMT(text));
}
