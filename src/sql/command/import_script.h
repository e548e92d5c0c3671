/* Keeps a script of pg_dump from widening privileges. Such a script only adds grants, because it assumes that users
 * have no access to a new table or view. It is recognized by its settings. Any thread. */
#ifndef KL_SQL_COMMAND_IMPORT_SCRIPT_H
#define KL_SQL_COMMAND_IMPORT_SCRIPT_H

#include "sql/plan/plan.h"

/* Returns true if users have no initial privileges on the tables that the session creates. */
bool kl_session_starts_tables_closed(const struct kl_session *s);
/* Rejects a view of such a script if it uses another schema. A view runs with its caller's privileges, except for
 * USAGE on schemas, so only such a view can reveal more than the script grants. */
enum kl_rc kl_sql__check_imported_view(const struct kl_sql_ctx *ctx, const struct kl_table *view, struct kl_err *err);

#endif
