/* Statement fingerprints. A fingerprint is the text of a statement with its literals and parameters replaced by
 * markers; their values are collected separately. Statements with the same fingerprint share one plan.
 *
 * The fingerprint is a byte string: the tokens in order, with unquoted words in lowercase, no comments, and a space
 * only where two tokens would otherwise merge. Each value is one of these markers:
 *
 *     0x01 o           untyped: a whole cell of an INSERT, which is cast when the row is built
 *     0x01 s           a quoted literal, or a string or untyped NULL parameter, whose type is not known yet
 *     0x01 a N         like s, for an array parameter; N is its type (types/pg_type.h)
 *     0x01 i l f b x t INT, BIGINT, DOUBLE, BOOLEAN, BYTES, TEXT
 *     0x01 d P S       DECIMAL; P is 1 for up to 18 digits or 2 for up to 38; S is 0x20 + scale
 *     0x01 T N         any other type; N is 0x20 + its type ID
 *     0x02 H L         a repeated $n: the value at index H * 64 + L, with 0x20 added to both H and L
 *
 * Values are numbered from 1 in the order of their markers. A VALUES list whose rows all have the same fingerprint is
 * *collapsed*: the key contains only its first row. The values are then stored row by row, and each row is followed by
 * the values of the ON CONFLICT and RETURNING clauses.
 *
 * A literal stays in the text if replacing it with a parameter would change its meaning. This applies to literals after
 * a type name, type modifiers, and items of ORDER BY and GROUP BY (except strings that follow an operator). With GROUP
 * BY or DISTINCT, where expressions must match each other, it applies to all literals outside WHERE, ON and LIMIT. If
 * PostgreSQL's parser rejects a fingerprint, the statement is planned from its original text.
 *
 * The literals in a condition's call of to_tsvector also stay, because they determine which text index applies. */
#ifndef KL_SQL_PLAN_FINGERPRINT_H
#define KL_SQL_PLAN_FINGERPRINT_H

#include "sql/lex/lex.h"

#define KL_FINGERPRINT_MAX_KEY 16384 /* maximum fingerprint length in bytes; longer ones are not worth caching */

struct kl_fingerprint {
    bool usable;         /* if false, the statement must be planned from its text, and the other fields are not set */
    struct kl_slice key; /* plan cache key: the caller's prefix followed by the fingerprint; allocated from the arena */
    size_t prefix_len;
    /* The extracted values: n_values of them, or n_values * n_rows for a collapsed VALUES list. The array has space for
     * `spare` more. */
    struct kl_val *vals;
    size_t n_vals, spare;
    unsigned n_values;
    size_t n_rows;          /* number of rows in the collapsed VALUES list, or 0 if the statement has none */
    bool names_caller;      /* a word may refer to the caller's role; see bind/policy/role_tests.h */
    bool depends_on_values; /* other parameters with the same signatures could yield another key */
};
struct kl_fingerprint_input {
    struct kl_slice stmt, prefix;
    const struct kl_val *params;
    size_t n_params;
    struct kl_arena *arena;
    /* If not NULL, receives the statement as it was written, with $i in place of value i. Not for an INSERT. */
    struct kl_buf *numbered;
};
/* Computes the fingerprint of a statement and extracts its values. Returns KL_E_INVALID_PARAMETER if a $n has no value,
 * or KL_E_TOO_LARGE if the arena is full. */
enum kl_rc kl_sql__fingerprint(const struct kl_fingerprint_input *in, struct kl_fingerprint *ret, struct kl_err *err);
/* Returns false if the key is too long, or if the statement may compare the caller with a role name or claim, which
 * must stay a literal. kl_sql__fingerprint has already applied this test to its result. */
bool kl_sql__fingerprint_is_usable(const struct kl_fingerprint *f);
/* Converts a fingerprint to NUL-terminated SQL for PostgreSQL's parser, with $1, $2, ... in place of the markers. Also
 * returns the parameter types, where KL_T_NULL means untyped. Both are allocated from the arena. */
enum kl_rc kl_sql__fingerprint_text(const struct kl_fingerprint *s, struct kl_arena *arena, char **ret_text,
    struct kl_type **ret_types, struct kl_err *err);
/* Converts the original statement to text for PostgreSQL's parser. Backticks become double quotes, the parentheses of
 * CURRENT_USER() become spaces, and the namespaces in `default.t` and `user.t` are quoted. Byte positions are
 * preserved, except after those added quotes or a backtick identifier that contains a double quote. */
enum kl_rc kl_sql__plain_text(struct kl_slice stmt, struct kl_arena *arena, char **ret_text, struct kl_err *err);
/* Maps a position in the output of kl_sql__plain_text to the position in the original statement, accounting for the
 * quotes added to `default.t` and `user.t`. */
int kl_sql__original_position(struct kl_slice stmt, int position);
/* Returns the type with which a parameter that has this value is bound. */
struct kl_type kl_sql__param_type(const struct kl_val *v);
/* Returns a number that encodes all properties of a parameter that determine its marker. */
uint32_t kl_sql__param_signature(const struct kl_val *v);
/* Returns an untyped NULL that holds a parameter's number, by which it can be found among a fingerprint's values. */
static inline struct kl_val kl_sql__placeholder(size_t number) {
    return (struct kl_val){.null = true, .i = (int64_t)number};
}
/* Returns the number that a placeholder holds, or 0 for a literal. */
static inline size_t kl_sql__placeholder_number(const struct kl_val *v) {
    return v->null && v->type == KL_T_NULL ? (size_t)v->i : 0;
}

/* ---- fingerprint_keyword.c: keywords that start a clause or may precede a literal ---- */
enum kl_fingerprint_keyword {
    KL_W_NONE,
    KL_W_VALUE_NEXT, /* a keyword that may precede a literal */
    KL_W_SELECT,
    KL_W_VALUES,
    KL_W_WHERE, /* WHERE or ON */
    KL_W_GROUP,
    KL_W_ORDER,
    KL_W_BY,
    KL_W_DISTINCT,
    KL_W_AS,
    KL_W_LIMIT, /* LIMIT, OFFSET or FETCH */
    KL_W_SETOP,
    KL_W_HAVING, /* HAVING, or another keyword that ends a WHERE clause */
    KL_W_NULL,
    KL_W_TRUE,
    KL_W_FALSE,
    KL_W_NILADIC, /* CURRENT_USER and similar keywords, which KalamDB also accepts with () */
};
/* Classifies a lowercase word. Returns KL_W_NONE if it is not one of the keywords above. */
enum kl_fingerprint_keyword kl_sql__fingerprint_keyword(struct kl_slice lower);

#endif
