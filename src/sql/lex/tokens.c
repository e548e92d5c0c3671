/* The SQL lexer. See lex.h.
 *
 * It makes one pass with a table of character classes and allocates no memory. The rules follow PostgreSQL's scan.l: a
 * quote in a string is doubled, E'' strings have backslash escapes, dollar quotes have tags, and C-style comments nest.
 * An operator ends where a comment starts, and excludes trailing + and - unless it contains one of ~ ! @ # % ^ & | ?. A
 * number that is directly followed by a letter is invalid, as in PostgreSQL 15 and later. The only extension is that a
 * backtick starts a quoted identifier, whereas PostgreSQL treats it as an operator character. */
#include "sql/lex/lex.h"

enum { C_BAD, C_SPACE, C_WORD, C_DIGIT, C_QUOTE, C_IDENT, C_DOLLAR, C_OP, C_PUNCT, C_DOT, C_COLON };

static const uint8_t classes[256] = {
    [' '] = C_SPACE,
    ['\t'] = C_SPACE,
    ['\n'] = C_SPACE,
    ['\r'] = C_SPACE,
    ['\f'] = C_SPACE,
    ['\v'] = C_SPACE,
    ['a' ... 'z'] = C_WORD,
    ['A' ... 'Z'] = C_WORD,
    ['_'] = C_WORD,
    [0x80 ... 0xff] = C_WORD,
    ['0' ... '9'] = C_DIGIT,
    ['\''] = C_QUOTE,
    ['"'] = C_IDENT,
    ['`'] = C_IDENT,
    ['$'] = C_DOLLAR,
    ['('] = C_PUNCT,
    [')'] = C_PUNCT,
    ['['] = C_PUNCT,
    [']'] = C_PUNCT,
    [','] = C_PUNCT,
    [';'] = C_PUNCT,
    ['.'] = C_DOT,
    [':'] = C_COLON,
    ['~'] = C_OP,
    ['!'] = C_OP,
    ['@'] = C_OP,
    ['#'] = C_OP,
    ['^'] = C_OP,
    ['&'] = C_OP,
    ['|'] = C_OP,
    ['?'] = C_OP,
    ['+'] = C_OP,
    ['-'] = C_OP,
    ['*'] = C_OP,
    ['/'] = C_OP,
    ['%'] = C_OP,
    ['<'] = C_OP,
    ['>'] = C_OP,
    ['='] = C_OP,
};

static inline uint8_t class_of(const char *p) { return classes[(uint8_t)*p]; }
static inline bool is_word_part(const char *p) {
    uint8_t c = class_of(p);
    return c == C_WORD || c == C_DIGIT || c == C_DOLLAR;
}

static void make_token(struct kl_lexer *s, struct kl_tok *t, enum kl_tok_kind kind, const char *from, const char *to) {
    *t = (struct kl_tok){.kind = (uint8_t)kind, .text = kl_slice(from, (size_t)(to - from))};
    s->cur = to;
}

static void make_bad_token(struct kl_lexer *s, struct kl_tok *t, const char *from, const char *to, uint8_t flags) {
    make_token(s, t, KL_TOK_BAD, from, to);
    t->flags = flags;
}

/* Skips white space and comments. Returns false for an unterminated comment, leaving s->cur at its start. */
static bool skip_blank(struct kl_lexer *s) {
    const char *p = s->cur, *end = s->end;
    for (;;) {
        while (p < end && class_of(p) == C_SPACE) {
            p++;
        }
        if (end - p >= 2 && p[0] == '-' && p[1] == '-') {
            while (p < end && *p != '\n' && *p != '\r') {
                p++;
            }
        } else if (end - p >= 2 && p[0] == '/' && p[1] == '*') {
            size_t depth = 1;
            s->cur = p;
            for (p += 2; depth > 0;) {
                if (end - p < 2) {
                    return false;
                }
                if (p[0] == '*' && p[1] == '/') {
                    depth--;
                    p += 2;
                } else if (p[0] == '/' && p[1] == '*') {
                    depth++;
                    p += 2;
                } else {
                    p++;
                }
            }
        } else {
            s->cur = p;
            return true;
        }
    }
}

/* Reads a quoted token of this kind. `from` is the start of the token, including any prefix, and `open` is its opening
 * quote. */
static void read_quoted(
    struct kl_lexer *s, struct kl_tok *t, enum kl_tok_kind kind, const char *from, const char *open, bool escapes) {
    char q = *open;
    uint8_t flags = escapes ? KL_TOK_ESCAPES : 0;
    for (const char *p = open + 1; p < s->end; p++) {
        if (!escapes) { /* use memchr for speed, because most of a long INSERT consists of strings */
            p = memchr(p, q, (size_t)(s->end - p));
            if (!p) {
                break;
            }
        }
        if (*p == '\\' && escapes) {
            p++;
        } else if (*p == q) {
            if (p + 1 < s->end && p[1] == q) {
                flags |= KL_TOK_DOUBLED;
                p++;
                continue;
            }
            make_token(s, t, kind, from, p + 1);
            t->flags = flags;
            t->body_off = (uint8_t)(open + 1 - from);
            t->body_tail = 1;
            return;
        }
    }
    make_bad_token(s, t, from, s->end, KL_TOK_OPEN_QUOTE);
}

const char *kl_sql__find_continuation(const char *p, const char *end) {
    bool has_break = false, in_comment = false;
    for (; p < end; p++) {
        if (*p == '\n' || *p == '\r') {
            has_break = true;
            in_comment = false;
        } else if (end - p >= 2 && p[0] == '-' && p[1] == '-') {
            in_comment = true;
        } else if (!in_comment && class_of(p) != C_SPACE) {
            return has_break && *p == '\'' ? p : NULL;
        }
    }
    return NULL;
}

/* Reads a string with its continuations. `prefix` is the length of the text before its quote, such as E or U&. */
static void read_string(struct kl_lexer *s, struct kl_tok *t, enum kl_tok_kind kind, uint8_t prefix) {
    const char *from = s->cur, *open;
    const bool escapes = *from == 'e' || *from == 'E';
    read_quoted(s, t, kind, from, from + prefix, escapes);
    while ((open = kl_sql__find_continuation(s->cur, s->end)) != NULL) {
        read_quoted(s, t, kind, from, open, escapes);
        if (t->kind == kind) {
            t->flags |= KL_TOK_CONTINUED;
            t->body_off = 1 + prefix;
        }
    }
}

/* Reads a token that starts with $, which is either a parameter or a dollar-quoted string. */
static void read_dollar(struct kl_lexer *s, struct kl_tok *t) {
    const char *from = s->cur, *p = from + 1;
    if (p < s->end && class_of(p) == C_DIGIT) {
        while (p < s->end && class_of(p) == C_DIGIT) {
            p++;
        }
        make_token(s, t, p < s->end && is_word_part(p) ? KL_TOK_BAD : KL_TOK_PARAM, from, p);
        return;
    }
    while (p < s->end && (class_of(p) == C_WORD || class_of(p) == C_DIGIT)) {
        p++;
    }
    size_t tag = (size_t)(p - from) + 1;
    if (p == s->end || *p != '$' || tag > 200) {
        make_bad_token(s, t, from, from + 1, 0);
        return;
    }
    const char *body = p + 1, *q = body;
    while ((q = memchr(q, '$', (size_t)(s->end - q))) && (size_t)(s->end - q) >= tag) {
        if (memcmp(q, from, tag) == 0) {
            make_token(s, t, KL_TOK_STRING, from, q + tag);
            t->flags = KL_TOK_DOLLAR;
            t->body_off = t->body_tail = (uint8_t)tag;
            return;
        }
        q++;
    }
    make_bad_token(s, t, from, s->end, KL_TOK_OPEN_QUOTE);
}

/* Reads an integer, or a number with a decimal point or an exponent. It becomes KL_TOK_BAD if a letter follows
 * directly. */
static void read_number(struct kl_lexer *s, struct kl_tok *t) {
    const char *from = s->cur, *p = from;
    enum kl_tok_kind kind = KL_TOK_INT;
    while (p < s->end && class_of(p) == C_DIGIT) {
        p++;
    }
    if (p < s->end && *p == '.' && !(p + 1 < s->end && p[1] == '.')) {
        kind = KL_TOK_NUMBER;
        for (p++; p < s->end && class_of(p) == C_DIGIT; p++) {
        }
    }
    if (p < s->end && (*p == 'e' || *p == 'E')) {
        const char *q = p + 1;
        if (q < s->end && (*q == '+' || *q == '-')) {
            q++;
        }
        if (q < s->end && class_of(q) == C_DIGIT) {
            kind = KL_TOK_NUMBER;
            for (p = q; p < s->end && class_of(p) == C_DIGIT; p++) {
            }
        }
    }
    if (p < s->end && is_word_part(p)) {
        while (p < s->end && is_word_part(p)) {
            p++;
        }
        kind = KL_TOK_BAD;
    }
    make_token(s, t, kind, from, p);
}

/* Reads a keyword or an unquoted identifier, or a literal with one of the prefixes E, X, B, N and U&. */
static void read_word(struct kl_lexer *s, struct kl_tok *t) {
    const char *from = s->cur, *p = from + 1, *end = s->end;
    if (p < end && *p == '\'') {
        switch (*from) {
        case 'e':
        case 'E':
            read_string(s, t, KL_TOK_STRING, 1);
            return;
        case 'x':
        case 'X':
            read_quoted(s, t, KL_TOK_BYTES, from, p, false);
            return;
        case 'b':
        case 'B':
        case 'n':
        case 'N':
            read_string(s, t, KL_TOK_OTHER, 1);
            return;
        default:
            break;
        }
    }
    if ((*from == 'u' || *from == 'U') && end - p >= 2 && p[0] == '&' && (p[1] == '\'' || p[1] == '"')) {
        if (p[1] == '"') {
            read_quoted(s, t, KL_TOK_OTHER, from, p + 1, false);
        } else {
            read_string(s, t, KL_TOK_OTHER, 2);
        }
        return;
    }
    while (p < end && is_word_part(p)) {
        p++;
    }
    make_token(s, t, KL_TOK_WORD, from, p);
}

/* Reads an operator. Remembers the trailing + and - signs that it excludes, so that a long run of them is scanned only
 * once. */
static void read_operator(struct kl_lexer *s, struct kl_tok *t) {
    const char *from = s->cur, *p = from;
    bool keeps_sign = false;
    if (from >= s->signs && from < s->signs_end) {
        make_token(s, t, KL_TOK_OP, from, from + 1);
        return;
    }
    for (; p < s->end && class_of(p) == C_OP; p++) {
        if (p > from && p + 1 < s->end && ((p[0] == '-' && p[1] == '-') || (p[0] == '/' && p[1] == '*'))) {
            break;
        }
        keeps_sign |= memchr("~!@#%^&|?", *p, 9) != NULL;
    }
    s->signs_end = p;
    while (p - from > 1 && !keeps_sign && (p[-1] == '+' || p[-1] == '-')) {
        p--;
    }
    s->signs = p;
    make_token(s, t, KL_TOK_OP, from, p);
}

static void punct(struct kl_lexer *s, struct kl_tok *t) {
    char c = *s->cur;
    make_token(s, t, KL_TOK_PUNCT, s->cur, s->cur + 1);
    t->punct = c;
}

void kl_sql__scan(struct kl_lexer *s, struct kl_tok *t) {
    if (!skip_blank(s)) {
        make_bad_token(s, t, s->cur, s->end, KL_TOK_OPEN_COMMENT);
        return;
    }
    if (s->cur == s->end) {
        make_token(s, t, KL_TOK_END, s->cur, s->cur);
        return;
    }
    const char *p = s->cur;
    bool more = p + 1 < s->end;
    switch (class_of(p)) {
    case C_WORD:
        read_word(s, t);
        return;
    case C_DIGIT:
        read_number(s, t);
        return;
    case C_QUOTE:
        read_string(s, t, KL_TOK_STRING, 0);
        return;
    case C_IDENT:
        read_quoted(s, t, KL_TOK_IDENT, p, p, false);
        return;
    case C_DOLLAR:
        read_dollar(s, t);
        return;
    case C_OP:
        read_operator(s, t);
        return;
    case C_PUNCT:
        punct(s, t);
        return;
    case C_DOT:
        if (more && class_of(p + 1) == C_DIGIT) {
            read_number(s, t);
        } else {
            punct(s, t);
        }
        return;
    case C_COLON:
        if (more && (p[1] == ':' || p[1] == '=')) {
            make_token(s, t, KL_TOK_OP, p, p + 2);
        } else {
            punct(s, t);
        }
        return;
    default:
        make_bad_token(s, t, p, p + 1, 0);
        return;
    }
}

bool kl_sql__scan_punct(struct kl_lexer *s, char c) {
    if (!skip_blank(s) || s->cur == s->end || *s->cur != c) {
        return false;
    }
    s->cur++;
    return true;
}

/* Returns the first byte from p that is a semicolon or may begin a quoted token or a comment, or else `end`. */
static const char *find_special(const char *p, const char *end) {
    static const bool is_candidate[256] = {
        [';'] = true, ['\''] = true, ['"'] = true, ['`'] = true, ['$'] = true, ['-'] = true, ['/'] = true};
    for (;; p++) {
        while (p < end && !is_candidate[(uint8_t)*p]) {
            p++;
        }
        if (end - p < 2) {
            return p;
        }
        bool is_operator = (p[0] == '-' && p[1] != '-') || (p[0] == '/' && p[1] != '*');
        bool is_parameter = p[0] == '$' && class_of(p + 1) == C_DIGIT;
        if (!is_operator && !is_parameter) {
            return p;
        }
    }
}

/* Returns true for a byte that ends the preceding token, unless it is inside quotes or a comment. */
static inline bool is_separator(const char *p) { return class_of(p) == C_SPACE || class_of(p) == C_PUNCT; }

const char *kl_sql__scan_plain(struct kl_lexer *s, const char *last) {
    /* Starting only at a separator keeps splitting linear, because the bytes that are given back below contain none. */
    const char *from = s->cur;
    if (from == s->end || !is_separator(from)) {
        return last;
    }

    /* The special byte may be inside a token, such as E'x' or a$b, so the lexer resumes after the last separator. */
    const char *p = find_special(from, s->end);
    while (p > from && p < s->end && !is_separator(p - 1)) {
        p--;
    }
    s->cur = p;

    while (p > from && class_of(p - 1) == C_SPACE) {
        p--;
    }
    return p > from ? p : last;
}

const char *kl_sql__find_comment(struct kl_slice text, const char *comment) {
    size_t len = strlen(comment);
    if (text.len < len || memmem(text.ptr, text.len, comment, len) == NULL) { /* the usual case needs no tokens */
        return NULL;
    }

    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, text);
    do {
        const char *from = lexer.cur;
        kl_sql__scan(&lexer, &token);
        const char *to = token.kind == KL_TOK_END ? lexer.end : token.text.ptr;
        const char *found = to > from ? memmem(from, (size_t)(to - from), comment, len) : NULL;
        if (found != NULL) {
            return found;
        }
    } while (token.kind != KL_TOK_END && token.kind != KL_TOK_BAD);
    return NULL;
}
