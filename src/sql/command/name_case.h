/* Keeps DDL from acting on an object whose name differs in case from the written one. The catalog ignores case, so
 * the checks look up a name and apply kl_sql__check_case to the match. They accept a name without a match, and
 * consume no input. Defined in parse_token.c. */
#ifndef KL_SQL_COMMAND_NAME_CASE_H
#define KL_SQL_COMMAND_NAME_CASE_H

#include "sql/command/parse.h"

/* Returns true if the first word of the statement is that of DDL. Needs no plan, so it can be called before parsing. */
bool kl_sql__is_ddl(struct kl_slice stmt);

/* Checks the name of a namespace, if the statement is DDL. */
enum kl_rc kl_sql__check_namespace_case(const struct kl_parser *p, struct kl_slice name);
/* Checks the current token as the name of a column of t. */
enum kl_rc kl_sql__check_column_case(const struct kl_parser *p, const struct kl_table *t);
/* Checks the current token as the name of a constraint or index of t. */
enum kl_rc kl_sql__check_constraint_case(const struct kl_parser *p, const struct kl_table *t);

/* Consumes [[database.]namespace.]name, resolves the namespace, and keeps the spelling of the name. If `is_new` is
 * true, an unqualified name gets the session's namespace. */
enum kl_rc kl_sql__take_qualified(struct kl_parser *p, bool is_new, struct kl_table_name *ret);

#endif
