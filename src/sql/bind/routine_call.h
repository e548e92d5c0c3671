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
    bool is_expanded; /* true if the outputs of the plan are the fields of the result */
};

/* Changes a session to the one in which a function's body runs. `search_path` is borrowed, and may be NULL. */
void kl_sql_enter_function(struct kl_session *session, const char *search_path, bool is_definer);
/* Returns the call if the plan consists of one whose `statements` are set, and otherwise NULL. */
const struct kl_routine_call *kl_sql_statement_call(const struct kl_plan *plan);
/* Converts the result of such a plan's call to the plan's only row, which is allocated in the arena. */
enum kl_rc kl_sql_call_row(const struct kl_plan *plan, const struct kl_val *result, struct kl_arena *arena,
    struct kl_val **ret, struct kl_err *err);
/* Evaluates the arguments of the call `e`, or of the call whose field `e` selects, into a new frame. If a STRICT
 * function receives NULL, ends the frame. */
enum kl_rc kl_sql_pass_arguments(const struct kl_expr *e, struct kl_eval *ev, struct kl_frame *f, struct kl_err *err);

#endif
