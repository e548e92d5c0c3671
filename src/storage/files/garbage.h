/* The garbage list, which schedules unreferenced files for deletion. garbage.c explains when a file may be deleted. */
#ifndef KL_STORAGE_FILES_GARBAGE_H
#define KL_STORAGE_FILES_GARBAGE_H

#include "storage/files/cold.h"

/* Adds a garbage record, which schedules a file for deletion, to the shard's batch. Call it on the shard's writer
 * thread, either in the commit that removes the last reference to the file, or before the file is written. */
void kl__garbage_put(struct kl__writer *w, struct kl__shard *s, const char *storage_id, const char *path);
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
/* Removes the garbage files that no snapshot can read, waiting up to timeout_ms for older snapshots to be released.
 * Files that cannot be removed now are retried in a later sweep. Runs on background threads. */
void kl__garbage_sweep(struct kl_engine *e, int64_t timeout_ms);
/* Runs kl__garbage_sweep without waiting for snapshots. Called by a timer. */
void kl__garbage_tick(struct kl_engine *e);
/* Removes the garbage files of one storage, and returns KL_OK if all listed files were removed. Returns KL_E_TIMEOUT if
 * some may still be read, and KL_E_CLUSTER_UNAVAILABLE if another node has yet to remove its replicas. */
enum kl_rc kl__garbage_clear(struct kl_engine *e, const char *storage_id, int64_t timeout_ms, struct kl_err *err);
/* Works like kl__garbage_clear, but does not end the snapshots of trusted accounts. It waits until they end or expire,
 * or until *stop is set. */
enum kl_rc kl__garbage_clear_after_snapshots(
    struct kl_engine *e, const char *storage_id, int64_t timeout_ms, const _Atomic bool *stop, struct kl_err *err);

#endif
