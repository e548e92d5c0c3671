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

#include "cluster/cluster.h"
#include "engine/files/files.h"
#include "engine/jobs/connections.h"
#include "engine/request/request.h"
#include "engine/scan/policy_state.h"
#include "engine/shard/channels.h"
#include "engine/system/system.h"
#include "engine/topics/topic_request.h"
#include "engine/users/users.h"

/* Commits the initial records of a data directory, if any are missing. Call it before the catalog is opened. `follows`
 * means that the store will apply a replicated log, of which it has no entries yet. */
enum kl_rc kl_engine_init_store(struct kl_store *s, unsigned user_shards, bool follows, struct kl_err *err);
/* Starts an engine and its threads. Recovers the highest _seq of each shard and, unless the engine is a follower,
 * resumes the interrupted cleanup jobs that delete the data of dropped tables and indexes. The caller must stop and
 * free *ret. */
enum kl_rc kl_engine_start(const struct kl_engine_options *o, struct kl_engine **ret, struct kl_err *err);
/* Stops accepting requests, completes the accepted ones, and joins the engine's threads. The event loops must still be
 * running. */
void kl_engine_stop(struct kl_engine *e);
/* Frees the engine. Call it after kl_engine_stop and after the event loops have ended. Accepts NULL. */
void kl_engine_free(struct kl_engine *e);
/* Returns the engine's connectors (connector/connector.h). */
struct kl_connectors *kl_engine_connectors(const struct kl_engine *e);

/* ---- replicating another server (follow.c) ---- */
/* Applies an entry of another server's log (log/entry.c), whose position in that log is `at`. Requires the option
 * `follows`. After an error, this engine is no longer a valid replica. Blocks, so it must not be called on an event
 * loop or a writer thread. */
enum kl_rc kl_engine_follow(
    struct kl_engine *e, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) KL_MUST_CHECK;

/* ---- cluster membership (leadership.c) ---- */
/* Joins a cluster. The engine then applies the entries that the cluster commits, and accepts writes while it is the
 * leader. Requires the option `follows` and a store without its own write-ahead log. The engine supplies the fields
 * `applied`, `has_data`, `ops` and `ctx` of `o` itself. Call it before the first request. */
enum kl_rc kl_engine_join(struct kl_engine *e, const struct kl_cluster_options *o, struct kl_err *err);
/* Returns the engine's cluster, or NULL on a standalone server. */
struct kl_cluster *kl_engine_cluster(const struct kl_engine *e);
/* The signal that the engine sends to its own process to request a restart, when a received snapshot is ready for
 * kl_cluster_install_snapshot or the store is deadlocked. */
#define KL_ENGINE_RESTART SIGRTMIN
/* Returns true if this server has the STREAM rows that were written before the last kl_cluster_read_barrier began. They
 * are replicated outside the log. */
bool kl_engine_has_streams(const struct kl_engine *e);
/* Waits up to a second until kl_engine_has_streams returns true, that is, until this node has received the recent
 * STREAM rows. Returns false on timeout. Call it in the query pool. */
bool kl_engine_wait_for_streams(struct kl_engine *e);
/* Waits up to a few seconds for the followers to receive this node's STREAM rows, and logs a warning if they do not.
 * Call it before transferring leadership. */
void kl_engine_sync_streams(struct kl_engine *e);
/* Returns true if the engine has signaled its process to exit because it can no longer take part in the cluster. The
 * process should then exit with an error status. */
bool kl_engine_left_cluster(const struct kl_engine *e);

/* Receives the findings of kl_engine_check (check.c). */
struct kl_check_report {
    void (*on_problem)(void *ctx, const char *problem); /* called for each of the first 100 problems */
    void *ctx;
    uint64_t tables, partitions, rows, files, problems; /* output: numbers of objects checked and of problems found */
};
/* Verifies all stored data, reading everything once. No engine may be running on the data directory. Uses only the
 * store, the catalog and the directories from `o`, and allocates as much memory as the rows need. Inconsistencies are
 * recorded in `report`; an error result means that the check could not be completed. */
enum kl_rc kl_engine_check(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err);

#endif
