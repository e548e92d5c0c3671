/* The garbage list, which schedules unreferenced files for deletion. garbage_sweep.c explains when a file may be
 * deleted. */
#ifndef KL_STORAGE_FILES_GARBAGE_H
#define KL_STORAGE_FILES_GARBAGE_H

#include "storage/files/cold.h"

/* The usual grace period of background work. A shorter one must have at least three hours; see storage_token.h. */
#define KL__GARBAGE_GRACE_S 86400

/* Adds a garbage record, which schedules a file for deletion, to the shard's batch. Call it on the shard's writer
 * thread, either in the commit that removes the last reference to the file, or before the file is written. */
void kl__garbage_put(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path);
/* Works like kl__garbage_put for work that no statement has requested. If a copy of the data directory would share the
 * storage, the file stays for grace_s seconds, unless kl__garbage_clear removes it. */
void kl__garbage_put_replaced(
    struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path, int64_t grace_s);
/* Deletes a file's garbage record, so that the file is kept. Call it on the shard's writer thread, in the commit that
 * references the file. */
void kl__garbage_drop(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path);
/* Describes the segments that a commit removes from one scope. */
struct kl__garbage_segments {
    struct kl_scope scope;
    /* id of a table whose stored segments all count as removed; 0 if the batch already deletes the segments */
    uint32_t dropped_table;
    const struct kl_segment *list;
    size_t n;
    int64_t grace_s; /* as in kl__garbage_put_replaced; 0 for a statement */
};
/* Adds garbage records for the files of removed segments. Also adds one for each directory's manifest, unless a
 * remaining segment uses that directory, as happens when a dropped table is created again under the same name. Call it
 * on the shard's writer thread, in the commit that removes the segments. */
void kl__garbage_segments(struct kl__writer *w, struct kl__shard *s, const struct kl__garbage_segments *g);
/* Returns true if the files of both segments are in the same directory of the same storage. */
bool kl__segments_share_dir(const struct kl_segment *a, const struct kl_segment *b);
typedef void kl__visit_file(void *ctx, const char *storage_id, const char *path);
/* Calls `visit` for every file that a garbage record schedules for deletion. */
enum kl_rc kl__garbage_each(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err);
/* Calls `visit` for every file that a garbage record in the snapshot `snap` schedules for deletion. */
enum kl_rc kl__garbage_each_at(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_file *visit, void *ctx, struct kl_err *err);
/* Calls `visit` for the files of dropped tables and unfinished restores that the cleanup has not yet processed
 * (cleanup.c). */
enum kl_rc kl__cleanup_each_file(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err);
/* Removes the garbage files that have no grace period and that no snapshot can read, waiting up to timeout_ms for older
 * snapshots to be released. A later sweep retries the others. Runs on background threads. */
void kl__garbage_sweep(struct kl_engine *e, int64_t timeout_ms);
/* Runs kl__garbage_sweep without waiting for snapshots. Called by a timer. */
void kl__garbage_tick(struct kl_engine *e);
/* Also removes the files whose grace period has ended, retries old versions, and updates the report of overdue files.
 * Called by a timer. */
void kl__garbage_sweep_due(struct kl_engine *e);
/* Requests kl__garbage_sweep_due during the first hour of a leadership if a file's grace period has ended, because the
 * previous process or leader may have missed that sweep. Called by a timer every KL__GARBAGE_CATCH_UP_MS. */
void kl__garbage_catch_up(struct kl_engine *e);
#define KL__GARBAGE_CATCH_UP_MS 2000
/* Removes the cached copies of files whose deletion this node has missed, because it was stopped or is in another Raft
 * group. Called by a timer. */
void kl__garbage_prune_cache(struct kl_engine *e);
/* Removes the garbage files of one storage, or of all if storage_id is NULL, even during their grace period. Returns
 * KL_E_TIMEOUT if some may still be read, KL_E_CLUSTER_UNAVAILABLE if another node has yet to remove its replicas, and
 * KL_E_EXEC if the storage is disputed. Old versions that a bucket will not delete are not an error. */
enum kl_rc kl__garbage_clear(struct kl_engine *e, const char *storage_id, int64_t timeout_ms, struct kl_err *err);
/* Works like kl__garbage_clear, but does not end the snapshots of trusted accounts. It waits until they end or expire,
 * or until *stop is set. */
enum kl_rc kl__garbage_clear_after_snapshots(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err);
/* Works like kl__garbage_clear_after_snapshots for an erasure. The files of other users keep their grace period,
 * because an erasure can start by itself on an undetected copy of the data directory. */
enum kl_rc kl__garbage_clear_for_user(struct kl_engine *e, const char *storage_id, struct kl_slice user,
    int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err);
/* Tries again now to delete the old versions that a bucket has kept. Returns KL_E_EXEC if some may remain. */
enum kl_rc kl__garbage_clear_versions(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err);

#endif
