/* Splits TypeScript or JavaScript into tokens. Without the grammar, a division can look like a regular expression, and
 * the text of JSX like code. The scanner then guesses, and records the ambiguity for callers that must be exact. */
#include "cli/types/scan.h"

#include <ctype.h>

#define DEPTH_MAX 64
#define LOOKAHEAD_BYTES 4096 /* maximum length of a regular expression */

/* Returns the position after the brace that closes a `${` expression, whose contents start at `at`, or NULL. */
static const char *skip_value(const char *at, const char *end, int depth) {
    struct kl_js_scanner s = {.at = at, .end = end, .now = {KL_JS_SIGN, KL_S("{")}, .depth = depth + 1};
    for (int open = 1; depth < DEPTH_MAX && kl_js_next(&s).kind != KL_JS_END;) {
        open += kl_js_is_sign(s.now, "{") - kl_js_is_sign(s.now, "}");
        if (open == 0) {
            return s.at;
        }
    }
    return NULL;
}

/* Returns the position after the literal or regular expression that starts at `at`, or NULL if it is not closed. */
static const char *skip_quoted(const char *at, const char *end, int depth) {
    const char quote = *at++;
    bool in_class = false;
    while (at != NULL && at < end && (*at != '\n' || quote == '`')) {
        if (*at == quote && !in_class) {
            return at + 1;
        }
        in_class = quote == '/' && (*at == '[' || (in_class && *at != ']'));
        if (quote == '`' && at + 1 < end && at[0] == '$' && at[1] == '{') {
            at = skip_value(at + 2, end, depth);
        } else {
            at += 1 + (*at == '\\' && at + 1 < end);
        }
    }
    return NULL;
}

static bool is_word(char c) { return isalnum((unsigned char)c) || c == '_' || c == '$' || (unsigned char)c >= 0x80; }

static void move_to(struct kl_js_scanner *s, const char *to) {
    for (; s->at < to; s->at++) {
        s->n_newlines += *s->at == '\n';
    }
}

/* Moves to the next token, or to the start of a comment that is not closed. */
static void skip_space_and_comments(struct kl_js_scanner *s) {
    while (s->at < s->end) {
        if (s->at + 1 < s->end && s->at[0] == '/' && (s->at[1] == '/' || s->at[1] == '*')) {
            const char *close = s->at[1] == '/' ? "\n" : "*/";
            const char *found = memmem(s->at + 2, (size_t)(s->end - s->at) - 2, close, strlen(close));
            if (found == NULL && s->at[1] == '*') {
                s->ambiguity = "unterminated comment";
                return;
            }
            move_to(s, found != NULL ? found + strlen(close) : s->end);
        } else if (isspace((unsigned char)*s->at)) {
            move_to(s, s->at + 1);
        } else {
            return;
        }
    }
}

/* Returns the position after the regular expression at the current slash, or NULL if the slash is a division. A wrong
 * guess can hide or invent a literal only if the text up to the next slash has a quote. */
static const char *skip_regexp(struct kl_js_scanner *s) {
    const char *after = skip_quoted(s->at, s->at + KL_MIN(s->end - s->at, LOOKAHEAD_BYTES), 0);
    if (kl_js_is_sign(s->previous, "(,=:[&|?{;") || kl_js_is(s->previous, "return")) {
        return after;
    }
    for (const char *c = s->at; after != NULL && c < after; c++) {
        if (*c == '`' || *c == '\'' || *c == '"') {
            s->ambiguity = "\"/\" can be a division or a regular expression";
        }
    }
    return kl_js_is_sign(s->previous, "!>") ? after : NULL;
}

struct kl_js_token kl_js_next(struct kl_js_scanner *s) {
    skip_space_and_comments(s);
    const char *from = s->at, *after = NULL;
    s->previous = s->now;
    s->now = (struct kl_js_token){KL_JS_SIGN, .line = s->n_newlines + 1};
    if (from == s->end) {
        s->now.kind = KL_JS_END;
        after = from;
    } else if (is_word(*from)) {
        s->now.kind = KL_JS_WORD;
        for (after = from; after < s->end && is_word(*after); after++) {
        }
    } else if (*from == '`' || *from == '\'' || *from == '"') {
        after = skip_quoted(from, s->end, s->depth);
        if (after != NULL) {
            s->now.kind = KL_JS_TEXT;
        } else {
            s->ambiguity = "unterminated string";
            after = *from == '`' ? s->end : NULL; /* scanning a template's values again would take exponential time */
        }
    } else if (*from == '/') {
        after = skip_regexp(s);
    }
    move_to(s, after != NULL ? after : from + 1);
    s->now.text = kl_slice(from, (size_t)(s->at - from));
    return s->now;
}

const char *kl_js_value(struct kl_slice literal, bool is_tagged, struct kl_buf *out) {
    static const char letters[] = "nrt", controls[] = "\n\r\t";
    const char *problem = NULL, *end = literal.ptr + literal.len - 1;
    unsigned n = 0;
    for (const char *at = literal.ptr + 1; at != NULL && at < end;) {
        if (*at == '\\') {
            const char *letter = memchr(letters, at[1], strlen(letters));
            if (strchr("ux0123456789bfv\r", at[1]) != NULL || (unsigned char)at[1] >= 0x80) {
                problem = "the string has an unsupported escape sequence";
            }
            kl_buf_append(out, letter != NULL ? controls + (letter - letters) : at + 1, at[1] != '\n');
            at += 2;
        } else if (*end == '`' && at[0] == '$' && at[1] == '{') {
            problem = is_tagged ? problem : "the template has an interpolated value";
            kl_buf_printf(out, "$%u", ++n);
            at = skip_value(at + 2, end, 0);
        } else { /* a template normalizes line endings */
            kl_buf_append(out, *at == '\r' ? "\n" : at, at[0] != '\r' || at[1] != '\n');
            at++;
        }
    }
    return problem;
}
