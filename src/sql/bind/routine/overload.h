/* Finds functions and procedures by name, and chooses among those that share a name. The rules are those of the
 * PostgreSQL manual, section 10.3, "Functions". Results borrow from the catalog snapshot. Any thread. */
#ifndef KL_SQL_BIND_ROUTINE_OVERLOAD_H
#define KL_SQL_BIND_ROUTINE_OVERLOAD_H

#include "sql/bind/routine/compiler.h"

/* Marks a FuncCall as the call of a CALL statement. PostgreSQL's parser never produces this format. */
#define KL_PROCEDURE_FORMAT PG_QUERY__COERCION_FORM__COERCE_IMPLICIT_CAST
#define KL_CALL_ARGUMENTS_MAX 100

struct kl_overload {
    const char *ns;
    const struct kl_function *function;
};

/* A function whose parameters fit the number and the names of a call's arguments. */
struct kl_candidate {
    struct kl_overload is;
    struct kl_function_header header;
    uint8_t parameter_of[KL_CALL_ARGUMENTS_MAX]; /* for each argument, its index in header.parameters */
    bool is_expanded;                            /* the last arguments are the elements of a VARIADIC array */
};
struct kl_candidates {
    struct kl_overload first;   /* the first function of that name, even if it does not fit; zeroed if there is none */
    struct kl_candidate *items; /* in the order of the search path */
    size_t n, cap;
};

/* Returns the first function of that name, or a zeroed struct. If name.ns is NULL, uses the session's search path. */
struct kl_overload kl_sql__find_function(const struct kl_sql_ctx *ctx, struct kl_qualified name);
/* Works like kl_sql__find_function, but requires the argument types of `wanted`, in any spelling. With `by_outputs`,
 * they can also be the types of all parameters of a procedure. */
enum kl_rc kl_sql__find_signature(const struct kl_sql_ctx *ctx, struct kl_qualified name,
    const struct kl_function_header *wanted, bool by_outputs, struct kl_overload *ret, struct kl_err *err);

/* Lists the functions that `node` could call. Their headers are allocated in the binder's arena. The caller frees *ret
 * with kl_candidates_deinit, even after an error. */
enum kl_rc kl_sql__find_candidates(
    const struct kl_binder *b, const PgQuery__FuncCall *node, struct kl_candidates *ret, struct kl_err *err);
/* Frees the list. */
void kl_candidates_deinit(struct kl_candidates *list);
/* Returns true if one of the candidates returns rows and cannot be inlined. Then none is, whichever is chosen. */
bool kl_call__must_interpret(const struct kl_candidates *candidates, struct kl_arena *arena);
/* Chooses the candidate for the bound arguments of `node`. A single candidate is returned without checking their
 * types. Fails with SQLSTATE 42883 if no candidate accepts them, and with 42725 if none is the best. */
enum kl_rc kl_sql__choose_candidate(const struct kl_binder *b, const struct kl_candidates *list,
    const PgQuery__FuncCall *node, struct kl_expr *const *args, const struct kl_candidate **ret, struct kl_err *err);
/* Returns true for a JSON parameter that can be an array, a vector or a fraction of this type. Its value decides if the
 * overloads of a function leave its type open. */
bool kl_sql__accepts_json_value(const struct kl_binder *b, const struct kl_expr *argument, struct kl_type to);
/* Returns true if an argument can be passed as this type. Integers may narrow. */
bool kl_sql__accepts_argument(const struct kl_expr *argument, struct kl_type to);

#endif
