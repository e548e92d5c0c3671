/* Resolves functions and operators by name and builds their expression nodes, which are allocated in the builder's
 * arena. */
#ifndef KL_SQL_FUNC_FUNC_H
#define KL_SQL_FUNC_FUNC_H

#include "sql/expr/node.h"

/* Builds an operator expression. `op` uses PostgreSQL's spelling: + - * / % ^ || = <> != < <= > >= ~~ (LIKE) !~~ ~~*
 * !~~* ~ !~ ~* !~* -> ->> ? and unary - +. `left` is NULL for a unary operator. Resolves the operand types and inserts
 * casts. If no operator accepts the types, returns KL_E_TYPE with a message such as "operator does not exist: integer
 * || boolean". */
enum kl_rc kl_expr_op(struct kl_expr_builder *b, struct kl_slice op, struct kl_expr *left, struct kl_expr *right,
    int position, struct kl_expr **ret, struct kl_err *err);
/* Builds a call of the scalar function with the given lowercase name, such as coalesce, lower or now. Returns
 * KL_E_UNSUPPORTED if the native executor does not implement the function, and KL_E_TYPE if no overload accepts the
 * arguments. */
enum kl_rc kl_expr_call(struct kl_expr_builder *b, struct kl_slice name, struct kl_expr *const *args, size_t n,
    int position, struct kl_expr **ret, struct kl_err *err);
/* Returns true if a scalar function with this name exists, for any argument types. */
bool kl_expr_has_function(struct kl_slice name);

/* ---- function table (call.c) ---- */
extern const struct kl_func kl_func__table[];
extern const size_t kl_func__count;
/* Returns the union of the flags of all overloads of a function in func.def. */
uint32_t kl_func__flags(struct kl_slice name);

/* Returns the name of the function that casts to tsquery, regconfig or jsonpath, or NULL for other types. */
const char *kl_func__cast_function(struct kl_type to);

/* Appends an identifier in the format of quote_ident(), which adds quotes only if they are required. */
void kl_sql_quote_ident(struct kl_slice s, struct kl_buf *out);
/* The elements of a parsed array literal, as untyped strings or NULLs. */
struct kl_array {
    struct kl_val *vals;
    size_t n;
};
/* Parses a one-dimensional array in PostgreSQL or JSON syntax. The elements are allocated in the arena or borrow from
 * `s`. Returns false if `s` is not an array, if the array is nested, or if the arena is full. */
bool kl_sql__read_array(struct kl_slice s, struct kl_arena *arena, struct kl_array *ret);

#endif
