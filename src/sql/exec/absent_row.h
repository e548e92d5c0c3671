/* NEW during DELETE, and OLD during INSERT, is NULL until the trigger assigns the row or one of its fields. A hidden
 * boolean variable records that. It has the row's source, and the position KL_ROW_IS_ASSIGNED instead of a column. */
#ifndef KL_SQL_EXEC_ABSENT_ROW_H
#define KL_SQL_EXEC_ABSENT_ROW_H

#include "sql/exec/routine.h"

#define KL_ROW_IS_ASSIGNED SIZE_MAX

/* Returns the index of that variable for NEW or OLD, or SIZE_MAX if the routine has none. */
static inline size_t kl_routine_assigned_flag(const struct kl_routine *routine, enum kl_variable_source source) {
    for (size_t i = 0; i < routine->n_variables; i++) {
        if (routine->variables[i].source == source && routine->variables[i].position == KL_ROW_IS_ASSIGNED) {
            return i;
        }
    }
    return SIZE_MAX;
}

#endif
