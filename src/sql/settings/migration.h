/* The settings that identify the session of a migration. They travel with its statements to other nodes and to jobs.
 * Implemented in settings.c. Any thread. */
#ifndef KL_SQL_SETTINGS_MIGRATION_H
#define KL_SQL_SETTINGS_MIGRATION_H

#include "auth/auth.h"

/* Marks a new connection as that of a migration. No statement can remove the mark. */
void kl_connection_mark_migration(const struct kl_connection *c);
/* Returns true if the session belongs to a connection that has this mark. */
bool kl_session_is_migration(const struct kl_session *session);
/* Sets kalam.after_ddl, if the session has settings. A rollback resets it. */
enum kl_rc kl_session_mark_ddl(const struct kl_session *session, struct kl_err *err);
/* Returns true if kalam.after_ddl is on. */
bool kl_session_has_run_ddl(const struct kl_session *session);
/* Returns true if kalam.discard_history is on. */
bool kl_session_discards_history(const struct kl_session *session);
/* Returns true if a statement of the session's connection has set statement_timeout, even to its default. */
bool kl_session_has_set_timeout(const struct kl_session *session);

#endif
