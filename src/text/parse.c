/* Parsers for the query syntaxes.
 *
 *   web      the syntax of web search boxes; any input is valid
 *   question like web, but any word that is not negated is enough for a match, and excess words are ignored
 *   plain    all words must occur
 *   phrase   the words must occur consecutively
 *   formula  or := and ('|' and)*   and := phrase ('&' phrase)*   phrase := not (('<->' | '<N>') not)*
 *            not := '!' not | '(' or ')' | word [':*']      word: up to an operator or a space, or in single quotes
 *
 * A token that consists of several words, such as joe@example.com, becomes a phrase. */
#include "text/query.h"

#include <ctype.h>

static bool is_blank(char c) { return c == ' ' || (c >= '\t' && c <= '\r'); }

static bool at_end(const struct kl_text__builder *b) { return b->at >= b->text.len; }
static char next(const struct kl_text__builder *b) { return at_end(b) ? '\0' : b->text.ptr[b->at]; }
static void skip_blanks(struct kl_text__builder *b) {
    while (!at_end(b) && is_blank(next(b))) {
        b->at++;
    }
}

/* Returns true if the rest of a question must be ignored. The other syntaxes fail at the limit instead. */
static bool is_full(const struct kl_text__builder *b) {
    return kl_text__is_question(b->syntax) && b->words == KL_TEXT_QUERY_WORDS;
}

/* Adds the term for one word. The syntax determines whether the accented form, the unaccented form or both are used. */
static enum kl_rc add_word(
    struct kl_text__builder *b, const struct kl_text_word *w, enum kl_text_part part, struct kl_text__part *ret) {
    struct kl_text__part plain;
    if (kl_text__is_search(b->syntax)) {
        return kl_text__add_word(b, part == KL_TEXT_WHOLE ? w->plain : w->written, part, ret);
    }
    KL_TRY(kl_text__add_word(b, w->stem, part, ret));
    if (b->syntax != KL_TEXT_QUESTION || !w->accents || is_full(b)) {
        return KL_OK;
    }
    KL_TRY(kl_text__add_word(b, w->plain, part, &plain));
    return kl_text__join(b, KL_TEXT__OR, 0, *ret, plain, ret);
}

/* Works like kl_text_next, but skips the parts of a compound word, which only a document needs. */
static bool next_word(struct kl_text_reader *r, struct kl_text_word *ret) {
    const uint32_t position = r->position;
    while (kl_text_next(r, ret)) {
        if (ret->position != position) {
            return true;
        }
    }
    return false;
}

static bool is_last_word(struct kl_text_reader r) {
    struct kl_text_word w;
    r.language = KL_TEXT_SIMPLE; /* disable stemming, which would overwrite the stem of the current word */
    return !next_word(&r, &w);
}

/* Adds all words of a reader and joins them with `op`. A phrase preserves the distances between the words. `last`
 * selects whether the last word is matched whole or as a prefix; in tsquery syntax it applies to all words, as in
 * PostgreSQL. */
static enum kl_rc add_words_of(struct kl_text__builder *b, struct kl_text_reader *r, enum kl_text__op op,
    enum kl_text_part last, struct kl_text__part *ret) {
    struct kl_text_word w;
    bool any = false;
    size_t run_end = 0; /* the end of the previous word if it is a single character, and otherwise 0 */
    *ret = (struct kl_text__part){.node = KL_TEXT__NONE};
    for (; !is_full(b) && next_word(r, &w); any = true) {
        const bool is_in_run = kl_text__is_search(b->syntax) && kl_text__is_single(r->text, &w);
        b->continues_run = is_in_run && run_end > 0 && kl_text__is_adjacent(r->text, run_end, &w);
        run_end = is_in_run ? w.to : 0;

        enum kl_text_part part = b->syntax == KL_TEXT_FORMULA || is_last_word(*r) ? last : KL_TEXT_WHOLE;
        struct kl_text__part one = {.node = KL_TEXT__NONE};
        if (!w.stop || (part != KL_TEXT_WHOLE && b->syntax != KL_TEXT_FORMULA)) {
            /* a stop word is a valid prefix: "the" may start "theater" */
            KL_TRY(add_word(b, &w, part, &one));
        }
        if (any) {
            KL_TRY(kl_text__join(b, op, 1, *ret, one, ret));
        } else {
            *ret = one;
        }
    }
    /* As in PostgreSQL, stop words after the last word are ignored. */
    ret->after = 0;
    ret->before = ret->node == KL_TEXT__NONE ? 0 : ret->before;
    return KL_OK;
}

/* Returns true if folding may change the words of a string. */
static bool differs_if_folded(struct kl_slice text) {
    struct kl_text_reader r;
    struct kl_text_word w;
    for (kl_text_read(&r, KL_TEXT_SIMPLE, KL_TEXT_FOLDED, text); !r.differs && kl_text_next(&r, &w);) {
    }
    return r.differs;
}

/* Works like add_words_of for a string. The syntax determines whether its words are folded, unfolded or both. */
static enum kl_rc add_words(struct kl_text__builder *b, struct kl_slice text, enum kl_text__op op,
    enum kl_text_part last, struct kl_text__part *ret) {
    struct kl_text_reader r;
    struct kl_text__part folded;
    kl_text_read(&r, b->language, kl_text__is_search(b->syntax) ? KL_TEXT_FOLDED : KL_TEXT_UNFOLDED, text);
    KL_TRY(add_words_of(b, &r, op, last, ret));
    if (b->syntax != KL_TEXT_QUESTION || !differs_if_folded(text)) {
        return KL_OK;
    }
    kl_text_read(&r, b->language, KL_TEXT_FOLDED, text);
    KL_TRY(add_words_of(b, &r, op, last, &folded));
    return kl_text__join(b, KL_TEXT__OR, 0, *ret, folded, ret);
}

/* ---- web ---- */

/* Returns true for a character that ends a token. The operators of the formula syntax have no other meaning here. */
static bool is_separator(char c) { return is_blank(c) || (c != '\0' && strchr("&|!()<", c) != NULL); }

static void skip_separators(struct kl_text__builder *b) {
    while (is_separator(next(b))) {
        b->at++;
    }
}

/* Parses one operand of the web syntax: a phrase in double quotes, or a token that may end in '*' for a prefix
 * match. */
static enum kl_rc web_operand(struct kl_text__builder *b, struct kl_text__part *ret) {
    if (next(b) == '"') {
        size_t from = ++b->at;
        while (!at_end(b) && next(b) != '"') {
            b->at++;
        }
        struct kl_slice quoted = kl_slice(b->text.ptr + from, b->at - from);
        b->at += !at_end(b);
        return add_words(b, quoted, KL_TEXT__PHRASE, KL_TEXT_WHOLE, ret);
    }
    size_t start = b->at;
    while (!at_end(b) && !is_separator(next(b)) && next(b) != '"' && (next(b) != ':' || b->at == start)) {
        b->at++;
    }
    struct kl_slice word = kl_slice(b->text.ptr + start, b->at - start);
    bool star = word.len > 1 && word.ptr[word.len - 1] == '*';
    enum kl_text_part last = KL_TEXT_WHOLE;
    if (star) {
        last = kl_text__is_search(b->syntax) ? KL_TEXT_WRITTEN : KL_TEXT_PREFIX;
    }
    return add_words(b, word, KL_TEXT__PHRASE, last, ret);
}

/* Consumes the keyword "or" and returns true, if it appears between two operands. */
static bool consume_or(struct kl_text__builder *b, bool has_left) {
    struct kl_slice rest = kl_slice_from(b->text, b->at);
    if (!has_left || rest.len <= 3 || !kl_slice_ieq(kl_slice(rest.ptr, 2), KL_S("or"))) {
        return false;
    }
    unsigned char after = (unsigned char)rest.ptr[2];
    bool continues_word = after >= 0x80 || isalnum(after) || after == '-' || after == '_';
    bool found = !continues_word && kl_slice_trim(kl_slice_from(rest, 3)).len > 0;
    b->at += found ? 2 : 0;
    return found;
}

/* Parses the web, search and question syntaxes, which consist of words, quoted phrases, negations and "or". */
static enum kl_rc parse_web(struct kl_text__builder *b, struct kl_text__part *ret) {
    struct kl_text__part before = {.node = KL_TEXT__NONE}, all = before, ruled_out = before, one;
    bool has_or = false, has_left = false, any = kl_text__is_question(b->syntax);
    for (skip_separators(b); !at_end(b) && !is_full(b); skip_separators(b)) {
        if (!any && consume_or(b, has_left)) {
            if (has_or) {
                KL_TRY(kl_text__join(b, KL_TEXT__OR, 0, before, all, &before));
            } else {
                before = all;
            }
            all = (struct kl_text__part){.node = KL_TEXT__NONE};
            has_or = true;
            has_left = false;
            continue;
        }
        size_t negations = 0;
        for (; next(b) == '-' && negations < (b->syntax == KL_TEXT_WEB ? KL_TEXT__MAX_DEPTH / 2 : 1); b->at++) {
            negations++;
        }
        bool negated = negations > 0;
        while (is_separator(next(b)) && !is_blank(next(b))) { /* as in -(word) */
            b->at++;
        }
        KL_TRY(web_operand(b, &one));
        for (; negations > 0; negations--) {
            KL_TRY(kl_text__negate(b, one, &one));
        }
        struct kl_text__part *to = any && negated ? &ruled_out : &all;
        KL_TRY(kl_text__join(b, any && !negated ? KL_TEXT__OR : KL_TEXT__AND, 0, *to, one, to));
        has_left = true;
    }
    KL_TRY(kl_text__join(b, KL_TEXT__AND, 0, all, ruled_out, &all));
    *ret = all;
    return has_or ? kl_text__join(b, KL_TEXT__OR, 0, before, all, ret) : KL_OK;
}

/* Returns true for a Unicode space. As in PostgreSQL, websearch_to_tsquery does not split at a no-break space. */
static bool is_space(const struct kl_text__builder *b, uint32_t c) {
    bool is_no_break = c == 0x00A0 || c == 0x2007 || c == 0x202F;
    return kl_utf8_is(c, KL_LETTER_SPACE) || (b->syntax != KL_TEXT_WEB && (is_no_break || c == 0x0085));
}

/* Calls parse_web for a copy of the text in which all spaces are ASCII. */
static enum kl_rc parse_web_with_any_spaces(struct kl_text__builder *b, struct kl_text__part *ret) {
    const struct kl_slice original = b->text;
    kl_autofree char *copy = kl_xmalloc(original.len + 1);
    for (size_t at = 0, width; at < original.len; at += width) {
        uint32_t c;
        width = kl_utf8_char(kl_slice_from(original, at), &c);
        if (is_space(b, c)) {
            memset(copy + at, ' ', width);
        } else {
            memcpy(copy + at, original.ptr + at, width);
        }
    }

    b->text = kl_slice(copy, original.len);
    enum kl_rc rc = parse_web(b, ret);
    b->text = original;
    return rc;
}

/* ---- formula ---- */

static enum kl_rc bad_formula(struct kl_text__builder *b) {
    return kl_fail(b->err, KL_E_EXEC, "syntax error in tsquery: \"%.*s\"", KL_FMT(b->text));
}

/* Reads a word in single quotes into `out`. A quote or backslash inside it is doubled or escaped with a backslash. */
static enum kl_rc quoted(struct kl_text__builder *b, struct kl_buf *out) {
    for (b->at++; !at_end(b); b->at++) {
        char c = next(b);
        if (c == '\'' && !(b->at + 1 < b->text.len && b->text.ptr[b->at + 1] == '\'')) {
            b->at++;
            return KL_OK;
        }
        b->at += c == '\'' || (c == '\\' && b->at + 1 < b->text.len);
        kl_buf_putc(out, next(b));
    }
    return bad_formula(b);
}

/* Parses the optional prefix marker and weights after a word. Stores the weights in b->weights. */
static enum kl_rc flags(struct kl_text__builder *b, enum kl_text_part *ret) {
    *ret = KL_TEXT_WHOLE;
    b->weights = 0;
    if (next(b) != ':') {
        return KL_OK;
    }
    for (b->at++; !at_end(b) && !is_blank(next(b)) && !strchr("&|!()<", next(b)); b->at++) {
        int weight = kl_tsvector_weight(next(b));
        if (weight >= 0) {
            b->weights |= (uint8_t)(1 << weight);
        } else if (next(b) == '*') {
            *ret = KL_TEXT_PREFIX;
        } else {
            return bad_formula(b);
        }
    }
    return *ret != KL_TEXT_WHOLE || b->weights != 0 ? KL_OK : bad_formula(b);
}

/* Parses one word in tsquery syntax, which may be quoted and may be followed by flags, as in ":*AB". */
static enum kl_rc formula_word(struct kl_text__builder *b, struct kl_text__part *ret) {
    struct kl_buf text;
    enum kl_text_part prefix;
    enum kl_rc rc = KL_OK;
    kl_buf_init(&text, b->text.len + 1);
    if (next(b) == '\'') {
        rc = quoted(b, &text);
    } else {
        for (; !at_end(b) && !is_blank(next(b)) && !strchr("&|!()<:", next(b)); b->at++) {
            b->at += next(b) == '\\'; /* a backslash escapes the next character, which must exist */
            kl_buf_putc(&text, next(b));
        }
        rc = text.len && b->at <= b->text.len ? KL_OK : bad_formula(b);
    }
    if (rc == KL_OK) {
        rc = flags(b, &prefix);
    }
    struct kl_slice word = kl_buf_view(&text);
    if (rc == KL_OK && b->syntax == KL_TEXT__STORED) {
        /* A word that is longer than any stem is truncated, as it is in documents. */
        word = word.len > KL_TEXT_STEM_BYTES ? kl_utf8_cut(word, KL_TEXT_WORD_BYTES) : word;
        rc = kl_text__add_word(b, word, prefix, ret);
    } else if (rc == KL_OK) {
        rc = add_words(b, word, KL_TEXT__PHRASE, prefix, ret);
    }
    kl_buf_deinit(&text);
    return rc;
}

/* Consumes the operator `op` if it comes next, and returns true if it did. For a phrase operator, stores its
 * distance. */
static bool consume_operator(struct kl_text__builder *b, enum kl_text__op op, uint32_t *distance) {
    skip_blanks(b);
    if (op != KL_TEXT__PHRASE) {
        bool found = next(b) == (op == KL_TEXT__OR ? '|' : '&');
        b->at += found;
        return found;
    }
    size_t at = b->at + 1;
    uint32_t n = 0;
    if (next(b) != '<') {
        return false;
    }
    if (at < b->text.len && b->text.ptr[at] == '-') {
        n = 1;
        at++;
    } else {
        size_t from = at;
        for (; at < b->text.len && b->text.ptr[at] >= '0' && b->text.ptr[at] <= '9' && n <= 16384; at++) {
            n = n * 10 + (uint32_t)(b->text.ptr[at] - '0');
        }
        if (at == from || n > 16384) {
            return false;
        }
    }
    if (at >= b->text.len || b->text.ptr[at] != '>') {
        return false;
    }
    b->at = at + 1;
    *distance = n;
    return true;
}

static enum kl_rc formula(struct kl_text__builder *b, enum kl_text__op op, struct kl_text__part *ret);

/* Parses a negation, a parenthesized expression or a word. Enforces the limit on the nesting depth. */
static enum kl_rc formula_not(struct kl_text__builder *b, struct kl_text__part *ret) {
    enum kl_rc rc;
    skip_blanks(b);
    if (next(b) != '!' && next(b) != '(') {
        return formula_word(b, ret);
    }
    if (++b->depth > KL_TEXT__MAX_DEPTH) {
        return kl_fail(b->err, KL_E_EXEC, "text search query is nested more than %d levels deep", KL_TEXT__MAX_DEPTH);
    }
    if (b->text.ptr[b->at++] == '!') {
        rc = formula_not(b, ret);
        if (rc == KL_OK) {
            rc = kl_text__negate(b, *ret, ret);
        }
    } else {
        rc = formula(b, KL_TEXT__OR, ret);
        skip_blanks(b);
        if (rc == KL_OK && next(b) != ')') {
            rc = bad_formula(b);
        }
        b->at++;
    }
    b->depth--;
    return rc;
}

/* Parses one operand of `op`, which is an expression of the next higher precedence. */
static enum kl_rc formula_operand(struct kl_text__builder *b, enum kl_text__op op, struct kl_text__part *ret) {
    if (op == KL_TEXT__PHRASE) {
        return formula_not(b, ret);
    }
    return formula(b, op == KL_TEXT__OR ? KL_TEXT__AND : KL_TEXT__PHRASE, ret);
}

static enum kl_rc formula(struct kl_text__builder *b, enum kl_text__op op, struct kl_text__part *ret) {
    struct kl_text__part more;
    uint32_t distance = 0;
    KL_TRY(formula_operand(b, op, ret));
    while (consume_operator(b, op, &distance)) {
        KL_TRY(formula_operand(b, op, &more));
        KL_TRY(kl_text__join(b, op, distance, *ret, more, ret));
    }
    return KL_OK;
}

static enum kl_rc parse_formula(struct kl_text__builder *b, struct kl_text__part *ret) {
    skip_blanks(b);
    if (at_end(b)) {
        return KL_OK;
    }
    KL_TRY(formula(b, KL_TEXT__OR, ret));
    skip_blanks(b);
    return at_end(b) ? KL_OK : bad_formula(b);
}

enum kl_rc kl_text__parse(struct kl_text__builder *b, struct kl_text__part *ret) {
    switch (b->syntax) {
    case KL_TEXT_SEARCH:
    case KL_TEXT_WEB:
    case KL_TEXT_QUESTION:
    case KL_TEXT_ANY_WORD:
        return parse_web_with_any_spaces(b, ret);
    case KL_TEXT_PLAIN:
        return add_words(b, b->text, KL_TEXT__AND, KL_TEXT_WHOLE, ret);
    case KL_TEXT_PHRASE:
        return add_words(b, b->text, KL_TEXT__PHRASE, KL_TEXT_WHOLE, ret);
    default:
        return parse_formula(b, ret);
    }
}
