/* The engine: runs requests on the data of one server.
 *
 * Threads. A request is submitted on a loop, and its `done` runs on that loop. In between:
 *
 *   loop          binds statements; runs point reads and short scans itself
 *   shard writer  every mutation: puts its shards' commands into batches (a save point each), commits them through the
 *                 commit log, tells the listener, then answers. One writer thread for every four cores; shard s belongs
 *                 to writer s % writers
 *   query pool    reads that are not short, DuckDB, binding of very long texts
 *
 * Nobody waits on a loop: a full mailbox answers KL_E_OVERLOADED.
 *
 * A writer runs a command against the newest catalog snapshot. If the table is gone or has another version than the
 * plan, the command fails with KL_E_STALE_PLAN and the request binds again.
 *
 * Acknowledged means: the batch was committed through the commit log (synced unless durability is async) before
 * `done`. */
#ifndef KL_ENGINE_H
#define KL_ENGINE_H

#include "cluster/cluster.h"
#include "engine/backup/verify.h"
#include "engine/files/files.h"
#include "engine/jobs/connections.h"
#include "engine/request/request.h"
#include "engine/scan/guard.h"
#include "engine/system/system.h"
#include "engine/topics/topic_request.h"
#include "engine/users/users.h"

/* Commits what a data directory begins with, as far as it is missing. Before its catalog is opened. follows: it is to
 * apply a log, of which it has nothing yet. */
enum kl_rc kl_engine_init_store(struct kl_store *s, unsigned user_shards, bool follows, struct kl_err *err);
/* Recovers shards (highest _seq) and resumes interrupted clean-ups. */
enum kl_rc kl_engine_start(const struct kl_engine_options *o, struct kl_engine **ret, struct kl_err *err);
/* Stops accepting, finishes what was accepted, joins. Loops must still run. */
void kl_engine_stop(struct kl_engine *e);
void kl_engine_free(struct kl_engine *e); /* after kl_engine_stop and after the loops ended */

/* ---- a copy of another server (follow.c) ---- */
/* Applies an entry of the other's log (log/entry.c), which stands there. With the option `follows`. After an error this
 * engine is no copy any more. Waits: neither on a loop nor on a writer. */
enum kl_rc kl_engine_follow(
    struct kl_engine *e, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) KL_MUST_CHECK;

/* ---- in a cluster (lead.c) ---- */
/* From now on it applies what the cluster commits, and takes writes while it leads. With the option `follows`, and a
 * store without a log. o: without `applied`, `has_data`, `ops` and `ctx`. Before the first request. */
enum kl_rc kl_engine_join(struct kl_engine *e, const struct kl_cluster_options *o, struct kl_err *err);
struct kl_cluster *kl_engine_cluster(const struct kl_engine *e); /* NULL: a server by itself */
/* The signal by which it asks its own process to start again, since a checkpoint waits for kl_cluster_install. */
#define KL_ENGINE_RESTART SIGRTMIN
/* Returns true if this server has the STREAM rows that were written before the last kl_cluster_when_read began. They
 * are replicated outside the log. */
bool kl_engine_has_streams(const struct kl_engine *e);
/* Waits up to a second for those rows, and returns false on timeout. Call it in the query pool. */
bool kl_engine_wait_for_streams(struct kl_engine *e);
void kl_engine_share_streams(struct kl_engine *e); /* before it hands over the lead; waits some seconds at most */
/* It has asked its own process to end, since it is no part of the cluster any more: no clean end. */
bool kl_engine_is_out(const struct kl_engine *e);

/* Looks at all that is stored, with no engine running on it: check.c. Of the options: store, catalog and folders. Rows
 * are read with the memory that they need, and everything is read once. An error means that it could not go on; what it
 * found is in the report. */
struct kl_check_report {
    void (*say)(void *ctx, const char *problem); /* the first hundred */
    void *ctx;
    uint64_t tables, partitions, rows, files, problems; /* out */
};
enum kl_rc kl_engine_check(const struct kl_engine_options *o, struct kl_check_report *report, struct kl_err *err);

#endif
