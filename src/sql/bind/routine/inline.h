/* Binds the body of a function in place of its call: as a subquery (inline.c), as a derived table
 * (rows.c), or as a subquery of a policy (bind_subquery.c). Any thread. */
#ifndef KL_SQL_BIND_ROUTINE_INLINE_H
#define KL_SQL_BIND_ROUTINE_INLINE_H

#include "sql/bind/routine/compiler.h"
#include "sql/bind/routine/overload.h"
#include "sql/bind/scope.h"

#define KL_CALL_DEPTH_MAX 16
/* The name under which an inlined query finds the result of kl_call__runs. */
#define KL_CALL_RUNS ":runs"

struct kl_function_query {
    char *sql; /* NULL if the body is not one query; returns at most one row unless the function returns a set */
    enum kl_name_conflict conflict;
};

/* A call of a user-defined function while it is being bound. It must not be moved. */
struct kl_call {
    const struct kl_function *function;
    const char *ns;
    struct kl_function_header header;
    struct kl_function_query query;
    struct kl_compiler compiler;
    struct kl_expr *args[KL_ROUTINE_ARGUMENTS_MAX];
    struct kl_session session;   /* resolves the names in the body */
    struct kl_sql_ctx ctx;       /* the context of `session` */
    struct kl_sink_col *columns; /* set by kl_call__describe */
    size_t n_columns;
    bool is_scalar;             /* true if the only column is the result itself, rather than a field of it */
    PgQuery__ParseResult *tree; /* set between kl_call__enter and kl_call__leave */
    struct kl_clauses clauses;  /* in `session` during that time */
};

/* ---- query.c ---- */
/* Converts a function's body to a query, which is allocated in `arena`. */
enum kl_rc kl_sql__function_query(
    const struct kl_function_header *h, struct kl_arena *arena, struct kl_function_query *ret, struct kl_err *err);

/* ---- routine.c ---- */
/* Finds and compiles the function that `node` calls, checks the EXECUTE privilege, and binds the arguments. Sets
 * call->function to NULL if there is no such function. */
enum kl_rc kl_call__resolve(struct kl_call *call, struct kl_binder *b, kl_sql__bind_fn *bind_expr,
    const PgQuery__FuncCall *node, struct kl_err *err);
/* Creates the node that interprets a resolved call. */
enum kl_rc kl_call__interpret(struct kl_call *call, struct kl_binder *b, struct kl_expr **ret);
/* Binds a call for which kl_sql__interprets_rows is true. It returns a record, or a set as an array of records. */
enum kl_rc kl_sql__bind_rows_call(struct kl_binder *b, kl_sql__bind_fn *bind_expr, const PgQuery__FuncCall *call,
    struct kl_expr **ret, struct kl_err *err);

/* ---- inline.c ---- */
/* Parses `sql` into call->tree, so that the caller can bind it in call->ctx. Fails if calls nest too
 * deeply, or if `sql` is NULL for lack of memory. On success, the caller must call kl_call__leave. */
enum kl_rc kl_call__enter(struct kl_call *call, const char *sql);
/* Frees call->tree. */
void kl_call__leave(struct kl_call *call);
/* Prepends to *clauses those of the functions that are being inlined in `session`, which have no frame to apply them.
 * The items are allocated in `arena`. */
enum kl_rc kl_call__inherit_clauses(
    const struct kl_session *session, struct kl_arena *arena, struct kl_clauses *clauses, struct kl_err *err);
/* Makes *e return `value` if the expression `name` is the name of the parameter. */
enum kl_rc kl_call__override_setting(struct kl_binder *b, struct kl_expr *name, struct kl_slice parameter,
    struct kl_slice value, struct kl_expr **e, struct kl_err *err);
/* Converts the arguments to their declared types. Fails if one cannot be evaluated repeatedly. */
enum kl_rc kl_call__convert_arguments(struct kl_call *call, struct kl_binder *b);
/* Converts a value that the body returns to its declared type. Fails if there is no assignment cast. */
enum kl_rc kl_call__convert_result(struct kl_call *call, struct kl_binder *b, struct kl_type type, struct kl_expr **e);
/* Builds a condition that is false if a STRICT function receives NULL, and otherwise true. */
enum kl_rc kl_call__runs(struct kl_call *call, struct kl_binder *b, struct kl_expr **ret);
/* Lists the names that the body can use besides those of its tables. */
enum kl_rc kl_call__variables(struct kl_call *call, struct kl_binder *b, struct kl_scope_item *ret);
/* Creates the scope that holds the arguments, in the planner's scratch arena. It borrows from `call`. */
enum kl_rc kl_call__open_scope(struct kl_call *call, struct kl_select_scope *caller, struct kl_select_scope **ret);
/* Fails if a VOLATILE function, whose relations are numbered from `first`, reads the table that the statement writes.
 * In PostgreSQL, each call sees the rows that the statement has written so far, but a subquery does not. */
enum kl_rc kl_call__check_reads(const struct kl_call *call, const struct kl_select_scope *caller, unsigned first);
/* Binds call->query as a scalar subquery. */
enum kl_rc kl_call__inline(struct kl_call *call, struct kl_binder *b, struct kl_expr **ret);

/* ---- rows.c ---- */
/* Returns a function that `n` may call, or NULL if it is not a plain call of a user-defined function. The arguments are
 * not bound, so this and the next functions cannot tell overloads apart by their types. kl_call__resolve fails if
 * the overload that it chooses does not agree with their results. */
const struct kl_function *kl_sql__called_function(const struct kl_binder *b, const PgQuery__Node *n);
/* Returns true if `n` calls a user-defined function that returns a set or a row. */
bool kl_sql__calls_row_function(const struct kl_binder *b, const PgQuery__Node *n);
/* Returns true if `n` calls such a function, and a query cannot inline it. */
bool kl_sql__interprets_rows(const struct kl_binder *b, const PgQuery__Node *n);
/* Returns the name of the OUT argument of the user-defined function that `n` calls, or NULL. */
const char *kl_sql__output_argument(const struct kl_binder *b, const PgQuery__Node *n);
/* Sets the result columns of a function that returns a set or a row. */
enum kl_rc kl_call__describe(struct kl_call *call);
/* Callback that binds a query whose only outer scope is `outer`. */
typedef enum kl_rc kl_call__query_fn(
    struct kl_select_scope *outer, const PgQuery__Node *query, struct kl_select_scope **ret);
/* Binds a call in FROM as a query that has the function's columns. */
enum kl_rc kl_call__bind_rows(struct kl_call *call, struct kl_select_scope *caller, const PgQuery__RangeFunction *f,
    kl_call__query_fn *bind_query, struct kl_select_scope **ret);

#endif
