/* Calls of functions that access tables. Any thread.
 *
 * An SQL function that is one query is inlined. The statements of any other run through the host of the calling
 * statement (exec/routine.h). If the call is a whole statement and the function may run DDL, a second form of the body
 * is attached to its plan for request/do_block.c. */
#ifndef KL_SQL_BIND_ROUTINE_CALL_H
#define KL_SQL_BIND_ROUTINE_CALL_H

#include "sql/exec/routine.h"
#include "sql/expr/node.h"

struct kl_routine_call {
    struct kl_func func;
    const struct kl_routine *routine;    /* the body for kl_routine_eval */
    const struct kl_routine *statements; /* the body for do_block.c, or NULL */
    const struct kl_function *function;  /* borrowed from the catalog snapshot, so valid only during binding */
    bool is_strict, needs_statements;
    bool has_no_result; /* a procedure without outputs */
};

/* Returns true if e itself calls a function that runs statements. */
bool kl_sql_runs_statements(const struct kl_expr *e);
/* Returns true if e, which may be NULL, contains such a call. */
bool kl_sql_has_statement_call(const struct kl_expr *e);
/* Returns true if e contains a volatile subquery, or a volatile call that runs statements or takes a lock. */
bool kl_sql_may_write(const struct kl_expr *e);
/* Returns the call if the plan consists of one whose `statements` are set, and otherwise NULL. */
const struct kl_routine_call *kl_sql_statement_call(const struct kl_plan *plan);
/* Returns true for the CALL of a procedure without outputs. Its plan has one row, which the client must not see. */
bool kl_sql_call_has_no_result(const struct kl_plan *plan);
/* Evaluates the arguments of the call `e` into a new frame. If a STRICT function receives NULL, ends the frame. */
enum kl_rc kl_sql_pass_arguments(const struct kl_expr *e, struct kl_eval *ev, struct kl_frame *f, struct kl_err *err);

#endif
