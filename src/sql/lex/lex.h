/* The tokens of SQL, by PostgreSQL's lexical rules plus `backtick` identifiers. One reader for
 * everything that looks at text: splitting, shapes, KalamDB's own statements, the guard in front of
 * PostgreSQL's parser.
 *
 * The reader never fails and never reads past its slice: what is no token comes out as KL_TOK_BAD.
 * Bytes above 0x7f are letters. */
#ifndef KL_SQL_LEX_LEX_H
#define KL_SQL_LEX_LEX_H

#include "sql/lex/work.h"
#include "types/types.h"

enum kl_tok_kind {
    KL_TOK_END,
    KL_TOK_WORD,   /* unquoted identifier or keyword */
    KL_TOK_IDENT,  /* "x" or `x` */
    KL_TOK_STRING, /* 'x', E'x', $tag$x$tag$ */
    KL_TOK_BYTES,  /* X'DEAD' */
    KL_TOK_OTHER,  /* B'01' N'x' U&'x' U&"x", E'x' continued on another line: left to PostgreSQL's parser */
    KL_TOK_INT,
    KL_TOK_NUMBER, /* with a point or an exponent */
    KL_TOK_PARAM,  /* $1 */
    KL_TOK_OP,     /* a run of operator characters, :: and := */
    KL_TOK_PUNCT,  /* one of ( ) [ ] , ; . : */
    KL_TOK_BAD,
};
enum kl_tok_flag {
    KL_TOK_DOUBLED = 1,      /* holds a doubled quote */
    KL_TOK_ESCAPES = 2,      /* E'': backslashes mean something */
    KL_TOK_DOLLAR = 4,       /* $tag$: body is all between the tags */
    KL_TOK_OPEN_QUOTE = 8,   /* BAD: the quote is never closed */
    KL_TOK_OPEN_COMMENT = 16 /* BAD: the comment is never closed */
};
struct kl_tok {
    uint8_t kind, flags;
    char punct;        /* PUNCT: which; else 0 */
    uint8_t body_off;  /* quoted kinds: where the body starts in text (long tags: KL_TOK_BAD) */
    uint8_t body_tail; /* and how many bytes follow it */
    struct kl_slice text;
};
struct kl_lexer {
    const char *start, *cur, *end;
    const char *signs, *signs_end; /* the + and - after the last operator, each of which is a token */
};

static inline void kl_sql__scan_init(struct kl_lexer *s, struct kl_slice text) {
    s->start = s->cur = s->signs = s->signs_end = text.ptr;
    s->end = text.ptr ? text.ptr + text.len : text.ptr;
}
/* At the end KL_TOK_END, again and again. */
void kl_sql__scan(struct kl_lexer *s, struct kl_tok *ret);
/* The token, if it is next, without making one. */
bool kl_sql__scan_punct(struct kl_lexer *s, char punct);
/* Brackets, commas, whole numbers and blanks, which are much of a long INSERT. Returns the end of the last token,
 * `last` when there was none. */
const char *kl_sql__scan_plain(struct kl_lexer *s, const char *last);
/* 1-based byte offset of a token. */
static inline int kl_sql__tok_pos(const struct kl_lexer *s, const struct kl_tok *t) {
    return (int)(t->text.ptr - s->start) + 1;
}
static inline struct kl_slice kl_sql__tok_body(const struct kl_tok *t) {
    return kl_slice(t->text.ptr + t->body_off, t->text.len - t->body_off - t->body_tail);
}
static inline bool kl_sql__tok_is(const struct kl_tok *t, char punct) {
    return t->kind == KL_TOK_PUNCT && t->punct == punct;
}

/* ---- values of literal tokens ---- (borrow the text, or the arena where quotes or escapes had to
 * be undone) */
/* STRING: the decoded text. KL_E_INVALID_SQL for a bad escape, KL_E_TOO_LARGE when the arena is
 * full. */
enum kl_rc kl_sql__string(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret);
/* INT or NUMBER: BIGINT when it fits, else DECIMAL; KL_E_TYPE beyond 38 digits. */
enum kl_rc kl_sql__number(struct kl_slice text, bool negative, struct kl_val *ret);
/* PostgreSQL's type of an integer literal: INT where it fits. Other values stay. */
static inline struct kl_val kl_sql__narrowed(struct kl_val v) {
    v.type = v.type == KL_T_BIGINT && kl_int_fits(KL_T_INT, v.i) ? KL_T_INT : v.type;
    return v;
}
/* BYTES: X'DEAD'. KL_E_INVALID_SQL for an odd or a wrong digit. */
enum kl_rc kl_sql__bytes(struct kl_slice hex, struct kl_arena *arena, struct kl_val *ret);
/* WORD or IDENT as a name: folded to lower case, doubled quotes undone. ptr NULL when the arena is
 * full. */
struct kl_slice kl_sql__name(const struct kl_tok *t, struct kl_arena *arena);
/* The same, but in quotes as it is written. */
struct kl_slice kl_sql__spelled_name(const struct kl_tok *t, struct kl_arena *arena);
/* `default.` and `user.`: namespaces that PostgreSQL's parser takes in quotes only. The scan stands behind the word. */
bool kl_sql__is_qualifier(const struct kl_lexer *s, const struct kl_tok *t);
/* A user's name: a string or a name, as it is written. KL_E_TOO_LARGE: no room. */
enum kl_rc kl_sql__user_id(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret);

/* Nesting that a recursive parser would meet, estimated from tokens: what stands in front of
 * PostgreSQL's parser, whose tree is walked recursively. KL_E_INVALID_SQL past KL_SQL_MAX_DEPTH, and for a
 * text that PostgreSQL's scanner would divide differently or would read in quadratic time. */
#define KL_SQL_MAX_DEPTH 4096
#define KL_SQL_STACK_BYTES ((size_t)64 << 20) /* that a thread needs for statements so deep */
enum kl_rc kl_sql__check_depth(struct kl_slice text, struct kl_err *err);

/* ---- errors that every folder of sql/ gives ---- */
enum kl_rc kl_sql__no_room(struct kl_err *err); /* KL_E_TOO_LARGE: the arena's budget is used up */
/* "GRANT is not available in this version". */
enum kl_rc kl_sql__unavailable(struct kl_err *err, const char *what);

/* ---- statements of a request ---- */
struct kl_stmt_text {
    struct kl_slice text;
    size_t offset; /* of its first byte in the request */
};
#define KL_SQL_MAX_STATEMENTS 10000
/* Splits on `;` outside quotes, dollar quotes, comments and parentheses-free rules of PostgreSQL; drops empty ones.
 * KL_E_BATCH_PARSE: "Unterminated quoted string in SQL batch" ... ; nothing left: KL_E_EMPTY_SQL. Input must be valid
 * UTF-8 without NUL: KL_E_INVALID_SQL. */
enum kl_rc kl_sql_split(
    struct kl_slice sql, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n, struct kl_err *err);
/* Length, no NUL, valid UTF-8. */
enum kl_rc kl_sql__check_text(struct kl_slice sql, struct kl_err *err);
/* The statement for a log: no value of it. Literals are ?, what follows PASSWORD and CREDENTIALS too, comments are
 * gone; cut at max bytes. */
void kl_sql_redact(struct kl_slice stmt, size_t max, struct kl_buf *out);
/* The message of its error for a log: what it quotes is "..." unless it is a name, or stands in the redacted
 * statement. */
void kl_sql_redact_message(
    struct kl_slice message, struct kl_slice stmt, struct kl_slice redacted_stmt, struct kl_buf *out);
/* Whether it has one of these words: then its text must not come back in an error message. */
bool kl_sql_has_secret(struct kl_slice stmt);

/* ---- files (file_calls.c) ---- */
#define KL_SQL_MAX_FILE_CALLS 1000
struct kl_file_call {
    struct kl_slice name; /* of the file */
    size_t at, len;       /* of the whole FILE("name") in the text */
};
/* In their order. */
enum kl_rc kl_sql_file_calls(
    struct kl_slice sql, struct kl_arena *arena, struct kl_file_call **ret, size_t *ret_n, struct kl_err *err);

/* ---- parameters ---- */
struct kl_params {
    const struct kl_val *vals;
    size_t n;
};
/* n values are given: KL_E_INVALID_PARAMETER when the text has no place for the last. */
enum kl_rc kl_sql_check_params(struct kl_slice sql, size_t n, struct kl_err *err);
/* The highest n of a $n outside quotes and comments; above UINT16_MAX it is not exact. */
size_t kl_sql_count_params(struct kl_slice sql);
/* Adds a hint to the error of a statement that has parameters written in another way. */
void kl_sql__hint_params(struct kl_slice stmt, struct kl_params params, struct kl_err *err);

#endif
