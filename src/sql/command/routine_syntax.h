/* Recognizes the definition of a function without binding it. Any thread. */
#ifndef KL_SQL_COMMAND_ROUTINE_SYNTAX_H
#define KL_SQL_COMMAND_ROUTINE_SYNTAX_H

#include "base/base.h"

/* Returns true if the statement starts with CREATE [OR REPLACE] FUNCTION. Defined in ddl_routine.c. */
bool kl_sql_defines_function(struct kl_slice stmt);

#endif
