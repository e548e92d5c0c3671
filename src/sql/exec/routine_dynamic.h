/* The state of a running EXECUTE, which the interpreter shares with bind/routine/dynamic.c. The frame stays at the
 * instruction until the last statement of the string has run. The frame's thread. */
#ifndef KL_SQL_EXEC_ROUTINE_DYNAMIC_H
#define KL_SQL_EXEC_ROUTINE_DYNAMIC_H

#include "sql/exec/routine.h"

struct kl_dynamic_sql {
    struct kl_routine_result prepared; /* the string, followed by the values of USING */
    struct kl_stmt_text *statements;   /* in the frame's arena; NULL until the string has been split */
    size_t n_statements, current;
};

/* Returns the state of the frame's current instruction, which must be dynamic. */
static inline struct kl_dynamic_sql *kl_frame_dynamic_sql(const struct kl_frame *f) {
    return KL_CONTAINER_OF((struct kl_routine_result *)f->prepared, struct kl_dynamic_sql, prepared);
}

#endif
