/* Functions and operators by name. */
#ifndef KL_SQL_FUNC_FUNC_H
#define KL_SQL_FUNC_FUNC_H

#include "sql/expr/node.h"

/* Operators by PostgreSQL's spelling: + - * / % ^ || = <> != < <= > >= ~~ (LIKE) !~~ ~~* !~~* ~ !~ ~* !~* -> ->> ? and
 * unary - +. left NULL for unary. Resolves types and inserts casts; no such operator: KL_E_TYPE "operator does not
 * exist: integer || boolean". */
enum kl_rc kl_expr_op(struct kl_expr_builder *b, struct kl_slice op, struct kl_expr *left, struct kl_expr *right,
    int position, struct kl_expr **ret, struct kl_err *err);
/* Scalar functions by lower-case name (coalesce, nullif, greatest, least, lower, now, current_user, snowflake_id ...).
 * Unknown name: KL_E_UNSUPPORTED. */
enum kl_rc kl_expr_call(struct kl_expr_builder *b, struct kl_slice name, struct kl_expr *const *args, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err);
bool kl_expr_has_function(struct kl_slice name); /* with whatever arguments */

/* ---- the table (call.c) ---- */
extern const struct kl_func kl_func__table[];
extern const size_t kl_func__count;
/* The letter of argument i, '\0' when there may not be so many. */
char kl_func__letter(const char *args, size_t i);
size_t kl_func__least_args(const char *args);
/* A letter that stands for one type, in whatever place. KL_T_NULL: it has another meaning. */
struct kl_type kl_func__type(char letter);
struct kl_type kl_func__json_type(const char *name); /* to_json gives json, to_jsonb and operators jsonb */
/* Whether an argument fits a letter, and the type that it is coerced to (KL_T_NULL: stays as it
 * is). */
bool kl_func__fits(char letter, struct kl_type t, struct kl_type *ret_to);

/* A value as to_json() gives it; NULL is null. */
void kl_func__put_json(struct kl_buf *out, const struct kl_val *v);
/* A name as quote_ident() gives it: in quotes only where it needs them. */
void kl_sql_quote_ident(struct kl_slice s, struct kl_buf *out);
/* An offset in microseconds east of Greenwich; false: not UTC and no offset. */
bool kl_func__fixed_zone(struct kl_slice s, int64_t *ret_us);
/* The elements of a text that holds an array, of open type; false: it holds none, or arrays of arrays, or the arena is
 * full. */
struct kl_array {
    struct kl_val *vals;
    size_t n, cap;
};
bool kl_sql__read_array(struct kl_slice s, struct kl_arena *arena, struct kl_array *ret);
/* func_enum.c: the length of a word is written as this character, plus the length. */
#define KL_ENUM_LENGTH_BASE '0'

#endif
