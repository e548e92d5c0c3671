#include "sql/lex/request_key.h"
#include "sql/lex/lex.h"

#include <stdio.h>

#define LISTS_MAX 32 /* lists of one SQL string that are collapsed */

/* ---- tokens ---- */

/* Returns true if the space between two tokens contains a comment that changes how the server runs a statement. New
 * directives must contain "kalam:". */
static bool has_directive(struct kl_slice gap) {
    static const char *const marks[] = {"kalam:", "continues COPY", "BEGIN ATOMIC"};
    for (size_t i = 0; i < KL_LEN(marks); i++) {
        if (memmem(gap.ptr, gap.len, marks[i], strlen(marks[i])) != NULL) {
            return true;
        }
    }
    return false;
}

/* Reads the next token. A gap with a directive counts as one token, including its white space, because some directives
 * apply only at an exact position. */
static inline void next_token(struct kl_lexer *s, struct kl_tok *ret) {
    const char *from = s->cur;
    kl_sql__scan(s, ret);
    struct kl_slice gap = kl_slice(from, (size_t)(ret->text.ptr - from));
    if (gap.len > strlen("kalam:") && has_directive(gap)) {
        s->cur = ret->text.ptr;
        *ret = (struct kl_tok){.kind = KL_TOK_OTHER, .text = gap};
    }
}

/* Consumes the punctuation character if it is next, and returns whether it was. */
static bool take(struct kl_lexer *s, char punct) {
    struct kl_lexer ahead = *s;
    struct kl_tok t;
    next_token(&ahead, &t);
    if (t.punct == punct) {
        *s = ahead;
    }
    return t.punct == punct;
}

static bool is_at_end(struct kl_lexer s) {
    struct kl_tok t;
    next_token(&s, &t);
    return t.kind == KL_TOK_END;
}

/* Returns the number of a parameter, or 0 if the token is not a parameter in its usual spelling. */
static uint32_t number_of(const struct kl_tok *t) {
    uint64_t n;
    bool is_valid = t->kind == KL_TOK_PARAM && t->text.ptr[1] != '0' && kl_parse_u64(kl_slice_from(t->text, 1), &n);
    return is_valid && n <= UINT16_MAX ? (uint32_t)n : 0;
}

/* ---- repeatable lists ---- */

/* The elements of a list after its first one. */
struct repetition {
    const char *from, *to; /* their text, including the preceding comma */
    uint32_t first, last;  /* their parameters */
};
struct lists {
    struct repetition repetitions[LISTS_MAX];
    size_t n;
    bool has_any; /* includes lists of one element */
};

/* Consumes the parameter that follows *last, or any parameter if that is 0. */
static bool take_parameter(struct kl_lexer *s, uint32_t *last) {
    struct kl_tok t;
    next_token(s, &t);
    uint32_t previous = *last;
    *last = number_of(&t);
    return *last != 0 && (previous == 0 || *last == previous + 1);
}

/* Consumes a parameter or a row of parameters. Returns their number, or 0 if the text is anything else. */
static size_t take_element(struct kl_lexer *s, bool is_row, uint32_t *last) {
    if (is_row && !take(s, '(')) {
        return 0;
    }
    size_t width = 0;
    do {
        if (!take_parameter(s, last)) {
            return 0;
        }
        width++;
    } while (is_row && take(s, ','));
    return !is_row || take(s, ')') ? width : 0;
}

/* Consumes the list after IN or VALUES and adds it to `lists`, if it is repeatable. */
static void take_list(struct kl_lexer *lexer, bool has_rows, struct lists *lists) {
    struct kl_lexer s = *lexer;
    struct repetition r = {0};
    size_t width = has_rows || take(&s, '(') ? take_element(&s, has_rows, &r.last) : 0;
    if (width == 0) {
        return;
    }
    r.from = s.cur;
    r.first = r.last + 1;
    while (take(&s, ',')) {
        if (take_element(&s, has_rows, &r.last) != width) {
            return;
        }
    }
    r.to = s.cur;
    if (!has_rows && !take(&s, ')')) {
        return;
    }

    *lexer = s;
    lists->has_any = true;
    if (r.to > r.from && lists->n < LISTS_MAX) {
        lists->repetitions[lists->n++] = r;
    }
}

/* Finds the repeatable lists. Stops once the other tokens cannot fit into a key. */
static void find_lists(struct kl_slice sql, struct lists *lists) {
    struct kl_lexer s;
    struct kl_tok t, before = {0};
    size_t position_depth = 0; /* parentheses inside position(a IN b), where IN separates arguments */
    kl_sql__scan_init(&s, sql);
    next_token(&s, &t);
    for (size_t n = 0; t.kind != KL_TOK_END && n < KL_REQUEST_KEY_BYTES / 3; n++) {
        if (t.punct == '(' && (position_depth > 0 || kl_slice_ieq(before.text, KL_S("position")))) {
            position_depth++;
        } else if (position_depth > 0) {
            position_depth -= t.punct == ')';
        } else if (t.kind == KL_TOK_WORD && before.punct != '.') { /* after a dot, a keyword names a function */
            bool has_rows = kl_slice_ieq(t.text, KL_S("values"));
            if (has_rows || kl_slice_ieq(t.text, KL_S("in"))) {
                take_list(&s, has_rows, lists);
            }
        }
        before = t.kind == KL_TOK_OTHER ? before : t;
        next_token(&s, &t);
    }
}

static bool share_parameters(const struct lists *lists) {
    const struct repetition *end = lists->repetitions + lists->n;
    for (const struct repetition *a = lists->repetitions; a < end; a++) {
        for (const struct repetition *b = a + 1; b < end; b++) {
            if (a->first <= b->last && b->first <= a->last) {
                return true;
            }
        }
    }
    return false;
}

/* Returns the number of a parameter in the collapsed text, or 0 if it has none. */
static uint32_t renumber(const struct lists *lists, uint32_t number) {
    uint32_t removed = 0;
    for (const struct repetition *r = lists->repetitions; r < lists->repetitions + lists->n; r++) {
        if (number > r->last) {
            removed += r->last - r->first + 1;
        } else if (number >= r->first) {
            return 0;
        }
    }
    return number - removed;
}

/* ---- keys ---- */

static inline void put_token(struct kl_request_key *key, struct kl_slice token) {
    if (token.len + 2 > sizeof(key->data) - key->len) {
        key->problem = "its tokens exceed the limit of 32 KB";
        return;
    }
    char *at = key->data + key->len;
    key->len += token.len + 2;
    at[0] = (char)token.len;
    at[1] = (char)(token.len >> 8);
    for (size_t i = 0; i < token.len; i++) { /* faster than memcpy, because most tokens have a few bytes */
        at[i + 2] = token.ptr[i];
    }
}

/* Appends the space between two tokens, without its comments. A line break can join two strings, unless the
 * gap has a block comment, so it remains in the other cases. */
static void put_gap(struct kl_slice gap, struct kl_buf *text) {
    if (gap.len > 0) {
        bool has_break = memchr(gap.ptr, '\n', gap.len) != NULL && memmem(gap.ptr, gap.len, "/*", 2) == NULL;
        kl_buf_puts(text, has_break ? "\n  " : " ");
    }
}

/* Returns true if the token may begin the second element of a repeatable list. `recent` describes the previous four
 * tokens with one byte each, and is updated. */
static inline bool may_repeat(uint32_t *recent, const struct kl_tok *t) {
    uint8_t symbol = (uint8_t)t->punct;
    if (t->kind == KL_TOK_PARAM) {
        symbol = '$';
    } else if (t->text.len == 2 && kl_slice_ieq(t->text, KL_S("in"))) {
        symbol = 'i';
    }
    *recent = *recent << 8 | symbol;
    return *recent == ('i' << 24 | '(' << 16 | '$' << 8 | ',') || *recent == ('$' << 24 | ')' << 16 | ',' << 8 | '(');
}

/* Appends the tokens of `sql` without the repetitions in `lists`, which may be NULL, like `text`. Returns false if the
 * rest of the string uses a parameter of a repetition. */
static inline bool put_tokens(
    struct kl_request_key *key, struct kl_slice sql, const struct lists *lists, struct kl_buf *text) {
    size_t n_skipped = 0, n_repetitions = lists != NULL ? lists->n : 0;
    uint32_t recent = 0;
    struct kl_lexer s;
    kl_sql__scan_init(&s, sql);
    for (struct kl_tok t = {0}; key->problem == NULL;) {
        if (n_skipped < n_repetitions && s.cur == lists->repetitions[n_skipped].from) {
            s.cur = lists->repetitions[n_skipped++].to;
        }
        const char *gap = s.cur;
        bool ignores_semicolon = t.kind != KL_TOK_OTHER && t.punct != ';'; /* one could disable a final directive */
        next_token(&s, &t);
        if (t.kind == KL_TOK_END || (t.punct == ';' && ignores_semicolon && is_at_end(s))) {
            break;
        }
        if (t.kind == KL_TOK_BAD) {
            key->problem = "it contains an invalid token";
        }
        key->may_collapse |= may_repeat(&recent, &t);

        char digits[16];
        struct kl_slice token = t.text;
        if (t.kind == KL_TOK_PARAM && n_repetitions > 0) {
            uint32_t number = renumber(lists, number_of(&t));
            if (number == 0) {
                return false;
            }
            token = kl_slice(digits, (size_t)snprintf(digits, sizeof(digits), "$%u", number));
        }
        put_token(key, token);
        if (text != NULL) {
            put_gap(gap == sql.ptr ? KL_SLICE_NONE : kl_slice(gap, (size_t)(t.text.ptr - gap)), text);
            kl_buf_slice(text, token);
        }
    }
    put_token(key, KL_S(""));
    return true;
}

void kl_request_key_init(struct kl_request_key *key, bool is_transaction) {
    key->data[0] = is_transaction;
    key->len = 1;
    key->problem = NULL;
    key->may_collapse = key->has_lists = key->has_collapsed = false;
}

void kl_request_key_add(struct kl_request_key *key, struct kl_slice sql) { put_tokens(key, sql, NULL, NULL); }

void kl_request_key_add_collapsed(struct kl_request_key *key, struct kl_slice sql, struct kl_buf *text) {
    if (key->problem != NULL) {
        return;
    }
    struct lists lists = {0};
    size_t key_len = key->len, text_len = text != NULL ? text->len : 0;
    find_lists(sql, &lists);
    if (!share_parameters(&lists) && put_tokens(key, sql, &lists, text)) {
        key->has_lists |= lists.has_any;
        key->has_collapsed |= lists.n > 0;
        return;
    }

    /* A repeated parameter has a second use, so the string is not collapsed. */
    key->len = key_len;
    if (text != NULL) {
        text->len = text_len;
    }
    put_tokens(key, sql, NULL, text);
}

void kl_request_key_validate(struct kl_request_key *key, struct kl_slice sql) {
    if (key->problem != NULL) {
        return;
    }
    struct kl_lexer s;
    struct kl_tok t;
    bool starts_statement = true, is_empty = true;
    kl_sql__scan_init(&s, sql);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END; kl_sql__scan(&s, &t)) {
        if (starts_statement && (kl_slice_ieq_str(t.text, "rollback") || kl_slice_ieq_str(t.text, "abort"))) {
            key->problem = "ROLLBACK would return the results of work that is not committed";
        }
        starts_statement = t.punct == ';';
        is_empty &= starts_statement;
    }

    if (is_empty) {
        key->problem = "it is empty";
    } else if (!kl_utf8_valid(sql) || memchr(sql.ptr, '\0', sql.len) != NULL) {
        key->problem = "it contains an invalid character";
    }
}
