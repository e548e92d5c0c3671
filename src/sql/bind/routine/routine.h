/* Compiles DO blocks, functions and triggers for the interpreter of exec/routine.h. Results are allocated in the given
 * arena and do not borrow from the catalog snapshot, except for a trigger's table. Any thread. */
#ifndef KL_SQL_BIND_ROUTINE_ROUTINE_H
#define KL_SQL_BIND_ROUTINE_ROUTINE_H

#include "sql/exec/routine.h"

#define KL_ROUTINE_ARGUMENTS_MAX 64

/* An input or output of a function. */
struct kl_function_parameter {
    const char *name, *type;
    char mode;                   /* as in pg_proc.proargmodes */
    struct kl_slice default_sql; /* borrowed from the definition; empty if there is no default */
};
/* Returns true for an OUT or INOUT parameter, and for a column of RETURNS TABLE. */
static inline bool kl_parameter_is_output(const struct kl_function_parameter *p) {
    return p->mode != 'i' && p->mode != 'v';
}
/* The clauses of CREATE FUNCTION. */
struct kl_function_header {
    const char *language, *body, *signature, *result;
    const char *search_path; /* the schemas of SET search_path (see search_path.h), or NULL */
    const char *unsupported; /* a clause that prevents calls of the function, or NULL */
    const char *names[KL_ROUTINE_ARGUMENTS_MAX], *types[KL_ROUTINE_ARGUMENTS_MAX]; /* input arguments */
    size_t n_arguments;
    struct kl_function_parameter *parameters;
    size_t n_parameters, n_outputs, n_defaults;
    const char *output_name;      /* the name of the last output, or NULL */
    struct kl_qualified row_type; /* the result type if it could be a table; either part may be NULL */
    const char **settings;        /* the SET clauses, as in pg_proc.proconfig */
    size_t n_settings;
    char volatility; /* as in pg_proc.provolatile */
    bool is_strict, is_security_definer, returns_set, is_variadic;
    bool has_returns_clause; /* if false and there are no outputs, `result` is "void" */
};
/* Parses the text of CREATE FUNCTION that follows the name. Clauses that are absent are NULL. */
enum kl_rc kl_sql_function_header(
    const char *definition, struct kl_arena *arena, struct kl_function_header *ret, struct kl_err *err);
/* Returns true if a function returns a set, or a row of several outputs. */
static inline bool kl_function_returns_rows(const struct kl_function_header *h) {
    return h->returns_set || h->n_outputs > 1;
}
/* Returns the table whose row type, or array of it, a type in the header of a function of `ns` names, or NULL. */
struct kl_table *kl_sql_signature_table(const struct kl_cat *cat, const char *ns, const char *type);
/* Returns the table or view whose rows a function of the namespace `ns` returns, or NULL. The snapshot owns it. */
struct kl_table *kl_sql_result_table(const struct kl_cat *cat, const char *ns, const struct kl_function_header *h);
/* Fails if CREATE OR REPLACE would change the result of a function or remove a default. */
enum kl_rc kl_sql_check_replacement(
    const struct kl_function *old, const struct kl_function *function, struct kl_arena *arena, struct kl_err *err);
/* Returns the roles (enum kl_policy_role) that may call a function. SECURITY DEFINER requires an explicit grant. */
static inline unsigned kl_sql_function_roles(const struct kl_function *f, const struct kl_function_header *header) {
    unsigned initial = header->is_security_definer ? 0 : KL_POLICY_TO_PUBLIC & ~(unsigned)f->revoked;
    return kl_grantee_roles(initial | f->granted) | (f->granted & KL_DENIED_TO_SERVICE);
}
/* Finds the routine that ALTER, DROP or GRANT names. Fails if the name is ambiguous or the kind is wrong. If there is
 * none, fails unless `may_be_missing` is true, in which case *ret is NULL. */
enum kl_rc kl_sql_named_routine(const struct kl_cat *cat, const struct kl_plan_routine *named, bool may_be_missing,
    const struct kl_function **ret, struct kl_err *err);
/* Checks the body of a new function. *ret_notice describes a construct that is not supported, or is NULL. */
enum kl_rc kl_sql__check_function(const struct kl_sql_ctx *ctx, const struct kl_function_header *header,
    struct kl_arena *arena, const char **ret_notice, struct kl_err *err);
/* Checks the WHEN condition of a new trigger. */
enum kl_rc kl_sql__check_trigger(const struct kl_sql_ctx *ctx, const struct kl_table *t,
    const struct kl_trigger *trigger, struct kl_arena *arena, struct kl_err *err);
/* Compiles the body of a DO statement. */
enum kl_rc kl_sql__compile_do(const struct kl_sql_ctx *ctx, const char *body, struct kl_arena *arena,
    const struct kl_routine **ret, struct kl_err *err);

struct kl_trigger_event {
    const struct kl_table *table;
    enum kl_trigger_type type; /* INSERT, UPDATE or DELETE */
    const uint16_t *columns;   /* the columns that an UPDATE assigns */
    size_t n_columns;
};
/* Compiles the BEFORE and AFTER triggers that an event fires. An empty list is NULL. */
enum kl_rc kl_sql_bind_triggers(const struct kl_sql_ctx *ctx, const struct kl_trigger_event *event,
    struct kl_arena *arena, const struct kl_bound_trigger **ret_before, const struct kl_bound_trigger **ret_after,
    struct kl_err *err);
/* Adds the triggers of its table to the finished plan of an INSERT, UPDATE or DELETE. */
enum kl_rc kl_sql__bind_write_triggers(const struct kl_sql_ctx *ctx, struct kl_plan *plan, struct kl_err *err);

#endif
