/* Parses this subset of SQL/JSON paths:
 *
 *   path       := ['lax'] or
 *   or         := and ('||' and)*
 *   and        := comparison ('&&' comparison)*
 *   comparison := operand [('==' | '!=' | '<>' | '<' | '<=' | '>' | '>=') operand]
 *   operand    := '!' operand | 'exists' '(' or ')' | ('$' | '$' name | '@' | literal | '(' or ')') accessor*
 *   accessor   := '.' name | '.*' | '[' (integer | 'last' | '*') ']' | '?' '(' or ')' */
#include "sql/func/jsonpath.h"

#define NODES_MAX 500 /* also limits the recursion of the evaluator */
#define DEPTH_MAX 64

struct parser {
    struct kl_slice rest;
    struct kl_arena *arena;
    struct kl_err *err;
    unsigned nodes, depth, filters;
};

static enum kl_rc parse_logic(struct parser *p, enum kl_jsonpath_kind kind, const struct kl_jsonpath **ret);

/* Reports a syntax error at the current position unless `valid` is true. */
static enum kl_rc require(struct parser *p, bool valid) {
    if (valid) {
        return KL_OK;
    }

    static const char *const missing[] = {
        "like_regex", "starts", "is ", "last", "to ", "(", ",", "+", "-", "*", "/", "%"};
    enum kl_sqlstate state = KL_STATE_SYNTAX_ERROR;
    for (size_t i = 0; i < KL_LEN(missing); i++) {
        if (kl_slice_starts_with(kl_slice_trim(p->rest), kl_slice_str(missing[i]))) {
            state = KL_STATE_FEATURE_NOT_SUPPORTED;
        }
    }
    kl_fail_state(p->err, KL_E_EXEC, state, "invalid or unsupported jsonpath syntax at \"%.*s\"",
        KL_FMT(kl_utf8_cut(p->rest, 40)));
    kl_err_hint(p->err, "A path can use $, @, $name, .key, .*, [n], [*], ? (...), exists, comparisons, &&, || and !.");
    return KL_E_EXEC;
}

static enum kl_rc add(struct parser *p, struct kl_jsonpath node, const struct kl_jsonpath **ret) {
    if (++p->nodes > NODES_MAX) {
        return kl_fail(p->err, KL_E_EXEC, "jsonpath has more than %d parts", NODES_MAX);
    }
    struct kl_jsonpath *copy = KL_ARENA_NEW(p->arena, struct kl_jsonpath);
    if (copy == NULL) {
        return kl_sql__no_memory(p->err);
    }
    *copy = node;
    *ret = copy;
    return KL_OK;
}

/* ---- tokens ---- */

static struct kl_slice take_bytes(struct parser *p, size_t n) {
    struct kl_slice token = kl_slice_head(p->rest, n);
    p->rest = kl_slice_trim(kl_slice_from(p->rest, token.len));
    return token;
}

static bool take(struct parser *p, const char *token) {
    return kl_slice_starts_with(p->rest, kl_slice_str(token)) && take_bytes(p, strlen(token)).len > 0;
}

/* Returns the length of the word or quoted string at the start of `s`, or 0 if there is none. */
static size_t name_length(struct kl_slice s) {
    size_t n = 0;
    if (kl_slice_starts_with(s, KL_S("\""))) {
        for (n = 1; n < s.len && s.ptr[n] != '"';) {
            n += s.ptr[n] == '\\' ? 2 : 1;
        }
        return n < s.len && kl_json_valid(kl_slice(s.ptr, n + 1)) ? n + 1 : 0;
    }
    while (n < s.len && strchr("?%$.[]{}()|&!=<>@#,*:-+/\\\" \t\n\r\f", s.ptr[n]) == NULL) {
        n++;
    }
    return n;
}

static bool take_keyword(struct parser *p, const char *keyword) {
    size_t n = name_length(p->rest);
    return kl_slice_ieq_str(kl_slice(p->rest.ptr, n), keyword) && take_bytes(p, n).len > 0;
}

static enum kl_rc take_name(struct parser *p, struct kl_slice *ret) {
    *ret = take_bytes(p, name_length(p->rest));
    KL_TRY(require(p, ret->len > 0));
    return ret->ptr[0] == '"' ? kl_json_unquote(*ret, p->arena, ret, p->err) : KL_OK;
}

static enum kl_rc take_literal(struct parser *p, struct kl_slice *ret) {
    static const char number[] = "0123456789+-.eE";
    size_t n = 0;
    while (n < p->rest.len && memchr(number, p->rest.ptr[n], sizeof(number) - 1) != NULL) {
        n++;
    }
    n = n > 0 ? n : name_length(p->rest);
    KL_TRY(require(p, kl_json_valid(kl_slice(p->rest.ptr, n))));
    *ret = take_bytes(p, n);
    return KL_OK;
}

/* ---- grammar ---- */

static enum kl_rc parse_parentheses(struct parser *p, const struct kl_jsonpath **ret) {
    KL_TRY(require(p, take(p, "(")));
    if (++p->depth > DEPTH_MAX) {
        return kl_fail(p->err, KL_E_EXEC, "jsonpath is nested more than %d levels deep", DEPTH_MAX);
    }
    KL_TRY(parse_logic(p, KL_JSONPATH_OR, ret));
    p->depth--;
    return require(p, take(p, ")"));
}

/* Wraps *path in a node for each accessor that follows. */
static enum kl_rc parse_accessors(struct parser *p, const struct kl_jsonpath **path) {
    for (;;) {
        struct kl_jsonpath n = {.left = *path, .index = -1};
        if (take(p, ".")) {
            n.kind = take(p, "*") ? KL_JSONPATH_MEMBERS : KL_JSONPATH_MEMBER;
            KL_TRY(n.kind == KL_JSONPATH_MEMBER ? take_name(p, &n.text) : KL_OK);
        } else if (take(p, "[")) {
            n.kind = take(p, "*") ? KL_JSONPATH_ELEMENTS : KL_JSONPATH_ELEMENT;
            if (n.kind == KL_JSONPATH_ELEMENT && !take_keyword(p, "last")) {
                KL_TRY(require(p, kl_parse_i64(take_bytes(p, name_length(p->rest)), &n.index)));
                if (n.index > INT32_MAX) {
                    return kl_fail(p->err, KL_E_UNSUPPORTED, "a jsonpath subscript can be at most %d", INT32_MAX);
                }
            }
            KL_TRY(require(p, take(p, "]")));
        } else if (take(p, "?")) {
            n.kind = KL_JSONPATH_FILTER;
            p->filters++;
            KL_TRY(parse_parentheses(p, &n.right));
            p->filters--;
            KL_TRY(require(p, kl_jsonpath_is_predicate(n.right)));
        } else {
            return KL_OK;
        }
        KL_TRY(add(p, n, path));
    }
}

/* Parses a negation, an exists predicate, or a value with its accessors. */
static enum kl_rc parse_operand(struct parser *p, const struct kl_jsonpath **ret) {
    struct kl_jsonpath n = {.kind = KL_JSONPATH_LITERAL};
    if (take(p, "!")) {
        n.kind = KL_JSONPATH_NOT;
        KL_TRY(require(p, !take(p, "!")));
        KL_TRY(parse_operand(p, &n.left));
        KL_TRY(require(p, kl_jsonpath_is_predicate(n.left)));
        return add(p, n, ret);
    }
    if (take_keyword(p, "exists")) {
        n.kind = KL_JSONPATH_EXISTS;
        KL_TRY(parse_parentheses(p, &n.left));
        KL_TRY(require(p, !kl_jsonpath_is_predicate(n.left)));
        return add(p, n, ret);
    }
    if (kl_slice_starts_with(p->rest, KL_S("("))) {
        KL_TRY(parse_parentheses(p, ret));
        return parse_accessors(p, ret);
    }
    bool has_name = p->rest.len > 0 && name_length(kl_slice_from(p->rest, 1)) > 0;
    if (take(p, "$")) {
        n.kind = has_name ? KL_JSONPATH_VARIABLE : KL_JSONPATH_ROOT;
        KL_TRY(has_name ? take_name(p, &n.text) : KL_OK);
    } else if (p->filters > 0 && take(p, "@")) {
        n.kind = KL_JSONPATH_CURRENT;
    } else {
        KL_TRY(take_literal(p, &n.text));
    }
    KL_TRY(add(p, n, ret));
    return parse_accessors(p, ret);
}

/* Parses an operand, and its comparison with a second one if an operator follows. */
static enum kl_rc parse_comparison(struct parser *p, const struct kl_jsonpath **ret) {
    enum { LESS = KL_JSONPATH_LESS, EQUAL = KL_JSONPATH_EQUAL, GREATER = KL_JSONPATH_GREATER };
    static const struct {
        const char *text;
        unsigned orders;
    } operators[] = {{"==", EQUAL}, {"!=", LESS | GREATER}, {"<>", LESS | GREATER}, {"<=", LESS | EQUAL},
        {">=", GREATER | EQUAL}, {"<", LESS}, {">", GREATER}};
    KL_TRY(parse_operand(p, ret));
    for (size_t i = 0; i < KL_LEN(operators); i++) {
        if (take(p, operators[i].text)) {
            struct kl_jsonpath n = {.kind = KL_JSONPATH_COMPARE, .left = *ret, .orders = operators[i].orders};
            KL_TRY(parse_operand(p, &n.right));
            KL_TRY(require(p, !kl_jsonpath_is_predicate(n.left) && !kl_jsonpath_is_predicate(n.right)));
            return add(p, n, ret);
        }
    }
    return KL_OK;
}

/* Parses a chain of || or of &&, depending on `kind`. */
static enum kl_rc parse_logic(struct parser *p, enum kl_jsonpath_kind kind, const struct kl_jsonpath **ret) {
    bool is_or = kind == KL_JSONPATH_OR;
    KL_TRY(is_or ? parse_logic(p, KL_JSONPATH_AND, ret) : parse_comparison(p, ret));
    while (take(p, is_or ? "||" : "&&")) {
        struct kl_jsonpath n = {.kind = kind, .left = *ret};
        KL_TRY(is_or ? parse_logic(p, KL_JSONPATH_AND, &n.right) : parse_comparison(p, &n.right));
        KL_TRY(require(p, kl_jsonpath_is_predicate(n.left) && kl_jsonpath_is_predicate(n.right)));
        KL_TRY(add(p, n, ret));
    }
    return KL_OK;
}

enum kl_rc kl_jsonpath_parse(
    struct kl_slice text, struct kl_arena *arena, const struct kl_jsonpath **ret, struct kl_err *err) {
    struct parser p = {.rest = kl_slice_trim(text), .arena = arena, .err = err};
    take_keyword(&p, "lax");
    KL_TRY(parse_logic(&p, KL_JSONPATH_OR, ret));
    return require(&p, p.rest.len == 0);
}
