/* pg_trigger_depth(). A trigger and its statements run to their end on one thread, so each thread has one counter. */
#ifndef KL_SQL_EXEC_TRIGGER_DEPTH_H
#define KL_SQL_EXEC_TRIGGER_DEPTH_H

#include "sql/expr/expr.h"

/* Records the start of a trigger's function, or of a foreign key action, which is a trigger in PostgreSQL. */
void kl_trigger_enter(void);
/* Records its end, and returns rc. */
enum kl_rc kl_trigger_leave(enum kl_rc rc);
/* Returns true if the calling thread is running a trigger. */
bool kl_trigger_is_running(void);
/* Builds a call of pg_trigger_depth(). */
enum kl_rc kl_trigger_depth_call(struct kl_expr_builder *b, struct kl_expr **ret, struct kl_err *err);

#endif
