/* Parses PostgreSQL's advanced regular expressions into a tree (see regex_internal.h).
 *
 * The parser also prepares the tree for resolving capture groups. Each quantified part prefers either long or short
 * matches. A branch has the preference of its first such part, and an alternation prefers long matches. A branch is
 * divided into units: a part with capture groups or back references is one unit, and so is a run of other parts whose
 * preferences agree. If x has capture groups, x{m,n} is rewritten as x{m-1,n-1} without captures, followed by x,
 * because only the last iteration is captured. */
#include "sql/regex/regex_internal.h"

#include <stdlib.h>

#define MAX_DEPTH 200
#define MAX_LOOKAROUND_DEPTH 8 /* limit on nested lookarounds; each level needs its own working memory */
#define MAX_REPEAT 255
/* limit on the concatenated parts in branches with captures or back references, because resolving the captures recurses
 * once per part */
#define MAX_UNITS 2000
#define COST_OF_BYTE 6

struct parser {
    struct kl_regex *re;
    struct kl_slice in;
    size_t at;
    unsigned flags, depth, lookaround_depth; /* lookaround_depth is the number of enclosing lookarounds */
    size_t units; /* total number of concatenated parts in branches with capture groups or back references */
    uint32_t groups[KL_REGEX_MAX_CAPTURES + 1]; /* node of each capture group, or 0 until the group is closed */
    struct kl_err *err;
};

static enum kl_rc invalid(struct parser *p, const char *reason) {
    return kl_fail_state(
        p->err, KL_E_EXEC, KL_STATE_INVALID_REGULAR_EXPRESSION, "invalid regular expression: %s", reason);
}

static char peek(const struct parser *p, size_t ahead) {
    return p->at + ahead < p->in.len ? p->in.ptr[p->at + ahead] : '\0';
}

static bool at_end(const struct parser *p) { return p->at >= p->in.len; }

static bool is_digit(char c) { return c >= '0' && c <= '9'; }

static bool is_alnum(char c) { return is_digit(c) || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z'); }

static uint32_t take_char(struct parser *p) {
    uint32_t code = 0;
    p->at += kl_utf8_char(kl_slice_from(p->in, p->at), &code);
    return code;
}

/* ---- nodes ---- */

static uint32_t add_node(struct kl_regex *re, enum kl_regex__kind kind, uint32_t arg) {
    KL_GROW(re->nodes, re->cap_nodes, re->n_nodes + 1);
    re->nodes[re->n_nodes] = (struct kl_regex__node){
        .kind = (uint8_t)kind, .arg = arg, .group = re->n_captures, .end_groups = re->n_captures};
    return (uint32_t)re->n_nodes++;
}

static void inherit(struct kl_regex *re, uint32_t node, uint32_t from) {
    struct kl_regex__node *n = &re->nodes[node], *c = &re->nodes[from];
    n->captures = n->captures || c->captures;
    n->has_backrefs = n->has_backrefs || c->has_backrefs;
    n->mixed = n->mixed || c->mixed;
}

static uint32_t add_parent(struct kl_regex *re, enum kl_regex__kind kind, uint32_t arg, uint32_t child) {
    uint32_t node = add_node(re, kind, arg);
    re->nodes[node].child = child;
    re->nodes[node].prefers = re->nodes[child].prefers;
    re->nodes[node].group = re->nodes[child].group;
    inherit(re, node, child);
    return node;
}

/* A list of sibling nodes: the concatenated parts of a branch, or the branches of an alternation. */
struct list {
    uint32_t first, last;
    size_t n;
};

static void append(struct kl_regex *re, struct list *l, uint32_t node) {
    if (l->n++ == 0) {
        l->first = node;
    } else {
        re->nodes[l->last].sibling = node;
    }
    l->last = node;
}

/* Returns a node for the list: an empty node, the only element, or a new concatenation or alternation (`kind`) that
 * inherits the properties of its children. */
static uint32_t close_list(struct kl_regex *re, enum kl_regex__kind kind, const struct list *l) {
    if (l->n < 2) {
        return l->n ? l->first : add_node(re, KL_REGEX__RE_EMPTY, 0);
    }
    uint32_t node = add_node(re, kind, 0);
    struct kl_regex__node *n = &re->nodes[node];
    n->child = l->first;
    n->group = re->nodes[l->first].group;
    n->prefers = kind == KL_REGEX__RE_ALT ? KL_REGEX__PREFERS_LONG : KL_REGEX__PREFERS_NONE;
    for (uint32_t i = l->first; i; i = re->nodes[i].sibling) {
        uint8_t prefers = re->nodes[i].prefers;
        inherit(re, node, i);
        n->mixed = n->mixed || (prefers && n->prefers && prefers != n->prefers);
        n->prefers = n->prefers ? n->prefers : prefers;
    }
    return node;
}

/* ---- sets ---- */

static struct kl_regex__set *begin_set(struct parser *p) {
    struct kl_regex *re = p->re;
    KL_GROW(re->sets, re->cap_sets, re->n_sets + 1);
    re->sets[re->n_sets] =
        (struct kl_regex__set){.first_range = (uint32_t)re->n_ranges, .fold = p->flags & KL_REGEX_FOLD};
    return &re->sets[re->n_sets++];
}

static void add_range(struct kl_regex *re, struct kl_regex__set *s, uint32_t from, uint32_t to) {
    KL_GROW(re->ranges, re->cap_ranges, re->n_ranges + 1);
    re->ranges[re->n_ranges++] = (struct kl_regex__range){from, to};
    s->n_ranges++;
}

static uint32_t end_set(struct parser *p, struct kl_regex__set *s, bool no_newline) {
    kl_regex__set_finish(p->re, s, no_newline);
    return add_node(p->re, KL_REGEX__RE_SET, (uint32_t)(s - p->re->sets));
}

static uint32_t one_char(struct parser *p, uint32_t code) {
    struct kl_regex__set *s = begin_set(p);
    add_range(p->re, s, code, code);
    return end_set(p, s, false);
}

static uint32_t any_char(struct parser *p) {
    struct kl_regex__set *s = begin_set(p);
    s->negated = true;
    return end_set(p, s, p->flags & KL_REGEX_LINES);
}

/* ---- escapes ---- */

static enum kl_rc hex_digits(struct parser *p, size_t min_digits, size_t max_digits, uint32_t *ret) {
    size_t n = 0;
    *ret = 0;
    for (int value; n < max_digits && (value = kl_hex_value(peek(p, 0))) >= 0; n++, p->at++) {
        *ret = *ret << 4 | (uint32_t)value;
    }
    return n < min_digits || *ret > 0x10FFFF ? invalid(p, "invalid escape \\ sequence") : KL_OK;
}

/* Parses the escape after a backslash as a single character. Returns KL_E_NOT_FOUND if the escape does not denote a
 * character. */
static enum kl_rc char_escape(struct parser *p, uint32_t *ret) {
    char c = peek(p, 0);
    static const char letters[] = "abefnrtvB", codes[] = "\a\b\033\f\n\r\t\v\\";
    const char *known = c ? strchr(letters, c) : NULL;
    if (known) {
        *ret = (uint32_t)codes[known - letters];
        p->at++;
        return KL_OK;
    }
    switch (c) {
    case 'c':
        p->at++;
        if (at_end(p)) {
            return invalid(p, "invalid escape \\ sequence");
        }
        *ret = take_char(p) & 037;
        return KL_OK;
    case 'x':
        p->at++;
        return hex_digits(p, 1, 8, ret);
    case 'u':
        p->at++;
        return hex_digits(p, 4, 4, ret);
    case 'U':
        p->at++;
        return hex_digits(p, 8, 8, ret);
    default:
        break;
    }
    if (c == '0') {
        *ret = 0;
        for (int i = 0; i < 3 && peek(p, 0) >= '0' && peek(p, 0) <= '7'; i++) {
            *ret = *ret * 8 + (uint32_t)(p->in.ptr[p->at++] - '0');
        }
        return KL_OK;
    }
    if (is_alnum(c)) {
        return KL_E_NOT_FOUND;
    }
    *ret = take_char(p);
    return KL_OK;
}

/* Adds the class for the escape letter d, s or w to the set, or its complement for D, S or W. Returns false for any
 * other character. */
static bool class_escape(char c, struct kl_regex__set *s) {
    if (!c || !strchr("dswDSW", c)) {
        return false;
    }
    const char *name = "word";
    if ((c | 32) == 'd') {
        name = "digit";
    } else if ((c | 32) == 's') {
        name = "space";
    }
    uint16_t class = kl_regex__class(kl_slice_str(name));
    s->classes |= c >= 'a' ? class : 0;
    s->not_classes |= c >= 'a' ? 0 : class;
    return true;
}

/* Parses a back reference from \1 to \99. A number with several digits that exceeds the number of groups so far is
 * instead parsed as a character of up to three octal digits. */
static enum kl_rc back_reference(struct parser *p, uint32_t *ret) {
    uint32_t n = 0, octal = 0;
    size_t start = p->at, digits = 0;
    for (; is_digit(peek(p, 0)) && digits < 3; digits++, p->at++) {
        n = n * 10 + (uint32_t)(p->in.ptr[p->at] - '0');
    }
    if (digits > 1 && n > p->re->n_captures) {
        for (p->at = start; p->at < start + digits && peek(p, 0) < '8'; p->at++) {
            octal = octal * 8 + (uint32_t)(p->in.ptr[p->at] - '0');
        }
        *ret = one_char(p, octal);
        return p->at > start ? KL_OK : invalid(p, "invalid backreference number");
    }
    if (p->lookaround_depth || n > p->re->n_captures || !p->groups[n]) {
        return invalid(p, "invalid backreference number");
    }
    *ret = add_node(p->re, KL_REGEX__RE_BACKREF, n);
    p->re->nodes[*ret].child = p->groups[n];
    p->re->nodes[*ret].has_backrefs = true;
    return KL_OK;
}

/* Parses a backslash escape outside brackets: an assertion, a back reference, a class or a character. Sets
 * *ret_constraint for an assertion. */
static enum kl_rc parse_escape(struct parser *p, uint32_t *ret, bool *ret_constraint) {
    static const char edges[] = "AZmMyY";
    static const uint8_t asserts[] = {KL_REGEX__AT_START, KL_REGEX__AT_END, KL_REGEX__AT_WORD_START,
        KL_REGEX__AT_WORD_END, KL_REGEX__AT_WORD_EDGE, KL_REGEX__AT_NO_WORD_EDGE};
    p->at++;
    char c = peek(p, 0);
    uint32_t code;
    if (at_end(p)) {
        return invalid(p, "invalid escape \\ sequence");
    }
    if (c && strchr(edges, c)) {
        p->at++;
        *ret_constraint = true;
        *ret = add_node(p->re, KL_REGEX__RE_ASSERT, asserts[strchr(edges, c) - edges]);
        return KL_OK;
    }
    if (is_digit(c) && c != '0') {
        return back_reference(p, ret);
    }
    struct kl_regex__set s = {0};
    if (class_escape(c, &s)) {
        struct kl_regex__set *set = begin_set(p);
        class_escape(c, set);
        p->at++;
        *ret = end_set(p, set, (c == 'D' || c == 'W') && p->flags & KL_REGEX_LINES);
        return KL_OK;
    }
    enum kl_rc rc = char_escape(p, &code);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? invalid(p, "invalid escape \\ sequence") : rc;
    }
    *ret = one_char(p, code);
    return KL_OK;
}

/* ---- bracket expressions ---- */

/* Parses [:alpha:], [=a=] or [.a.]. A class is added to the set and reported in *ret_class. Otherwise the character is
 * stored in *ret. */
static enum kl_rc bracket_name(struct parser *p, struct kl_regex__set *s, uint32_t *ret, bool *ret_class) {
    char kind = peek(p, 1);
    size_t start = p->at + 2, end = start;
    while (end + 1 < p->in.len && !(p->in.ptr[end] == kind && p->in.ptr[end + 1] == ']')) {
        end++;
    }
    if (end + 1 >= p->in.len) {
        return invalid(p, "brackets [] not balanced");
    }
    struct kl_slice name = kl_slice(p->in.ptr + start, end - start);
    p->at = end + 2;
    *ret_class = kind == ':';
    if (kind == ':') {
        uint16_t class = kl_regex__class(name);
        if (s->fold && (kl_slice_eq(name, KL_S("lower")) || kl_slice_eq(name, KL_S("upper")))) {
            class = kl_regex__class(KL_S("alpha"));
        }
        s->classes |= class;
        return class ? KL_OK : invalid(p, "invalid character class");
    }
    return kl_utf8_char(name, ret) == name.len && name.len ? KL_OK : invalid(p, "invalid collating element");
}

/* Parses one item of a bracket expression: either a character, which is stored in *ret and may be a range endpoint, or
 * a class, which is added to the set. */
static enum kl_rc bracket_item(struct parser *p, struct kl_regex__set *s, uint32_t *ret, bool *ret_class) {
    char c = peek(p, 0), after = peek(p, 1);
    *ret_class = false;
    if (c == '[' && (after == ':' || after == '.' || after == '=')) {
        return bracket_name(p, s, ret, ret_class);
    }
    if (c != '\\') {
        *ret = take_char(p);
        return KL_OK;
    }
    p->at++;
    if (class_escape(after, s)) {
        p->at++;
        *ret_class = true;
        return KL_OK;
    }
    enum kl_rc rc = at_end(p) ? KL_E_NOT_FOUND : char_escape(p, ret);
    return rc == KL_E_NOT_FOUND ? invalid(p, "invalid escape \\ sequence") : rc;
}

/* Adds the characters, ranges and classes of a bracket expression to the set, and consumes the closing bracket. */
static enum kl_rc parse_bracket_items(struct parser *p, struct kl_regex__set *s) {
    for (bool first = true; first || peek(p, 0) != ']'; first = false) {
        uint32_t from, to;
        bool class, end_class;
        if (at_end(p)) {
            return invalid(p, "brackets [] not balanced");
        }
        KL_TRY(bracket_item(p, s, &from, &class));
        bool range = peek(p, 0) == '-' && peek(p, 1) != ']' && p->at + 1 < p->in.len;
        if (class) {
            if (range) {
                return invalid(p, "invalid character range");
            }
            continue;
        }
        to = from;
        if (range) {
            p->at++;
            KL_TRY(bracket_item(p, s, &to, &end_class));
            if (end_class || to < from) {
                return invalid(p, "invalid character range");
            }
        }
        add_range(p->re, s, from, to);
    }
    p->at++;
    return KL_OK;
}

/* Parses a bracket expression, or one of the word boundaries [[:<:]] and [[:>:]], for which it sets *ret_constraint. */
static enum kl_rc parse_brackets(struct parser *p, uint32_t *ret, bool *ret_constraint) {
    struct kl_slice rest = kl_slice_from(p->in, p->at);
    bool opens = kl_slice_starts_with(rest, KL_S("[[:<:]]"));
    if (opens || kl_slice_starts_with(rest, KL_S("[[:>:]]"))) {
        p->at += 7;
        *ret_constraint = true;
        *ret = add_node(p->re, KL_REGEX__RE_ASSERT, opens ? KL_REGEX__AT_WORD_START : KL_REGEX__AT_WORD_END);
        return KL_OK;
    }
    struct kl_regex__set *s = begin_set(p);
    p->at++;
    if (peek(p, 0) == '^') {
        s->negated = true;
        p->at++;
    }
    KL_TRY(parse_bracket_items(p, s));
    *ret = end_set(p, s, s->negated && p->flags & KL_REGEX_LINES);
    return KL_OK;
}

/* ---- atoms ---- */

static enum kl_rc parse_branches(struct parser *p, uint32_t *ret);

static enum kl_rc parse_inside(struct parser *p, uint32_t *ret) {
    if (++p->depth > MAX_DEPTH) {
        return invalid(p, "regular expression is too complex");
    }
    KL_TRY(parse_branches(p, ret));
    p->depth--;
    if (at_end(p)) {
        return invalid(p, "parentheses () not balanced");
    }
    p->at++;
    return KL_OK;
}

static enum kl_rc parse_lookaround(struct parser *p, unsigned look_flags, uint32_t *ret) {
    uint32_t inside;
    if (++p->lookaround_depth > MAX_LOOKAROUND_DEPTH) {
        return invalid(p, "regular expression is too complex");
    }
    KL_TRY(parse_inside(p, &inside));
    p->lookaround_depth--;
    *ret = add_node(p->re, KL_REGEX__RE_LOOK, look_flags);
    p->re->nodes[*ret].child = inside;
    return KL_OK;
}

/* Parses a capture group after its opening parenthesis, and assigns the next group number to it. */
static enum kl_rc parse_capture(struct parser *p, uint32_t *ret) {
    struct kl_regex *re = p->re;
    uint32_t inside, number = re->n_captures + 1;
    if (number > KL_REGEX_MAX_CAPTURES) {
        return kl_fail(p->err, KL_E_UNSUPPORTED,
            "regular expressions with more than %d capture groups are not supported", KL_REGEX_MAX_CAPTURES);
    }
    re->n_captures++;
    KL_TRY(parse_inside(p, &inside));
    *ret = add_parent(re, KL_REGEX__RE_GROUP, number, inside);
    re->nodes[*ret].captures = true;
    re->nodes[*ret].group = number - 1;
    re->nodes[*ret].end_groups = re->n_captures;
    p->groups[number] = *ret;
    return KL_OK;
}

/* Parses a parenthesized expression: a lookaround, a non-capturing group or a capture group. Groups inside a lookaround
 * do not capture. */
static enum kl_rc parse_group(struct parser *p, uint32_t *ret, bool *ret_constraint) {
    static const struct {
        const char *text;
        unsigned how;
    } looks[] = {{"?=", 0}, {"?!", KL_REGEX__LOOK_NOT}, {"?<=", KL_REGEX__LOOK_BEHIND},
        {"?<!", KL_REGEX__LOOK_BEHIND | KL_REGEX__LOOK_NOT}};
    p->at++;
    for (size_t i = 0; i < KL_LEN(looks); i++) {
        struct kl_slice text = kl_slice_str(looks[i].text);
        if (kl_slice_starts_with(kl_slice_from(p->in, p->at), text)) {
            p->at += text.len;
            *ret_constraint = true;
            return parse_lookaround(p, looks[i].how, ret);
        }
    }
    if (peek(p, 0) != '?') {
        return p->lookaround_depth ? parse_inside(p, ret) : parse_capture(p, ret);
    }
    if (peek(p, 1) != ':') {
        return invalid(p, "quantifier operand invalid");
    }
    p->at += 2;
    KL_TRY(parse_inside(p, ret));
    if (p->re->nodes[*ret].kind == KL_REGEX__RE_BACKREF) { /* unlike \1*, (?:\1)* matches even without its group */
        *ret = add_parent(p->re, KL_REGEX__RE_CAT, 0, *ret);
    }
    return KL_OK;
}

/* Parses one atom. Sets *ret_constraint if the atom is an assertion or lookaround, which consumes no input and cannot
 * have a quantifier. */
static enum kl_rc parse_atom(struct parser *p, uint32_t *ret, bool *ret_constraint) {
    char c = peek(p, 0);
    *ret_constraint = c == '^' || c == '$';
    switch (c) {
    case '^':
    case '$':
        p->at++;
        if (p->flags & KL_REGEX_ANCHORS) {
            *ret = add_node(p->re, KL_REGEX__RE_ASSERT, c == '^' ? KL_REGEX__AT_LINE_START : KL_REGEX__AT_LINE_END);
        } else {
            *ret = add_node(p->re, KL_REGEX__RE_ASSERT, c == '^' ? KL_REGEX__AT_START : KL_REGEX__AT_END);
        }
        return KL_OK;
    case '\\':
        return parse_escape(p, ret, ret_constraint);
    case '[':
        return parse_brackets(p, ret, ret_constraint);
    case '(':
        return parse_group(p, ret, ret_constraint);
    case '.':
        p->at++;
        *ret = any_char(p);
        return KL_OK;
    case '*':
    case '+':
    case '?':
        return invalid(p, "quantifier operand invalid");
    case '{':
        if (is_digit(peek(p, 1))) {
            return invalid(p, "quantifier operand invalid");
        }
        break;
    default:
        break;
    }
    *ret = one_char(p, take_char(p));
    return KL_OK;
}

/* ---- quantifiers ---- */

static uint32_t read_count(struct parser *p) {
    uint32_t n = 0;
    for (; is_digit(peek(p, 0)); p->at++) {
        n = KL_MIN(n * 10 + (uint32_t)(p->in.ptr[p->at] - '0'), MAX_REPEAT + 1u);
    }
    return n;
}

/* Parses {m}, {m,} or {m,n}. Sets *ret_fixed for {m}, which is neither greedy nor non-greedy. */
static enum kl_rc read_braces(struct parser *p, uint32_t *min, uint32_t *max, bool *ret_fixed) {
    p->at++;
    *min = *max = read_count(p);
    *ret_fixed = peek(p, 0) != ',';
    if (!*ret_fixed) {
        p->at++;
        *max = is_digit(peek(p, 0)) ? read_count(p) : KL_REGEX_NO_MAX;
    }
    if (peek(p, 0) != '}' || *min > MAX_REPEAT || *max < *min || (*max > MAX_REPEAT && *max != KL_REGEX_NO_MAX)) {
        return invalid(p, "invalid repetition count(s)");
    }
    p->at++;
    return KL_OK;
}

static uint32_t add_repeat(struct kl_regex *re, uint32_t x, uint32_t min, uint32_t max, uint8_t prefers) {
    uint32_t node = add_parent(re, KL_REGEX__RE_REPEAT, 0, x);
    struct kl_regex__node *n = &re->nodes[node];
    uint8_t inside = n->prefers;
    n->end_groups = re->nodes[x].end_groups;
    n->min = min;
    n->max = max;
    n->prefers = prefers ? prefers : inside;
    n->mixed = n->mixed || (prefers && inside && prefers != inside);
    return node;
}

/* Returns a node for x{min,max}. If x has capture groups but no back references and min is positive, the last iteration
 * becomes a separate node, and only that node captures. */
static uint32_t build_repetition(struct kl_regex *re, uint32_t x, uint32_t min, uint32_t max, uint8_t prefers) {
    if (max == 0) {
        return add_node(re, KL_REGEX__RE_EMPTY, 0);
    }
    if (min == 0 || !re->nodes[x].captures || re->nodes[x].has_backrefs) {
        return add_repeat(re, x, min, max, prefers);
    }
    if (max == 1 && !prefers) {
        return x;
    }

    uint32_t before;
    if (max == 1) { /* {1,1} and {1,1}? only override the greediness, which a sequence takes from its first node */
        before = add_node(re, KL_REGEX__RE_EMPTY, 0);
        re->nodes[before].prefers = prefers;
    } else {
        before = add_repeat(re, x, min - 1, max == KL_REGEX_NO_MAX ? max : max - 1, prefers);
    }
    re->nodes[before].captures = false;
    struct list both = {0};
    append(re, &both, before);
    append(re, &both, x);
    return close_list(re, KL_REGEX__RE_CAT, &both);
}

/* Parses an optional quantifier, and replaces *x with the repetition. */
static enum kl_rc parse_quantifier(struct parser *p, uint32_t *x) {
    char c = peek(p, 0);
    uint32_t min = c == '+', max = c == '?' ? 1 : KL_REGEX_NO_MAX;
    bool fixed = false;
    if (c == '{' && is_digit(peek(p, 1))) {
        KL_TRY(read_braces(p, &min, &max, &fixed));
    } else if (c == '*' || c == '+' || c == '?') {
        p->at++;
    } else {
        return KL_OK;
    }
    bool lazy = peek(p, 0) == '?';
    p->at += lazy;
    uint8_t prefers = KL_REGEX__PREFERS_NONE;
    if (!fixed) {
        prefers = lazy ? KL_REGEX__PREFERS_SHORT : KL_REGEX__PREFERS_LONG;
    }
    *x = build_repetition(p->re, *x, min, max, prefers);
    return KL_OK;
}

/* ---- branches ---- */

/* Skips (?#...) comments, and in expanded syntax also whitespace and # comments. */
static void skip_comments(struct parser *p) {
    for (;;) {
        char c = peek(p, 0);
        if (kl_slice_starts_with(kl_slice_from(p->in, p->at), KL_S("(?#"))) {
            while (!at_end(p) && p->in.ptr[p->at++] != ')') {
            }
        } else if (p->flags & KL_REGEX_EXPANDED && c && strchr(" \t\n\r\f\v", c)) {
            p->at++;
        } else if (p->flags & KL_REGEX_EXPANDED && c == '#') {
            while (!at_end(p) && p->in.ptr[p->at] != '\n') {
                p->at++;
            }
        } else {
            return;
        }
    }
}

/* A branch that is being parsed: its finished child nodes, and the current run of atoms without captures, which becomes
 * the next child. */
struct branch {
    struct list units, run;
    uint8_t prefers; /* whether the current run of atoms without captures prefers long or short matches */
};

static void end_run(struct kl_regex *re, struct branch *b) {
    if (b->run.n > 0) {
        append(re, &b->units, close_list(re, KL_REGEX__RE_CAT, &b->run));
    }
    b->run = (struct list){0};
    b->prefers = KL_REGEX__PREFERS_NONE;
}

static void add_part(struct kl_regex *re, struct branch *b, uint32_t node) {
    const struct kl_regex__node *n = &re->nodes[node];
    uint8_t prefers = n->prefers;
    bool differs = prefers && b->prefers && prefers != b->prefers;
    if (n->captures || n->has_backrefs || n->mixed || differs) {
        end_run(re, b);
        append(re, &b->units, node);
        return;
    }
    append(re, &b->run, node);
    b->prefers = b->prefers ? b->prefers : prefers;
}

/* Parses a sequence of optionally quantified atoms, up to a vertical bar, a closing parenthesis or the end of the
 * pattern. */
static enum kl_rc parse_branch(struct parser *p, uint32_t *ret) {
    struct branch b = {0};
    for (;;) {
        uint32_t x = 0;
        bool constraint;
        skip_comments(p);
        char c = peek(p, 0);
        if (at_end(p) || c == '|' || c == ')') {
            break;
        }
        KL_TRY(parse_atom(p, &x, &constraint));
        skip_comments(p);
        if (!constraint) {
            KL_TRY(parse_quantifier(p, &x));
        }
        add_part(p->re, &b, x);
        if (p->re->n_nodes > 4 * KL_REGEX_MAX_PATTERN) {
            return invalid(p, "regular expression is too complex");
        }
    }
    end_run(p->re, &b);
    *ret = close_list(p->re, KL_REGEX__RE_CAT, &b.units);
    const struct kl_regex__node *n = &p->re->nodes[*ret];
    p->units += n->captures || n->has_backrefs ? b.units.n : 0;
    return p->units > MAX_UNITS ? invalid(p, "regular expression is too complex") : KL_OK;
}

/* Parses one or more branches separated by vertical bars. */
static enum kl_rc parse_branches(struct parser *p, uint32_t *ret) {
    struct list all = {0};
    for (;;) {
        uint32_t x = 0;
        KL_TRY(parse_branch(p, &x));
        append(p->re, &all, x);
        if (peek(p, 0) != '|' || at_end(p)) {
            break;
        }
        p->at++;
    }
    if (!at_end(p) && p->depth == 0) {
        return invalid(p, "parentheses () not balanced");
    }
    *ret = close_list(p->re, KL_REGEX__RE_ALT, &all);
    return KL_OK;
}

/* ---- options and entry points ---- */

/* Shrinks an array to its used size, because a compiled pattern may stay in the cache for a long time. */
#define TRIM(ptr, cap, n)                                                                                              \
    do {                                                                                                               \
        if ((n) > 0 && (n) < (cap)) {                                                                                  \
            (cap) = (n);                                                                                               \
            (ptr) = kl_xrealloc((ptr), (n) * sizeof(*(ptr)));                                                          \
        }                                                                                                              \
    } while (0)

bool kl_regex_flag(char c, unsigned *flags) {
    const unsigned lines = KL_REGEX_LINES | KL_REGEX_ANCHORS;
    switch (c) {
    case 'i':
        *flags |= KL_REGEX_FOLD;
        return true;
    case 'c':
        *flags &= ~(unsigned)KL_REGEX_FOLD;
        return true;
    case 'n':
    case 'm':
        *flags |= lines;
        return true;
    case 's':
        *flags &= ~lines;
        return true;
    case 'p':
        *flags = (*flags & ~lines) | KL_REGEX_LINES;
        return true;
    case 'w':
        *flags = (*flags & ~lines) | KL_REGEX_ANCHORS;
        return true;
    case 'x':
        *flags |= KL_REGEX_EXPANDED;
        return true;
    case 't':
        *flags &= ~(unsigned)KL_REGEX_EXPANDED;
        return true;
    case 'q':
        *flags |= KL_REGEX_LITERAL;
        return true;
    default:
        return false;
    }
}

/* Parses an optional prefix of three asterisks followed by ":" or "=", and then embedded options such as (?i). */
static enum kl_rc parse_start(struct parser *p) {
    if (kl_slice_starts_with(p->in, KL_S("***"))) {
        char c = peek(p, 3);
        if (c != ':' && c != '=') {
            return invalid(p, "quantifier operand invalid");
        }
        p->flags |= c == '=' ? KL_REGEX_LITERAL : 0;
        p->at += 4;
    }
    char c = peek(p, 2);
    if (p->flags & KL_REGEX_LITERAL || peek(p, 0) != '(' || peek(p, 1) != '?' || !(c >= 'a' && c <= 'z')) {
        return KL_OK;
    }
    for (p->at += 2; peek(p, 0) != ')'; p->at++) {
        if (at_end(p) || !kl_regex_flag(peek(p, 0), &p->flags)) {
            return invalid(p, "invalid embedded option");
        }
    }
    p->at++;
    return KL_OK;
}

/* Parses the pattern, and compiles its tree. */
static enum kl_rc compile(struct parser *p) {
    struct kl_regex *re = p->re;
    enum kl_rc rc = parse_start(p);
    if (rc == KL_OK && p->flags & KL_REGEX_LITERAL) {
        struct list all = {0};
        while (!at_end(p)) {
            append(p->re, &all, one_char(p, take_char(p)));
        }
        re->root = close_list(p->re, KL_REGEX__RE_CAT, &all);
    } else if (rc == KL_OK) {
        rc = parse_branches(p, &re->root);
    }
    re->flags = p->flags;
    KL_TRY(rc);
    return kl_regex__compile(re) ? KL_OK : invalid(p, "regular expression is too complex");
}

enum kl_rc kl_regex_new(
    struct kl_slice pattern, unsigned flags, struct kl_steps *budget, struct kl_regex **ret, struct kl_err *err) {
    if (pattern.len > KL_REGEX_MAX_PATTERN) {
        return invalid(&(struct parser){.err = err}, "regular expression is too complex");
    }
    KL_TRY(kl_steps_charge(budget, pattern.len * COST_OF_BYTE, err));
    struct kl_regex *re = kl_xcalloc(1, sizeof(*re));
    struct parser p = {.re = re, .in = pattern, .flags = flags, .err = err};
    add_node(re, KL_REGEX__RE_EMPTY, 0); /* reserve index 0, which means no node */
    enum kl_rc rc = compile(&p);
    if (rc == KL_OK) {
        rc = kl_steps_charge(budget, re->cost, err);
    } else {
        /* A failed compilation is charged too, but its own error is the one to report. */
        (void)kl_steps_charge(budget, re->cost, NULL);
    }
    if (rc != KL_OK) {
        kl_regex_free(re);
        return rc;
    }
    TRIM(re->nodes, re->cap_nodes, re->n_nodes);
    TRIM(re->instrs, re->cap_instrs, re->n_instrs);
    TRIM(re->sets, re->cap_sets, re->n_sets);
    TRIM(re->ranges, re->cap_ranges, re->n_ranges);
    *ret = re;
    return KL_OK;
}

void kl_regex_free(struct kl_regex *re) {
    if (!re) {
        return;
    }
    for (struct kl_regex__work *w = re->work, *next; w; w = next) {
        next = w->next;
        free(w);
    }
    free(re->nodes);
    free(re->instrs);
    free(re->sets);
    free(re->ranges);
    free(re);
}

unsigned kl_regex_captures(const struct kl_regex *re) { return re->n_captures; }

size_t kl_regex_memory(const struct kl_regex *re) {
    size_t n = sizeof(*re) + re->cap_nodes * sizeof(*re->nodes) + re->cap_instrs * sizeof(*re->instrs) +
               re->cap_sets * sizeof(*re->sets) + re->cap_ranges * sizeof(*re->ranges);
    for (const struct kl_regex__work *w = re->work; w; w = w->next) {
        n += kl_regex__work_size(re);
    }
    return n;
}
