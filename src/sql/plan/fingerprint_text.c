/* Converts fingerprints and original statements to text for PostgreSQL's parser. See fingerprint.h. */
#include "sql/plan/fingerprint.h"
#include <stdio.h>

#define PLACEHOLDER_SIZE 12 /* enough for a placeholder such as " $65535 " */

/* Decodes the type of the value marker at *p, and advances *p past the marker. */
static struct kl_type marker_type(const char **p) {
    switch (*(*p)++) {
    case 'i':
        return KL_TYPE(INT);
    case 'l':
        return KL_TYPE(BIGINT);
    case 'f':
        return KL_TYPE(DOUBLE);
    case 'b':
        return KL_TYPE(BOOLEAN);
    case 'x':
        return KL_TYPE(BYTES);
    case 't':
        return KL_TYPE(TEXT);
    case 'd': {
        uint8_t precision = *(*p)++ == '1' ? 18 : 38;
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = precision, .scale = (uint8_t)(*(*p)++ - 0x20)};
    }
    case 'a':
        return (struct kl_type){.id = KL_T_NULL, .pg = (uint8_t) * (*p)++};
    case 'T':
        return (struct kl_type){.id = (uint8_t)(*(*p)++ - 0x20)};
    default:
        return KL_TYPE(NULL); /* the value markers 'o' and 's' stand for untyped values */
    }
}

enum kl_rc kl_sql__fingerprint_text(const struct kl_fingerprint *s, struct kl_arena *arena, char **ret_text,
    struct kl_type **ret_types, struct kl_err *err) {
    const char *p = s->key.ptr + s->prefix_len, *end = s->key.ptr + s->key.len;
    size_t marks = 0;
    for (const char *q = p; q < end; q++) {
        marks += *q == 1 || *q == 2;
    }
    char *text = kl_arena_alloc(arena, (size_t)(end - p) + marks * PLACEHOLDER_SIZE + 1), *out = text;
    struct kl_type *types = KL_ARENA_ARRAY(arena, struct kl_type, s->n_values + 1);
    KL_TRY_ALLOC(text && types, err);
    unsigned n = 0;
    while (p < end) {
        if (*p == 1) {
            p++;
            KL_ASSERT(n < s->n_values);
            types[n++] = marker_type(&p);
            out += snprintf(out, PLACEHOLDER_SIZE, " $%u ", n);
        } else if (*p == 2) {
            out += snprintf(out, PLACEHOLDER_SIZE, " $%u ", (unsigned)((p[1] - 0x20) << 6 | (p[2] - 0x20)) + 1);
            p += 3;
        } else {
            *out++ = *p++;
        }
    }
    *out = '\0';
    KL_ASSERT(n == s->n_values);
    *ret_text = text;
    *ret_types = types;
    return KL_OK;
}

static bool accepts_empty_parens(struct kl_slice w) {
    static const char *const names[] = {
        "current_user", "current_timestamp", "current_date", "current_role", "current_time", "session_user"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (kl_slice_ieq_str(w, names[i])) {
            return true;
        }
    }
    return false;
}

/* Writes the backtick identifier `x` as "x", and returns the new end of the output. */
static char *requote(char *out, const struct kl_tok *t) {
    struct kl_slice body = kl_sql__tok_body(t);
    *out++ = '"';
    for (size_t i = 0; i < body.len; i++) {
        char c = body.ptr[i];
        i += c == '`'; /* skip the second backtick of a doubled (escaped) pair */
        if (c == '"') {
            *out++ = '"';
        }
        *out++ = c;
    }
    *out++ = '"';
    return out;
}

/* Returns true if `( )` directly follows the current token, and stores the positions of both parentheses. */
static bool empty_parens(struct kl_lexer ahead, const char **open, const char **close) {
    struct kl_tok t;
    kl_sql__scan(&ahead, &t);
    *open = t.text.ptr;
    if (t.punct != '(') {
        return false;
    }
    kl_sql__scan(&ahead, &t);
    *close = t.text.ptr;
    return t.punct == ')';
}

int kl_sql__original_position(struct kl_slice stmt, int position) {
    struct kl_lexer s;
    struct kl_tok t;
    int added = 0;
    kl_sql__scan_init(&s, stmt);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END; kl_sql__scan(&s, &t)) {
        if (kl_sql__tok_pos(&s, &t) + added >= position) {
            break;
        }
        added += kl_sql__is_qualifier(&s, &t) ? 2 : 0;
    }
    return position - added;
}

enum kl_rc kl_sql__plain_text(struct kl_slice stmt, struct kl_arena *arena, char **ret_text, struct kl_err *err) {
    char *text = kl_arena_alloc(arena, stmt.len * 2 + 1), *out = text;
    KL_TRY_ALLOC(text, err);
    struct kl_lexer s;
    struct kl_tok t;
    const char *done = stmt.ptr;
    bool dot = false;
    kl_sql__scan_init(&s, stmt);
    for (kl_sql__scan(&s, &t); t.kind != KL_TOK_END; kl_sql__scan(&s, &t)) {
        const char *open, *close;
        memcpy(out, done, (size_t)(t.text.ptr - done)); /* copy the whitespace and comments before the token */
        out += t.text.ptr - done;
        done = t.text.ptr + t.text.len;
        if (t.kind == KL_TOK_IDENT && t.text.ptr[0] == '`') {
            out = requote(out, &t);
        } else if (kl_sql__is_qualifier(&s, &t)) {
            struct kl_slice quoted = t.text.len == 4 ? KL_S("\"user\"") : KL_S("\"default\"");
            memcpy(out, quoted.ptr, quoted.len);
            out += quoted.len;
        } else {
            memcpy(out, t.text.ptr, t.text.len);
            out += t.text.len;
        }
        if (t.kind == KL_TOK_WORD && !dot && accepts_empty_parens(t.text) && empty_parens(s, &open, &close)) {
            memcpy(out, done, (size_t)(close + 1 - done));
            out[open - done] = out[close - done] = ' ';
            out += close + 1 - done;
            done = s.cur = close + 1;
        }
        dot = t.punct == '.';
    }
    if (stmt.len > 0) { /* An empty statement may have a NULL pointer. */
        memcpy(out, done, (size_t)(stmt.ptr + stmt.len - done));
        out += stmt.ptr + stmt.len - done;
    }
    *out = '\0';
    *ret_text = text;
    return KL_OK;
}
