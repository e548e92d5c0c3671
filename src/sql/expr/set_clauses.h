/* Tracks the SET clauses of the functions that a thread is running or inlining. The session does not store their
 * values, so reading such a parameter must fail. */
#ifndef KL_SQL_EXPR_SET_CLAUSES_H
#define KL_SQL_EXPR_SET_CLAUSES_H

#include "sql/settings/settings.h"

struct kl_set_clauses {
    const char *const *items; /* "name=value" */
    size_t n;
    const struct kl_set_clauses *outer; /* private */
};

/* Activates the clauses on this thread. `c` must stay valid until kl_set_clauses_leave. */
void kl_set_clauses_enter(struct kl_set_clauses *c);
/* Reverts the thread's last call of kl_set_clauses_enter. */
void kl_set_clauses_leave(void);
/* Fails if an active clause sets the parameter. */
enum kl_rc kl_set_clauses_check(struct kl_slice name, struct kl_err *err);
/* Fails if a call of current_setting() in the SQL text may read the parameter of an active clause. */
enum kl_rc kl_set_clauses_check_text(const char *sql, struct kl_err *err);

#endif
