/* Parses SQL/JSON paths with the syntax of PostgreSQL 15, except for the method datetime():
 *
 *   path       := ['lax' | 'strict'] or
 *   or         := and ('||' and)*
 *   and        := comparison ('&&' comparison)*
 *   comparison := sum [('==' | '!=' | '<>' | '<' | '<=' | '>' | '>=') sum
 *                      | 'starts' 'with' (string | '$' name) | 'like_regex' string ['flag' string]]
 *   sum        := product (('+' | '-') product)*
 *   product    := operand (('*' | '/' | '%') operand)*
 *   operand    := ('!' | '+' | '-') operand | 'exists' '(' or ')' | '(' or ')' 'is' 'unknown'
 *                 | ('$' | '$' name | '@' | 'last' | literal | '(' or ')') accessor*
 *   accessor   := '.' name ['(' ')'] | '.*' | '.**' ['{' level ['to' level] '}'] | '[*]'
 *                 | '[' sum ['to' sum] (',' sum ['to' sum])* ']' | '?' '(' or ')' */
#include "sql/func/jsonpath.h"
#include "sql/regex/regex.h"

#include <ctype.h>

#define NODES_MAX 500
#define DEPTH_MAX 64
#define NODE_STEPS 200 /* CPU steps charged for parsing a node */

struct parser {
    struct kl_slice rest;
    struct kl_eval *ev;
    struct kl_err *err;
    unsigned nodes, depth;
    unsigned filters, subscripts; /* how many of each enclose the position; they define @ and `last` */
};

static enum kl_rc parse_logic(struct parser *p, enum kl_jsonpath_kind kind, struct kl_jsonpath **ret);
static enum kl_rc parse_arithmetic(struct parser *p, bool is_sum, struct kl_jsonpath **ret);

/* Reports a syntax error at the current position unless `valid` is true. */
static enum kl_rc require(struct parser *p, bool valid) {
    return valid ? KL_OK
                 : kl_fail_state(p->err, KL_E_EXEC, KL_STATE_SYNTAX_ERROR, "invalid jsonpath syntax at \"%.*s\"",
                       KL_FMT(kl_utf8_cut(p->rest, 40)));
}

static enum kl_rc add(struct parser *p, struct kl_jsonpath node, struct kl_jsonpath **ret) {
    if (++p->nodes > NODES_MAX) {
        return kl_fail(p->err, KL_E_EXEC, "jsonpath has more than %d parts", NODES_MAX);
    }
    *ret = KL_ARENA_NEW(p->ev->arena, struct kl_jsonpath);
    KL_TRY_ALLOC(*ret != NULL, p->err);
    **ret = node;
    return kl_eval_charge(p->ev, NODE_STEPS, p->err);
}

/* Adds an operator whose operands must be values. */
static enum kl_rc add_operator(struct parser *p, struct kl_jsonpath n, struct kl_jsonpath **ret) {
    KL_TRY(require(p, !kl_jsonpath_is_predicate(n.left) && (n.right == NULL || !kl_jsonpath_is_predicate(n.right))));
    return add(p, n, ret);
}

/* ---- tokens ---- */

static struct kl_slice take_bytes(struct parser *p, size_t n) {
    struct kl_slice token = kl_slice_head(p->rest, n);
    p->rest = kl_slice_trim(kl_slice_from(p->rest, token.len));
    return token;
}

static bool is_next(const struct parser *p, const char *token) {
    return kl_slice_starts_with(p->rest, kl_slice_str(token));
}

static bool take(struct parser *p, const char *token) {
    return is_next(p, token) && take_bytes(p, strlen(token)).len > 0;
}

/* Consumes and returns the next character if it is one of `set`. Returns 0 otherwise. */
static char take_one_of(struct parser *p, const char *set) {
    return p->rest.len > 0 && memchr(set, p->rest.ptr[0], strlen(set)) != NULL ? take_bytes(p, 1).ptr[0] : '\0';
}

/* Returns the length of the word at the start of `s`, or 0 if there is none. */
static size_t word_length(struct kl_slice s) {
    size_t n = 0;
    while (n < s.len && strchr("?%$.[]{}()|&!=<>@#,*:-+/\\\" \t\n\r\f", s.ptr[n]) == NULL) {
        n++;
    }
    return n;
}

static size_t skip_digits(struct kl_slice s, size_t at) {
    while (at < s.len && isdigit((unsigned char)s.ptr[at])) {
        at++;
    }
    return at;
}

static bool take_keyword(struct parser *p, const char *keyword) {
    size_t n = word_length(p->rest);
    return kl_slice_ieq_str(kl_slice(p->rest.ptr, n), keyword) && take_bytes(p, n).len > 0;
}

/* Appends a quoted string as JSON, which lacks some escapes of a path. Returns the length of the string, or 0 if it
 * has no end. */
static size_t put_json_string(struct kl_slice s, struct kl_buf *out) {
    size_t n = 1;
    for (kl_buf_putc(out, '"'); n < s.len && s.ptr[n] != '"'; n++) {
        bool is_escaped = s.ptr[n] == '\\' && n + 1 < s.len;
        n += is_escaped;
        char c = is_escaped && s.ptr[n] == 'v' ? '\v' : s.ptr[n];
        if ((unsigned char)c < ' ') {
            kl_buf_printf(out, "\\u%04x", c);
        } else if (is_escaped && c == 'x') {
            kl_buf_puts(out, "\\u00");
        } else {
            kl_buf_puts(out, is_escaped && strchr("bfnrtu\"\\", c) != NULL ? "\\" : "");
            kl_buf_putc(out, c);
        }
    }
    kl_buf_putc(out, '"');
    return n < s.len ? n + 1 : 0;
}

/* Consumes a quoted string, and returns it as JSON. */
static enum kl_rc take_json_string(struct parser *p, struct kl_slice *ret) {
    KL_TRY(require(p, is_next(p, "\"")));
    struct kl_buf out = kl_func__buf(p->ev);
    struct kl_val json;
    size_t n = put_json_string(p->rest, &out);
    KL_TRY(kl_func__return_buf(p->ev, &out, KL_T_JSON, &json, p->err));

    *ret = kl_val_slice(&json);
    bool is_valid = n > 0 && kl_json_valid(*ret);
    if (!is_valid && memmem(ret->ptr, ret->len, "\\u{", 3) != NULL) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "the escape \\u{...} is not supported in a jsonpath");
    }
    KL_TRY(require(p, is_valid));
    take_bytes(p, n);
    return KL_OK;
}

/* Consumes a quoted string, and returns its characters. */
static enum kl_rc take_string(struct parser *p, struct kl_slice *ret) {
    KL_TRY(take_json_string(p, ret));
    return kl_json_unquote(*ret, p->ev->arena, ret, p->err);
}

static enum kl_rc take_name(struct parser *p, struct kl_slice *ret) {
    if (is_next(p, "\"")) {
        return take_string(p, ret);
    }
    *ret = take_bytes(p, word_length(p->rest));
    return require(p, ret->len > 0);
}

/* Consumes an unsigned number, and returns it as JSON. Unlike in JSON, digits may be missing on one side of the
 * point. */
static enum kl_rc take_number(struct parser *p, struct kl_slice *ret) {
    const struct kl_slice s = p->rest;
    size_t point = skip_digits(s, 0);
    size_t exponent = point < s.len && s.ptr[point] == '.' ? skip_digits(s, point + 1) : point, end = exponent;
    if (end + 1 < s.len && tolower((unsigned char)s.ptr[end]) == 'e') {
        end = skip_digits(s, end + 1 + (s.ptr[end + 1] == '-' || s.ptr[end + 1] == '+'));
    }
    KL_TRY(require(p, (point > 0 || exponent > 1) && word_length(kl_slice_from(s, end)) == 0));

    const char *json = kl_arena_printf(p->ev->arena, "%s%.*s%.*s", point == 0 ? "0" : "",
        (int)(exponent == point + 1 ? point : exponent), s.ptr, (int)(end - exponent), s.ptr + exponent);
    KL_TRY_ALLOC(json != NULL, p->err);
    *ret = kl_slice_str(json);
    KL_TRY(require(p, kl_json_valid(*ret)));
    take_bytes(p, end);
    return KL_OK;
}

static enum kl_rc take_literal(struct parser *p, struct kl_slice *ret) {
    if (is_next(p, "\"")) {
        return take_json_string(p, ret);
    }
    if (is_next(p, ".") || skip_digits(p->rest, 0) > 0) {
        return take_number(p, ret);
    }
    size_t n = word_length(p->rest);
    KL_TRY(require(p, kl_json_valid(kl_slice(p->rest.ptr, n))));
    *ret = take_bytes(p, n);
    return KL_OK;
}

/* ---- accessors ---- */

static enum kl_rc parse_parentheses(struct parser *p, struct kl_jsonpath **ret) {
    KL_TRY(require(p, take(p, "(")));
    KL_TRY(parse_logic(p, KL_JSONPATH_OR, ret));
    return require(p, take(p, ")"));
}

static enum kl_rc take_level(struct parser *p, int64_t *ret) {
    *ret = KL_JSONPATH_LAST_LEVEL;
    return require(p, take_keyword(p, "last") || kl_parse_i64(take_bytes(p, skip_digits(p->rest, 0)), ret));
}

/* Parses the optional depths after `.**`. */
static enum kl_rc parse_levels(struct parser *p, struct kl_jsonpath *n) {
    *n = (struct kl_jsonpath){.kind = KL_JSONPATH_DESCENDANTS, .levels = {0, KL_JSONPATH_LAST_LEVEL}};
    if (!take(p, "{")) {
        return KL_OK;
    }
    KL_TRY(take_level(p, &n->levels[0]));
    n->levels[1] = n->levels[0];
    KL_TRY(take_keyword(p, "to") ? take_level(p, &n->levels[1]) : KL_OK);
    return require(p, take(p, "}"));
}

/* Parses what follows a period: a key, a wildcard or a method. */
static enum kl_rc parse_member(struct parser *p, struct kl_jsonpath *n) {
    static const char *const methods[] = {[KL_JSONPATH_TYPE] = "type",
        [KL_JSONPATH_SIZE] = "size",
        [KL_JSONPATH_KEYVALUE] = "keyvalue",
        [KL_JSONPATH_DOUBLE] = "double",
        [KL_JSONPATH_ABS] = "abs",
        [KL_JSONPATH_FLOOR] = "floor",
        [KL_JSONPATH_CEILING] = "ceiling"};
    if (take(p, "**")) {
        return parse_levels(p, n);
    }
    if (take(p, "*")) {
        n->kind = KL_JSONPATH_MEMBERS;
        return KL_OK;
    }
    bool is_quoted = is_next(p, "\"");
    n->kind = KL_JSONPATH_MEMBER;
    KL_TRY(take_name(p, &n->text));
    if (is_quoted || !take(p, "(")) {
        return KL_OK;
    }

    if (kl_slice_ieq_str(n->text, "datetime")) {
        kl_fail(p->err, KL_E_UNSUPPORTED, "the jsonpath method datetime() is not supported");
        kl_err_hint(p->err, "Extract the string, and cast it in SQL.");
        return KL_E_UNSUPPORTED;
    }
    for (size_t i = 0; i < KL_LEN(methods); i++) {
        if (methods[i] != NULL && kl_slice_ieq_str(n->text, methods[i])) {
            n->kind = (enum kl_jsonpath_kind)i;
        }
    }
    return require(p, n->kind != KL_JSONPATH_MEMBER && take(p, ")"));
}

/* Parses a list of subscripts into a chain of ranges. */
static enum kl_rc parse_subscripts(struct parser *p, struct kl_jsonpath **chain) {
    p->subscripts++;
    do {
        struct kl_jsonpath range = {.kind = KL_JSONPATH_RANGE};
        KL_TRY(parse_arithmetic(p, true, &range.left));
        KL_TRY(take_keyword(p, "to") ? parse_arithmetic(p, true, &range.right) : KL_OK);
        KL_TRY(add_operator(p, range, chain));
        chain = &(*chain)->next;
    } while (take(p, ","));
    p->subscripts--;
    return KL_OK;
}

/* Appends a node to the chain `path` for each accessor that follows. */
static enum kl_rc parse_accessors(struct parser *p, struct kl_jsonpath *path) {
    for (;;) {
        struct kl_jsonpath n = {.kind = KL_JSONPATH_FILTER};
        if (take(p, ".")) {
            KL_TRY(parse_member(p, &n));
        } else if (take(p, "[")) {
            n.kind = take(p, "*") ? KL_JSONPATH_ELEMENTS : KL_JSONPATH_SUBSCRIPTS;
            KL_TRY(n.kind == KL_JSONPATH_SUBSCRIPTS ? parse_subscripts(p, &n.left) : KL_OK);
            KL_TRY(require(p, take(p, "]")));
        } else if (take(p, "?")) {
            p->filters++;
            KL_TRY(parse_parentheses(p, &n.left));
            p->filters--;
            KL_TRY(require(p, kl_jsonpath_is_predicate(n.left)));
        } else {
            return KL_OK;
        }

        while (path->next != NULL) {
            path = path->next;
        }
        KL_TRY(add(p, n, &path->next));
    }
}

/* ---- operators ---- */

/* Parses the document, a variable, the current item, `last` or a literal. */
static enum kl_rc parse_primary(struct parser *p, struct kl_jsonpath **ret) {
    struct kl_jsonpath n = {.kind = KL_JSONPATH_LITERAL};
    bool has_name = word_length(kl_slice_from(p->rest, p->rest.len > 0)) > 0 || is_next(p, "$\"");
    if (take(p, "$")) {
        n.kind = has_name ? KL_JSONPATH_VARIABLE : KL_JSONPATH_ROOT;
        KL_TRY(has_name ? take_name(p, &n.text) : KL_OK);
    } else if (p->filters > 0 && take(p, "@")) {
        n.kind = KL_JSONPATH_CURRENT;
    } else if (p->subscripts > 0 && take_keyword(p, "last")) {
        n.kind = KL_JSONPATH_LAST;
    } else {
        KL_TRY(take_literal(p, &n.text));
    }
    return add(p, n, ret);
}

/* Parses a value with its accessors, or a predicate that needs no operator after its first operand. */
static enum kl_rc parse_value(struct parser *p, struct kl_jsonpath **ret) {
    struct kl_jsonpath n = {.kind = KL_JSONPATH_EXISTS};
    if (take_keyword(p, "exists")) {
        KL_TRY(parse_parentheses(p, &n.left));
        return add_operator(p, n, ret);
    }
    if (!is_next(p, "(")) {
        KL_TRY(parse_primary(p, ret));
        return parse_accessors(p, *ret);
    }

    KL_TRY(parse_parentheses(p, ret));
    if (take_keyword(p, "is")) {
        KL_TRY(require(p, kl_jsonpath_is_predicate(*ret) && take_keyword(p, "unknown")));
        return add(p, (struct kl_jsonpath){.kind = KL_JSONPATH_IS_UNKNOWN, .left = *ret}, ret);
    }
    return parse_accessors(p, *ret);
}

/* Parses a value with its prefix operators. Every recursion of the parser passes through this function. */
static enum kl_rc parse_operand(struct parser *p, struct kl_jsonpath **ret) {
    if (p->depth++ > DEPTH_MAX) {
        return kl_fail(p->err, KL_E_EXEC, "jsonpath is nested more than %d levels deep", DEPTH_MAX);
    }
    struct kl_jsonpath n = {.kind = KL_JSONPATH_SIGN, .op = take_one_of(p, "!+-")};
    if (n.op == '!') {
        KL_TRY(parse_value(p, &n.left));
        KL_TRY(require(p, kl_jsonpath_is_predicate(n.left)));
        KL_TRY(add(p, (struct kl_jsonpath){.kind = KL_JSONPATH_NOT, .left = n.left}, ret));
    } else if (n.op != '\0') {
        KL_TRY(parse_operand(p, &n.left));
        KL_TRY(add_operator(p, n, ret));
    } else {
        KL_TRY(parse_value(p, ret));
    }
    p->depth--;
    return KL_OK;
}

/* Parses a sum, or a product if `is_sum` is false. */
static enum kl_rc parse_arithmetic(struct parser *p, bool is_sum, struct kl_jsonpath **ret) {
    KL_TRY(is_sum ? parse_arithmetic(p, false, ret) : parse_operand(p, ret));
    for (char op; (op = take_one_of(p, is_sum ? "+-" : "*/%")) != '\0';) {
        struct kl_jsonpath n = {.kind = KL_JSONPATH_ARITHMETIC, .left = *ret, .op = op};
        KL_TRY(is_sum ? parse_arithmetic(p, false, &n.right) : parse_operand(p, &n.right));
        KL_TRY(add_operator(p, n, ret));
    }
    return KL_OK;
}

/* Parses the pattern and the XQuery flags of like_regex, and checks that the pattern compiles. */
static enum kl_rc parse_regex(struct parser *p, struct kl_jsonpath *n) {
    struct kl_slice letters = KL_S("");
    KL_TRY(take_string(p, &n->text));
    KL_TRY(take_keyword(p, "flag") ? take_string(p, &letters) : KL_OK);

    static const char known[] = {'i', 's', 'm', 'q', 'x'};
    static const unsigned bits[] = {
        KL_REGEX_FOLD, KL_REGEX_LINES, KL_REGEX_ANCHORS, KL_REGEX_LITERAL, KL_REGEX_EXPANDED};
    unsigned flags = 0;
    for (size_t i = 0; i < letters.len; i++) {
        const char *letter = memchr(known, letters.ptr[i], sizeof(known));
        KL_TRY(require(p, letter != NULL));
        flags |= bits[letter - known];
    }

    /* The flag q overrides all others except i. The flag s is the opposite of KL_REGEX_LINES. */
    n->regex_flags = flags & KL_REGEX_LITERAL ? flags & (KL_REGEX_LITERAL | KL_REGEX_FOLD) : flags ^ KL_REGEX_LINES;
    if (n->regex_flags & KL_REGEX_EXPANDED) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "the flag \"x\" of like_regex is not supported");
    }
    struct kl_regex *ignored;
    return kl_regex_get(p->ev->steps, n->text, n->regex_flags, &ignored, p->err);
}

/* Parses a sum, and the rest of a predicate if its operator follows. */
static enum kl_rc parse_comparison(struct parser *p, struct kl_jsonpath **ret) {
    enum { LESS = KL_JSONPATH_LESS, EQUAL = KL_JSONPATH_EQUAL, GREATER = KL_JSONPATH_GREATER };
    static const struct {
        const char *text;
        unsigned orders;
    } operators[] = {{"==", EQUAL}, {"!=", LESS | GREATER}, {"<>", LESS | GREATER}, {"<=", LESS | EQUAL},
        {">=", GREATER | EQUAL}, {"<", LESS}, {">", GREATER}};
    KL_TRY(parse_arithmetic(p, true, ret));

    struct kl_jsonpath n = {.kind = KL_JSONPATH_COMPARE, .left = *ret};
    for (size_t i = 0; i < KL_LEN(operators); i++) {
        if (take(p, operators[i].text)) {
            n.orders = operators[i].orders;
            KL_TRY(parse_arithmetic(p, true, &n.right));
            return add_operator(p, n, ret);
        }
    }
    if (take_keyword(p, "starts")) {
        n.kind = KL_JSONPATH_STARTS_WITH;
        KL_TRY(require(p, take_keyword(p, "with") && (is_next(p, "\"") || is_next(p, "$"))));
        KL_TRY(parse_primary(p, &n.right));
        KL_TRY(require(p, n.right->kind != KL_JSONPATH_ROOT));
        return add_operator(p, n, ret);
    }
    if (take_keyword(p, "like_regex")) {
        n.kind = KL_JSONPATH_LIKE_REGEX;
        KL_TRY(parse_regex(p, &n));
        return add_operator(p, n, ret);
    }
    return KL_OK;
}

/* Parses a chain of || or of &&, depending on `kind`. */
static enum kl_rc parse_logic(struct parser *p, enum kl_jsonpath_kind kind, struct kl_jsonpath **ret) {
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
    struct kl_slice text, struct kl_eval *ev, struct kl_jsonpath **ret, bool *ret_is_strict, struct kl_err *err) {
    struct parser p = {.rest = kl_slice_trim(text), .ev = ev, .err = err};
    *ret_is_strict = !take_keyword(&p, "lax") && take_keyword(&p, "strict");
    KL_TRY(parse_logic(&p, KL_JSONPATH_OR, ret));
    return require(&p, p.rest.len == 0);
}
