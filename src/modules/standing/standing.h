/* Standing queries: SELECT statements whose result changes are published to topics (docs/guides/standing-queries.md,
 * ADR 077).
 *
 * For each row and group of a result, the store holds an entry with the columns that were last published. Reconciling a
 * row compares its entry with the query's current result, and commits the difference as a message together with the new
 * entry (reconcile.c). This is idempotent: repeating it publishes no duplicates. Three things trigger it:
 *
 *   a commit     for the rows that it changes, with the queries found by their values        match.c, index.c
 *                and, if that exceeds its budget of steps, between later commits             commit.c, backlog.c
 *   a timer      for a row whose time condition changes; its entry keeps the row's values    timers.c
 *   a backfill   for all rows, when a query is new or its table was altered or restored      backfill.c
 *
 * Definitions are stored as records in their user's scope or in the shared scope, and are not part of the catalog.
 * Every node keeps all of them in memory (registry.c), so that a new leader can continue immediately. */
#ifndef KL_MODULES_STANDING_STANDING_H
#define KL_MODULES_STANDING_STANDING_H

#include "sql/standing.h"
#include "storage/scan/user_records.h"
#include "storage/writer/writer.h"

#define KL__STANDING_MAX 1000000 /* maximum number of standing queries per server */

/* ---- definitions (record.c) ---- */
struct kl__standing_definition {
    uint32_t topic;
    struct kl_slice user; /* user whose rows the query reads, or empty if it reads all rows */
    struct kl_slice name;
    int64_t id; /* unique ID that is never reused */
    int64_t created_us;
    /* a user's query in a topic with the option user_queries; it may use only a limited share of the writer's time */
    bool is_limited;
    bool has_failed;          /* evaluating the query has failed for at least one row */
    struct kl_slice text, ns; /* query text, and the namespace in which its unqualified names are resolved */
    struct kl_slice table_ns, table_name; /* table that the query reads */
    /* The stored result entries with this generation stamp form the complete result for table_id and table_version. A
     * stamp of 0 means that the query needs a backfill. */
    uint64_t stamp;
    uint32_t table_id, table_version;
};
struct kl__standing_key {
    size_t len;
    char data[KL_KEY_PREFIX_MAX + 32 + KL_PK_MAX];
};
/* Returns a slice that points to the key's bytes. */
static inline struct kl_slice kl__standing_key_view(const struct kl__standing_key *k) {
    return kl_slice(k->data, k->len);
}
/* Returns the scope (key range) of the user's data, or that of the shared data if `user` is empty. */
struct kl_scope kl__standing_scope(const struct kl_engine *e, struct kl_slice user);
/* Builds the key of a definition in KL_CF_DEAD from its topic, user and name. If the name is empty, the result is the
 * prefix of the user's queries for that topic. */
void kl__standing_definition_key(
    const struct kl_engine *e, const struct kl__standing_definition *d, struct kl__standing_key *ret);
/* Writes the definition's record to the batch, which must belong to the shard of the definition's scope. */
void kl__standing_definition_put(
    const struct kl_engine *e, struct kl_batch *batch, const struct kl__standing_definition *d);
/* Deletes the definition in that batch, and records that the query's entries need cleanup. */
void kl__standing_definition_delete(
    const struct kl_engine *e, struct kl_batch *batch, const struct kl__standing_definition *d);
/* Decodes a definition, whose slices point into `key` and `record`. Returns KL_E_CORRUPT if either is invalid. */
enum kl_rc kl__standing_definition_decode(
    struct kl_slice key, struct kl_slice record, struct kl__standing_definition *ret, struct kl_err *err);
/* Returns true if a logged operation under the prefix `id` writes or deletes one definition. */
bool kl__standing_changes_definition(uint32_t id, const struct kl_op *op);
/* Callback for kl__standing_each_record. Any result other than KL_OK stops the iteration. */
typedef enum kl_rc kl__visit_standing(void *ctx, struct kl_slice key, struct kl_slice record, struct kl_err *err);
/* Calls `visit` for every definition in the snapshot, including those of dropped topics. Stops at the first result
 * other than KL_OK. */
enum kl_rc kl__standing_each_record(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_standing *visit, void *ctx, struct kl_err *err);

/* ---- in-memory registry (registry.c) ---- */
/* Binds d->text with the privileges that it will run with: those of an ordinary user if d->user is set, and system
 * privileges otherwise. `ctx` supplies the catalog and optionally a plan cache. On success, the caller must release
 * *ret. */
enum kl_rc kl__standing_bind(const struct kl__standing_definition *d, struct kl_sql_ctx ctx, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err);
/* An existing bound plan for the query with this ID, which saves binding it again. */
struct kl__standing_prebound {
    int64_t id;
    struct kl_bound bound;
};
/* Updates the registry from the store after a commit has written or deleted the definition with this key. Runs on a
 * writer thread. `prebound` is borrowed and may be NULL. */
void kl__standing_reread(struct kl_engine *e, struct kl_slice key, const struct kl__standing_prebound *prebound);
/* Removes all queries of a user from the registry, after the user's scope has been erased. */
void kl__standing_forget_user(struct kl_engine *e, struct kl_slice user);
/* Restarts incomplete backfills and schedules recovery and cleanup when this node becomes the leader. Runs on the
 * writer thread before the first commit. */
void kl__standing_become_leader(struct kl_engine *e);
/* Returns the number of standing queries. May be called from any thread. */
size_t kl__standing_count(const struct kl_engine *e);
/* Returns the number of queries over all rows that cannot be bound. May be called from any thread. */
size_t kl__standing_count_broken(const struct kl_engine *e);
/* Calls `visit` for each row of system.topic_queries that belongs to `user`, or for all rows if `user` is empty. Stops
 * at the first result other than KL_OK and returns it. */
enum kl_rc kl__standing_each(
    struct kl_engine *e, struct kl_slice user, kl__visit_values *visit, void *ctx, struct kl_err *err);

/* ---- backfill.c ---- */
/* Publishes the current result of the query with this key to its topic, unless the topic is already up to date. Blocks.
 * After an error, the background task retries. */
enum kl_rc kl__standing_backfill(
    struct kl_engine *e, struct kl_slice key, const struct kl_deadline *until, struct kl_err *err);

/* ---- standing.c ---- */
extern const struct kl__standing_ops kl__standing_commit_ops;
/* Creates the registry of standing queries, and loads their definitions, timers and markers of unfinished matching.
 * Must be called before the writer threads start. */
enum kl_rc kl__standing_start(struct kl_engine *e, struct kl_err *err);
/* Frees all state of the standing queries. Must be called after the writer threads have stopped. */
void kl__standing_free(struct kl_engine *e);
/* Starts the background task for backfills and cleanup if there is work to do. Called by a timer. */
void kl__standing_schedule_maintenance(struct kl_engine *e);
/* Updates the in-memory state on a follower for a replicated operation on a standing query key (KL_QUERIES_ID). The
 * keys of changed definitions are added to `keys`, and the caller passes them to kl__standing_reread after the
 * commit. */
void kl__standing_apply_replicated(
    struct kl_engine *e, const struct kl_scope *scope, const struct kl_op *op, struct kl_map *keys);

#endif
