/* The engine runs requests on the data of one server.
 *
 * A request is submitted on an event loop, and its `done` callback runs on the same loop. In between, these threads
 * work on it:
 *
 *   event loop     binds statements, and runs point reads and short scans
 *   writer thread  runs every mutation. It adds its shards' commands to batches, each after a savepoint, commits them
 *                  through the commit log, notifies the listener, and then responds. There is one writer thread for
 *                  every four cores, and shard s belongs to writer s % writers.
 *   query pool     runs longer reads and DuckDB queries, and binds very long SQL texts
 *
 * An event loop never blocks: if a mailbox is full, the request fails with KL_E_OVERLOADED.
 *
 * A writer thread runs a command against the newest catalog snapshot. If the table was dropped or its version differs
 * from the plan's, the command fails with KL_E_STALE_PLAN and the request binds the statement again.
 *
 * A write is acknowledged only after its batch has been committed through the commit log, so the commit precedes
 * `done`. The commit is synced to disk unless durability is async. */
#ifndef KL_ENGINE_H
#define KL_ENGINE_H

#include "admin/check.h"
#include "cluster/replica/replica.h"
#include "modules/files/files.h"
#include "modules/topics/topic_request.h"
#include "modules/users/users.h"
#include "request/request.h"
#include "storage/jobs/connections.h"
#include "storage/scan/policy_state.h"
#include "storage/writer/channels.h"
#include "system/system.h"

/* Commits the initial records of a data directory, if any are missing. Call it before the catalog is opened. `follows`
 * means that the store will apply a replicated log, of which it has no entries yet. */
enum kl_rc kl_engine_init_store(struct kl_kv *s, unsigned user_shards, bool follows, struct kl_err *err);
/* Starts an engine and its threads. Recovers the highest _seq of each shard and, unless the engine is a follower,
 * resumes the interrupted cleanup jobs that delete the data of dropped tables and indexes. The caller must stop and
 * free *ret. */
enum kl_rc kl_engine_start(const struct kl_engine_options *o, struct kl_engine **ret, struct kl_err *err);
/* Stops accepting requests, completes the accepted ones, and joins the engine's threads. The event loops must still be
 * running. */
void kl_engine_stop(struct kl_engine *e);
/* Frees the engine. Call it after kl_engine_stop and after the event loops have ended. Accepts NULL. */
void kl_engine_free(struct kl_engine *e);
/* Returns the engine's connectors (modules/connectors/connector.h). */
struct kl_connectors *kl_engine_connectors(const struct kl_engine *e);
/* Verifies all stored data, reading everything once. No engine may be running on the data directory. Uses only the
 * store, the catalog and the directories from `o`, and allocates as much memory as the rows need. Inconsistencies are
 * recorded in `report`; an error result means that the check could not be completed. */
enum kl_rc kl_engine_check(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err);

#endif
