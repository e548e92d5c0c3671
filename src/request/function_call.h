/* Identifies the statements that call a function which accesses tables. */
#ifndef KL_REQUEST_FUNCTION_CALL_H
#define KL_REQUEST_FUNCTION_CALL_H

#include "request/run.h"
#include "sql/bind/routine/call.h"

/* Returns true for such a statement, which needs a transaction. In the excluded cases, the function has no host. */
static inline bool kl__is_function_call(const struct kl__stmt *s) {
    return s->is_bound && s->bound.plan->uses & KL_USES_STATEMENTS &&
           (s->bound.plan->kind == KL_PLAN_SELECT || kl_plan_is_dml(s->bound.plan)) &&
           s->bound.explain == KL_EXPLAIN_NONE && s->bound.as_of_us == 0 && !s->all_users;
}

/* Returns true for a call that runs like a DO block (do_block.h). Any other call runs within its statement
 * (routine_host.h), and therefore has that statement's session and commit. */
static inline bool kl__is_block_call(const struct kl__run *r, const struct kl__stmt *s) {
    return kl__is_function_call(s) && kl_sql_statement_call(s->bound.plan) != NULL && s->step == NULL &&
           s->session.agent == NULL && s->inner.ptr == s->text.text.ptr && r->idempotency == NULL;
}

#endif
