/* Tracks whether the calling thread binds the statement of a routine, which alone may call KL_ROUTINE_SET_CONFIG. A
 * client that called it could forge a parameter that a trigger trusts. Any thread. */
#ifndef KL_SQL_BIND_STORED_CODE_H
#define KL_SQL_BIND_STORED_CODE_H

#include <stdbool.h>

/* Sets the state of the calling thread, and returns the previous one for kl_sql_leave_code. */
bool kl_sql_enter_code(bool is_stored);
/* Restores the previous state. */
void kl_sql_leave_code(const bool *previous);
/* Returns the state of the calling thread, which is initially false. */
bool kl_sql_binds_stored_code(void);

/* Sets the state until the end of the enclosing scope. */
#define KL_BIND_AS_STORED_CODE(is_stored)                                                                              \
    __attribute__((cleanup(kl_sql_leave_code), unused)) const bool was_stored_code = kl_sql_enter_code(is_stored)

#endif
