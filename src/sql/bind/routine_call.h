/* Calls of functions that access tables. Any thread.
 *
 * An SQL function that is one query is inlined. Any other such function runs only if the call is a whole statement.
 * That statement has an ordinary SELECT plan, to which the body is attached for the drivers in query/request/. Every
 * other consumer of the plan evaluates the call as an expression, which fails before it accesses a table. */
#ifndef KL_SQL_BIND_ROUTINE_CALL_H
#define KL_SQL_BIND_ROUTINE_CALL_H

#include "sql/exec/routine.h"
#include "sql/expr/node.h"

struct kl_routine_call {
    struct kl_func func;
    const struct kl_routine *routine;    /* the body for kl_routine_eval */
    const struct kl_routine *statements; /* the body for a driver that runs SQL, or NULL */
    const char *search_path;             /* the namespace of the function's SET search_path, or NULL */
    bool is_definer, is_strict, needs_statements;
};

/* Changes a session to the one in which a function's body runs. `search_path` is borrowed, and may be NULL. */
void kl_sql_enter_function(struct kl_session *session, const char *search_path, bool is_definer);
/* Returns the call if the plan consists of one whose `statements` are set, and otherwise NULL. */
const struct kl_routine_call *kl_sql_statement_call(const struct kl_plan *plan);
/* Evaluates the arguments of the call `e` into a new frame. If a STRICT function receives NULL, ends the frame. */
enum kl_rc kl_sql_pass_arguments(const struct kl_expr *e, struct kl_eval *ev, struct kl_frame *f, struct kl_err *err);

#endif
