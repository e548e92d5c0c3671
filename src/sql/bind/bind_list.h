/* Binds VALUES and set-returning functions, which become list steps (struct kl_step_list). */
#ifndef KL_SQL_BIND_BIND_LIST_H
#define KL_SQL_BIND_BIND_LIST_H

#include "sql/bind/scope.h"

#define KL_LIST_CALLS_MAX 256 /* maximum number of set-returning calls in one select list or FROM item */

/* A bound VALUES clause or function call. */
struct kl_list {
    struct kl_list_call call;
    struct kl_expr **args; /* call.n_args cells or arguments */
    /* names of the call.width columns; NULL if the single column is named after the function or its alias */
    const char *const *names;
    const struct kl_user_type **domains; /* the domain or NULL for each column of VALUES; NULL for a function */
    bool is_row; /* true if the columns are the fields of the records that the function returns */
};

/* ---- list_functions.c ---- */
/* A set-returning function. */
struct kl_list_function {
    struct kl_func func; /* has no parameters; its result, if set, is the type of the items that `build` reads */
    size_t min_args, max_args;
    /* Replaces the arguments in *l with those of the list step, and completes l->call. */
    enum kl_rc (*build)(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_list *l);
    const char *source;     /* a scalar function that returns all items at once, or NULL */
    const char *columns[4]; /* names of the result columns; NULL if they are named after the function or its alias */
    bool as_text;           /* true if JSON values are returned as TEXT */
    bool returns_records;   /* true if the call needs a column definition list */
};
/* Returns the set-returning function that f calls, or NULL if f is not a plain call of such a function. */
const struct kl_list_function *kl_sql__list_function(const PgQuery__FuncCall *f);
/* Returns the set-returning function with this name, or NULL. */
const struct kl_list_function *kl_sql__list_function_named(struct kl_slice name);
/* Binds the arguments of a call with `bind`, into an array with space for one more in the scratch arena. */
enum kl_rc kl_sql__bind_list_args(
    struct kl_select_scope *s, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr ***ret, size_t *ret_n);
/* Resolves a call with n bound arguments into *ret. */
enum kl_rc kl_sql__build_list(struct kl_select_scope *s, const struct kl_list_function *fn, struct kl_expr *const *args,
    size_t n, struct kl_list *ret);
/* Creates a relation that has the columns of n lists side by side. `per_row` is stored in its struct kl_step_list. */
enum kl_rc kl_planner__new_list(
    struct kl_planner *p, const struct kl_list *lists, size_t n, bool per_row, struct kl_relation **ret);
/* Binds a set-returning call outside FROM as one placeholder in `ret` for each of its columns. */
enum kl_rc kl_sql__bind_set_call(
    struct kl_select_scope *s, kl_sql__bind_fn *bind, const PgQuery__FuncCall *f, struct kl_expr **ret);
/* Returns true if e is such a placeholder. */
bool kl_expr__is_set_call(const struct kl_expr *e);
/* Fails with KL_E_UNSUPPORTED because of a set-returning call in the construct `where`. */
enum kl_rc kl_sql__no_set_calls(const char *where, struct kl_err *err);

/* ---- bind_list.c ---- */
/* Binds a VALUES clause into *ret, and gives each column a common type. */
enum kl_rc kl_sql__bind_values(struct kl_select_scope *s, const PgQuery__SelectStmt *values, struct kl_list *ret);
/* Binds the calls of a FROM item into an array in the scratch arena. Each array of an unnest() counts as a call. */
enum kl_rc kl_sql__bind_functions(
    struct kl_select_scope *s, const PgQuery__RangeFunction *f, struct kl_list **ret, size_t *ret_n);

/* ---- set_calls.c ---- */
/* Replaces the placeholders in the scope's query, which must be completely bound, with the columns of new relations. */
enum kl_rc kl_sql__expand_set_calls(struct kl_select_scope *s);

#endif
