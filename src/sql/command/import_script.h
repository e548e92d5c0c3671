/* Keeps a script of pg_dump from widening privileges. Such a script only adds grants, because it assumes that users
 * have no access to a new table or view. It is recognized by its settings. Any thread. */
#ifndef KL_SQL_COMMAND_IMPORT_SCRIPT_H
#define KL_SQL_COMMAND_IMPORT_SCRIPT_H

#include "sql/plan/plan.h"

struct kl_parser;

/* Returns true if users have no initial privileges on the tables that the session creates. */
bool kl_session_starts_tables_closed(const struct kl_session *s);
/* Rejects a view of such a script if it uses another schema, because a view needs no USAGE. Adds KL_PRIVATE_COMMENT to
 * its query if no table's privileges protect it, or if it had its owner's rights. The policies that would change its
 * result come later in the script. Other views receive KL_UNGRANTED_COMMENT, which a replacement always keeps. */
enum kl_rc kl_sql__import_view(struct kl_parser *p, struct kl_table *view, bool is_invoker);

#endif
