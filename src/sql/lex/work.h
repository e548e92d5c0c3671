/* The budget of work and memory for parsing and binding.
 *
 * The parser and the binder report their work in steps of about a nanosecond. The thread's CPU time is the backstop
 * (base/meter.h), so work that is underestimated is still bounded.
 *
 * Nearly every function of the binder charges the budget, and many have no access to the statement's context. The
 * current budget is therefore thread-local, and is set for the duration of kl_sql_bind. */
#ifndef KL_SQL_LEX_WORK_H
#define KL_SQL_LEX_WORK_H

#include "base/budget.h"
#include "base/steps.h"

#define KL_SQL_NODE_STEPS 200 /* cost of visiting one node of a parse tree, in steps of about a nanosecond */

/* Limits on the work and memory for parsing and binding. A budget is used by one thread, and several statements may
 * share it. */
struct kl_sql_budget {
    int64_t max_steps;        /* work after which binding fails with KL_E_COSTLY; 0: no limit */
    struct kl_deadline until; /* deadline and cancellation */
    struct kl_charge *charge; /* memory account that is charged for parse trees; may be NULL */
    enum kl_rc rc;            /* output: KL_OK, or the error that exhausted the budget; never reset */
    /* The remaining fields are private. */
    uint64_t steps, checked_steps; /* the work so far, and when the limits were last checked */
    int64_t cpu_end_ns;
    size_t charged;
    struct kl_steps casts; /* see kl_sql__cast_steps */
};

/* Makes b the thread's budget, and returns the previous one. If b is NULL, the previous one stays in effect. */
struct kl_sql_budget *kl_sql__budget_enter(struct kl_sql_budget *b);
/* Restores the previous budget. Returns the budget's error if it is exhausted, and otherwise rc. */
enum kl_rc kl_sql__budget_leave(struct kl_sql_budget *previous, enum kl_rc rc, struct kl_err *err);

/* Charges work that the caller is about to do. Fails if the work does not fit into the budget; so does every later
 * call, which makes it safe to ignore the error where a result is optional. err may be NULL. */
enum kl_rc kl_sql__work(uint64_t steps, struct kl_err *err);
/* Charges the time and the memory for parsing a text with this many tokens. */
enum kl_rc kl_sql__work_of_parser(size_t tokens, struct kl_err *err);
/* Returns the CPU budget for casting literals and parameters, or NULL if the thread has no budget. Exhausting it has
 * the same effect as a failure of kl_sql__work. */
struct kl_steps *kl_sql__cast_steps(void);

#endif
