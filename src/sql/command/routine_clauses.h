/* Applies the actions of ALTER FUNCTION to the stored text of CREATE FUNCTION. */
#ifndef KL_SQL_COMMAND_ROUTINE_CLAUSES_H
#define KL_SQL_COMMAND_ROUTINE_CLAUSES_H

#include "sql/command/parse.h"

/* Consumes the actions, such as STABLE or SET search_path, and the end of the statement. Sets *ret to a copy of
 * `definition` in p->arena in which they replace the clauses of the same kinds, because PostgreSQL rejects a repeated
 * clause. The caller must validate the result with kl_sql_function_header. */
enum kl_rc kl_sql__take_routine_actions(struct kl_parser *p, const char *definition, const char **ret);

#endif
