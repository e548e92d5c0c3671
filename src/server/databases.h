/* The manager of the databases that CREATE DATABASE adds. Other layers use it through
 * sql/settings/created_database.h. */
#ifndef KL_SERVER_DATABASES_H
#define KL_SERVER_DATABASES_H

#include "server/server.h"

/* Loads the list of databases, and registers the process's manager. The caller holds the data directory's lock. */
enum kl_rc kl_databases_new(const struct kl_server *s, struct kl_databases **ret, struct kl_err *err);
/* Completes the accepted requests and stops all child servers. Later requests fail. Call it after kl_net_stop, while
 * the engine and the event loops are running. Accepts NULL. */
void kl_databases_stop(struct kl_databases *m);
/* Unregisters and frees a manager that is stopped or has received no request. Accepts NULL. */
void kl_databases_free(struct kl_databases *m);

#endif
