/* Keeps a script of pg_dump from widening privileges. Such a script only adds grants, because it assumes that users
 * have no access to a new table or view. It is recognized by its settings. Any thread. */
#ifndef KL_SQL_COMMAND_IMPORT_SCRIPT_H
#define KL_SQL_COMMAND_IMPORT_SCRIPT_H

#include "sql/plan/plan.h"

struct kl_parser;

/* Returns true if users have no initial privileges on the tables and views that the session creates. */
bool kl_session_starts_tables_closed(const struct kl_session *s);
/* In such a script, adds KL_PRIVATE_COMMENT to *sql, the query of a view without security_invoker. The view had its
 * owner's rights, so a caller's policies would change its result. The new text belongs to the plan. */
enum kl_rc kl_sql__import_owners_view(struct kl_parser *p, const char **sql);

#endif
