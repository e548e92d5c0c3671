/* The SQL lexer, which follows PostgreSQL's lexical rules and also accepts `backtick` identifiers. Everything that
 * inspects SQL text uses it: statement splitting, fingerprints, the parser for KalamDB's own statements, and the depth
 * check that precedes PostgreSQL's parser.
 *
 * The lexer never fails and never reads past its input; invalid text becomes a KL_TOK_BAD token. Bytes above 0x7f are
 * treated as letters. Tokens point into the input. The functions may be called on any thread. */
#ifndef KL_SQL_LEX_LEX_H
#define KL_SQL_LEX_LEX_H

#include "sql/lex/work.h"
#include "types/types.h"

enum kl_tok_kind {
    KL_TOK_END,
    KL_TOK_WORD,   /* unquoted identifier or keyword */
    KL_TOK_IDENT,  /* quoted identifier: "x" or `x` */
    KL_TOK_STRING, /* string literal: 'x' or E'x', with its continuations on later lines, or $tag$x$tag$ */
    KL_TOK_BYTES,  /* hexadecimal bytes literal, such as X'DEAD' */
    /* literals that only PostgreSQL's parser decodes: B'01', N'x', U&'x' and U&"x" */
    KL_TOK_OTHER,
    KL_TOK_INT,
    KL_TOK_NUMBER, /* a number with a decimal point or an exponent */
    KL_TOK_PARAM,  /* parameter placeholder, such as $1 */
    KL_TOK_OP,     /* a run of operator characters, or one of the operators :: and := */
    KL_TOK_PUNCT,  /* one of ( ) [ ] , ; . : */
    KL_TOK_BAD,
};
enum kl_tok_flag {
    KL_TOK_DOUBLED = 1,       /* the text between the quotes contains a doubled quote */
    KL_TOK_ESCAPES = 2,       /* an E'' string, in which backslashes start escape sequences */
    KL_TOK_DOLLAR = 4,        /* a dollar-quoted string, whose body is all text between the tags */
    KL_TOK_OPEN_QUOTE = 8,    /* a KL_TOK_BAD token for an unterminated quote */
    KL_TOK_OPEN_COMMENT = 16, /* a KL_TOK_BAD token for an unterminated comment */
    KL_TOK_CONTINUED = 32, /* a string of several parts, whose body includes the quotes and line breaks between them */
};
struct kl_tok {
    uint8_t kind, flags;
    char punct;       /* the character of a KL_TOK_PUNCT token, and 0 for other kinds */
    uint8_t body_off; /* offset of a quoted token's body within text; a dollar tag that is too long yields KL_TOK_BAD */
    uint8_t body_tail; /* number of bytes after the body of a quoted token */
    struct kl_slice text;
};
struct kl_lexer {
    const char *start, *cur, *end;
    /* range of the + and - characters that trail the last operator, each of which is a separate token */
    const char *signs, *signs_end;
};

/* Initializes the lexer at the start of `text`, which must outlive the lexer and its tokens. */
static inline void kl_sql__scan_init(struct kl_lexer *s, struct kl_slice text) {
    s->start = s->cur = s->signs = s->signs_end = text.ptr;
    s->end = text.ptr ? text.ptr + text.len : text.ptr;
}
/* Reads the next token, skipping white space and comments. At the end of the input, every call yields KL_TOK_END. */
void kl_sql__scan(struct kl_lexer *s, struct kl_tok *ret);
/* Consumes the character `punct` if it is next, without building a token, and returns whether it was. */
bool kl_sql__scan_punct(struct kl_lexer *s, char punct);
/* Skips tokens without building them, but no semicolon, quoted token or comment. Returns the end of the last
 * token that was skipped, or `last` if there was none. */
const char *kl_sql__scan_plain(struct kl_lexer *s, const char *last);
/* Returns the first occurrence of `comment` in the white space and comments of `text`, or NULL. Text in a string or in
 * a quoted identifier does not count. */
const char *kl_sql__find_comment(struct kl_slice text, const char *comment);
/* Returns the quote that continues the string before p, or NULL. Only white space and -- comments may come between
 * the two parts, and they must include a line break. */
const char *kl_sql__find_continuation(const char *p, const char *end);
/* Returns the 1-based byte position of a token in the input. */
static inline int kl_sql__tok_pos(const struct kl_lexer *s, const struct kl_tok *t) {
    return (int)(t->text.ptr - s->start) + 1;
}

/* Returns the text of a token without its prefix and quotes. Escapes and doubled quotes are not decoded. */
static inline struct kl_slice kl_sql__tok_body(const struct kl_tok *t) {
    return kl_slice(t->text.ptr + t->body_off, t->text.len - t->body_off - t->body_tail);
}

/* Returns true if the token is the punctuation character `punct`. */
static inline bool kl_sql__tok_is(const struct kl_tok *t, char punct) {
    return t->kind == KL_TOK_PUNCT && t->punct == punct;
}

/* ---- Values of tokens. Results point into the SQL text, or into the arena if they had to be decoded. ---- */
/* Decodes a KL_TOK_STRING token. Returns KL_E_INVALID_SQL for an invalid escape sequence, or KL_E_TOO_LARGE if the
 * arena is full. */
enum kl_rc kl_sql__string(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret);
/* Converts the text of a KL_TOK_INT or KL_TOK_NUMBER token to a BIGINT if it fits, and otherwise to a DECIMAL. A number
 * with an exponent may become a DOUBLE. Returns KL_E_TYPE if it has more than 38 digits. */
enum kl_rc kl_sql__number(struct kl_slice text, bool negative, struct kl_val *ret);
/* Returns v as an INT if it is a BIGINT that fits, which is how PostgreSQL types integer literals. Other values are
 * returned unchanged. */
static inline struct kl_val kl_sql__narrowed(struct kl_val v) {
    v.type = v.type == KL_T_BIGINT && kl_int_fits(KL_T_INT, v.i) ? KL_T_INT : v.type;
    return v;
}
/* Decodes the hexadecimal body of a literal such as X'DEAD'. Returns KL_E_INVALID_SQL for an invalid digit or an odd
 * number of digits, or KL_E_TOO_LARGE if the arena is full. */
enum kl_rc kl_sql__bytes(struct kl_slice hex, struct kl_arena *arena, struct kl_val *ret);
/* Copies a KL_TOK_WORD or KL_TOK_IDENT token into the arena as a lowercase name, with doubled quotes collapsed. The
 * result's ptr is NULL if the arena is full. */
struct kl_slice kl_sql__name(const struct kl_tok *t, struct kl_arena *arena);
/* Returns a name like kl_sql__name, but preserves the case of a quoted identifier. */
struct kl_slice kl_sql__spelled_name(const struct kl_tok *t, struct kl_arena *arena);
/* Returns true if t is the word `default` or `user` and the next token is a dot. PostgreSQL's parser accepts
 * these namespace names only in quotes. t must be the last token that was read from s. */
bool kl_sql__is_qualifier(const struct kl_lexer *s, const struct kl_tok *t);
/* Decodes a user name from a string or an identifier, preserving its case. Returns KL_E_TOO_LARGE if the arena is full,
 * or KL_E_INVALID_SQL for an invalid escape sequence. */
enum kl_rc kl_sql__user_id(const struct kl_tok *t, struct kl_arena *arena, struct kl_slice *ret);

/* Maximum nesting depth of a statement, as estimated from its tokens. */
#define KL_SQL_MAX_DEPTH 4096
#define KL_SQL_STACK_BYTES ((size_t)64 << 20) /* stack size that a thread needs for statements of the maximum depth */
/* Checks text before it is passed to PostgreSQL's parser, whose tree is walked recursively. Fails with KL_E_INVALID_SQL
 * if the estimated nesting exceeds KL_SQL_MAX_DEPTH, or if PostgreSQL's scanner would tokenize the text differently or
 * take quadratic time. Also charges the thread's budget for parsing (work.h). */
enum kl_rc kl_sql__check_depth(struct kl_slice text, struct kl_err *err);

/* ---- Errors that are used throughout sql/ ---- */
/* Fails with KL_E_UNSUPPORTED and the message "<feature> is not available in this version". */
kl_failure kl_sql__unavailable(struct kl_err *err, const char *feature);

/* ---- Splitting a request into statements ---- */
struct kl_stmt_text {
    struct kl_slice text;
    size_t offset; /* offset of the statement's first byte in the request */
};
#define KL_SQL_MAX_STATEMENTS 10000
/* Splits a request at semicolons outside quotes, dollar quotes and comments, and drops empty statements. The array is
 * allocated in `arena` and points into `sql`. Fails with KL_E_BATCH_PARSE for an unterminated quote or comment or too
 * many statements, with KL_E_EMPTY_SQL if there is no statement, and with KL_E_INVALID_SQL if kl_sql__check_text
 * rejects the text. */
enum kl_rc kl_sql_split(
    struct kl_slice sql, struct kl_arena *arena, struct kl_stmt_text **ret, size_t *ret_n, struct kl_err *err);
/* Fails with KL_E_INVALID_SQL if the text is longer than 1 MiB, contains a NUL byte or is not valid UTF-8. */
enum kl_rc kl_sql__check_text(struct kl_slice sql, struct kl_err *err);
/* Appends the statement to `out` without its values, for logging. Literals and the values after PASSWORD and
 * CREDENTIALS are replaced with ?, and comments are removed. The output is truncated at `max` bytes. */
void kl_sql_redact(struct kl_slice stmt, size_t max, struct kl_buf *out);
/* Appends a statement's error message to `out`, for logging. Quoted text is replaced with "..." unless it is an object
 * name or also appears in the redacted statement. */
void kl_sql_redact_message(
    struct kl_slice message, struct kl_slice stmt, struct kl_slice redacted_stmt, struct kl_buf *out);
/* Returns true if the statement contains the word PASSWORD or CREDENTIALS, or cannot be tokenized. The text of such a
 * statement must not be included in an error message. */
bool kl_sql_has_secret(struct kl_slice stmt);

/* ---- FILE("name") references (file_calls.c) ---- */
#define KL_SQL_MAX_FILE_CALLS 1000
struct kl_file_call {
    struct kl_slice name; /* name of the file in the request */
    size_t at, len;       /* offset and length of the whole FILE("name") call in the SQL text */
};
/* Finds all FILE("name") calls in the text, in order of appearance. The array is allocated in `arena`. Fails with
 * KL_E_TOO_MANY_FILES if there are more than KL_SQL_MAX_FILE_CALLS. */
enum kl_rc kl_sql_file_calls(
    struct kl_slice sql, struct kl_arena *arena, struct kl_file_call **ret, size_t *ret_n, struct kl_err *err);

/* ---- parameters ---- */
struct kl_params {
    const struct kl_val *vals;
    size_t n;
};
/* Checks a request that supplies n parameter values. Fails with KL_E_INVALID_PARAMETER if the highest placeholder in
 * the text is lower than $n. */
enum kl_rc kl_sql_check_params(struct kl_slice sql, size_t n, struct kl_err *err);
/* Returns the highest n of any $n outside quotes and comments. A result above UINT16_MAX is not exact. */
size_t kl_sql_count_params(struct kl_slice sql);
/* Adds a hint to the error of a failed statement if it uses ? as a placeholder, or passes a list as the single
 * parameter of IN. */
void kl_sql__hint_params(struct kl_slice stmt, struct kl_params params, struct kl_err *err);

#endif
