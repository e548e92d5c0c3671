/* Identifies the statements that call a function which accesses tables. */
#ifndef KL_REQUEST_FUNCTION_CALL_H
#define KL_REQUEST_FUNCTION_CALL_H

#include "request/run.h"
#include "sql/bind/routine/call.h"
#include "sql/exec/trigger_depth.h"

/* Returns true for such a statement, which needs a transaction. In the excluded cases, the function has no host. */
static inline bool kl__is_function_call(const struct kl__stmt *s) {
    return s->is_bound && s->bound.plan->uses & KL_USES_STATEMENTS &&
           (s->bound.plan->kind == KL_PLAN_SELECT || kl_plan_is_dml(s->bound.plan)) &&
           s->bound.explain == KL_EXPLAIN_NONE && s->bound.as_of_us == 0 && !s->all_users;
}

/* Returns true for a call that runs like a DO block (do_block.h), because its function may run DDL. Any other call runs
 * within its statement (routine_host.h), where everything except DDL is supported. */
static inline bool kl__is_block_call(const struct kl__run *r, const struct kl__stmt *s) {
    return kl__is_function_call(s) && kl_sql_statement_call(s->bound.plan) != NULL && s->step == NULL &&
           s->session.agent == NULL && s->inner.ptr == s->text.text.ptr && r->idempotency == NULL;
}

/* Returns true if a routine's statement that is about to run belongs to a function that the client's statement calls
 * for one user, and not to a trigger. It then has the restrictions of a statement in a DO block. */
static inline bool kl__in_called_function(const struct kl__run *r) {
    return r->current < r->n_stmts && kl__is_function_call(&r->stmts[r->current]) && !kl_trigger_is_running();
}

#endif
