/* The session of a migration: a connection of the PostgreSQL protocol inside a WebSocket, so that it passes the same
 * proxies and uses the same token as the client's other requests. It must be used by one thread at a time. */
#ifndef KL_CLIENT_MIGRATION_H
#define KL_CLIENT_MIGRATION_H

#include "client/client.h"

struct kl_migration_session;

/* Opens a session for the client's account, which must be an administrator. Its transactions are serializable by
 * default. `namespace_id` is the initial search path, or NULL. The caller frees *ret with kl_migration_session_free. */
enum kl_rc kl_migration_session_open(
    struct kl_client *client, const char *namespace_id, struct kl_migration_session **ret, struct kl_err *err);
/* Closes the session, which cancels its statement and rolls back its transaction. Accepts NULL. */
void kl_migration_session_free(struct kl_migration_session *session);
/* Runs statements until one fails, like kl_client_query. The reply has a result for each set of rows, whose values are
 * strings, and one for each notice or warning. If it has failed, its `statement` is always set, and its `code` is the
 * SQLSTATE. After an error of the call itself, the outcome is unknown and the session can only be freed. */
enum kl_rc kl_migration_session_query(
    struct kl_migration_session *session, struct kl_slice sql, struct kl_reply *ret, struct kl_err *err);

#endif
