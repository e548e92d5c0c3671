/* The engine's view of archived rows: where they are stored, which of them are still live, and how statements read
 * them. The file format is implemented in parquet/.
 *
 * A flush archives the oldest rows of a partition, so its segments and hot rows are consecutive ranges of _seq:
 *
 *     segment | segment | segment | hot rows
 *                                 ^ the partition's watermark: the last _seq of its newest segment
 *
 * A row's _seq therefore determines its location. Primary key and index entries reference rows by _seq and do not
 * change when rows move, so moving any number of rows takes one small commit. Hot rows at or below the watermark are
 * leftover copies, which scans ignore and a background task deletes.
 *
 * When an archived row version is replaced or deleted, a delete marker is written to the KL_CF_DEAD column family.
 * Reads through a key or index need not check the markers, because entries reference only live versions. A DELETE by
 * key does not read the row unless it needs the values; scan_rows.c adds them to the tombstone for readers that request
 * them.
 *
 * A scan skips every segment whose statistics show that it has no matching row (kl__segment_may_match).
 *
 * Archived rows are read in blocks (parquet/): a decoded row group, or a few rows of a segment's row copy. Event loops
 * and writer threads must not wait for a disk. For them an uncached block results in KL_E_ARCHIVED, and the statement
 * moves to the query pool, unless an event loop finds a single row in the kernel's cache (parquet/row_copy.h). */
#ifndef KL_STORAGE_SCAN_TIERS_H
#define KL_STORAGE_SCAN_TIERS_H

#include "parquet/parquet.h"
#include "storage/scan/scan.h"
#include "storage/writer/writer.h"

#define KL__SEGMENT_PATH_BYTES 4096
#define KL__COLD_KEY_BYTES (KL_TABLE_KEY_BYTES + 2)

#define KL__COLD_TABLE_BITS 4096
/* Number of locks that guard moving rows between tiers and segments; ThreadSanitizer tracks at most 64 held locks
 * per thread. */
#define KL__COLD_MOVE_LOCKS 32

struct kl__archive;
struct kl__file_cache;
struct kl__cold {                      /* an engine's state for archived rows */
    struct kl_parquet *files;          /* segment reader, which also caches blocks in memory */
    struct kl__archive *archive;       /* registry of open storages */
    struct kl__file_cache *file_cache; /* disk cache for files of storages other than `local` */
    /* Bitmap of the tables that may have segments, indexed by table id modulo its size. A collision only causes
     * unnecessary segment lookups. */
    _Atomic uint64_t tables[KL__COLD_TABLE_BITS / 64];
    /* locks that guard moving rows between tiers and segments, indexed by table id modulo KL__COLD_MOVE_LOCKS */
    pthread_rwlock_t move_locks[KL__COLD_MOVE_LOCKS];
    const char *dirs[3]; /* directories from which archived files may be read */
    size_t n_dirs;
    int64_t started_ns;
    pthread_mutex_t removed_lock; /* leaf lock: no other lock is acquired while it is held */
    /* for each file that awaits deletion, maps its garbage record's key to the nodes that have removed it; protected by
     * removed_lock */
    struct kl_map removed;
    /* for each file that a snapshot may still read, maps its garbage record's key to the store position at which a
     * sweep first listed it; protected by removed_lock, like the next field */
    struct kl_map listed;
    int64_t listed_first_id; /* the engine's first_id when `listed` was filled, which changes with each leadership */
};
/* Creates e->archive.cold and loads the set of tables that have segments. Called when the engine starts. */
enum kl_rc kl__cold_start(struct kl_engine *e, struct kl_err *err);
/* Frees e->archive.cold, if it was created. */
void kl__cold_free(struct kl_engine *e);
/* Returns true if the table may have segments. This is one atomic read, and may be called from any thread. */
bool kl__may_have_segments(const struct kl_engine *e, uint32_t table);
/* Records in memory that the table is about to have segments. May be called from any thread. */
void kl__cold_register_table(struct kl_engine *e, uint32_t table);
/* Builds in `key`, and returns, the key of the record that states that a shard has segments of the table. */
struct kl_slice kl__cold_table_key(uint32_t table, uint16_t shard, char key[KL__COLD_KEY_BYTES]);
/* Returns the directories from which archived files may be read. The engine owns the array. */
const char *const *kl__cold_dirs(const struct kl_engine *e, size_t *ret_n);

/* A partition, together with the snapshot and the options for reading it. */
struct kl__partition {
    struct kl_engine *engine;
    struct kl_table *table;
    struct kl_scope scope;
    struct kl_snapshot *snap;        /* snapshot to read, or NULL for the latest state */
    struct kl_batch *batch;          /* write batch to read through on the shard's writer thread; snap is then NULL */
    enum kl_thread_kind thread;      /* required for reading archived rows, and for kl__newest_seq */
    const struct kl_deadline *until; /* limits the wait for a storage; NULL means no time limit */
    /* rows whose column values are outside these ranges may be skipped; NULL means that all rows are needed */
    const struct kl_range_values *filter_ranges;
    struct kl__scanned *scanned; /* records which files are read; may be NULL */
    /* True for statements that read only live, committed rows. Checks, backups and jobs bypass the cache and read the
     * stored data. */
    bool may_use_cache;
    bool reads_once; /* blocks of archived rows are not added to their cache */
};
/* Returns the partition and read options of a scan. The result borrows the scan's pointers. */
struct kl__partition kl__partition_of(struct kl_engine *e, const struct kl_scan *scan);

/* ---- the partition cache (use_cache.c) ---- */
/* Returns the highest _seq in the cached partition that p->snap sees (its stamp), or 0 if the cache cannot serve that
 * snapshot. `cached` must have been looked up after the snapshot was taken. */
int64_t kl__cached_stamp(const struct kl__partition *p, const struct kl__cached_partition *cached);
/* Returns the cached partition and sets *ret_stamp to the highest _seq in it that p->snap sees. The caller releases the
 * partition. Returns NULL if the caller must read the store instead. */
struct kl__cached_partition *kl__cached_at(const struct kl__partition *p, int64_t *ret_stamp);
/* Costs of uncached reads. The unit is the cost of reading one row in a sequential scan of the store. */
enum { KL__COST_GET = 6, KL__COST_SEEK = 8, KL__COST_SEGMENT = 32, KL__COST_BLOCK = 2048 };
/* Records the cost of reading rows without the cache. Once the accumulated cost is high enough, the partition is loaded
 * in the background. Never blocks. */
void kl__rows_missed(const struct kl__partition *p, uint64_t cost);
/* Records the cost of reading an uncached index (0 for the primary key) of a cached partition. Once the accumulated
 * cost is high enough, the index is built in the background. Never blocks. */
void kl__index_missed(const struct kl__partition *p, uint32_t index, uint64_t cost);
/* Runs and frees a cache load task that kl__rows_missed or kl__index_missed has posted (load_cache.c). */
void kl__load_cache(struct kl_task *task);

/* ---- segments (segments.c) ---- */
/* Placeholder segment record for a _seq range that has no rows left, which preserves the partition's last archived
 * _seq. It decodes as a segment without rows, row groups or a file. */
#define KL__NO_SEGMENT KL_S("\x00")
/* Sets *ret to the last _seq of the partition's newest segment, or to 0 if it has no segments. */
enum kl_rc kl__watermark(const struct kl__partition *p, int64_t *ret, struct kl_err *err);
/* Reads the record of the segment that covers `seq`, allocating in the arena. Returns KL_E_NOT_FOUND if there is
 * none. */
enum kl_rc kl__segment_at(
    const struct kl__partition *p, int64_t seq, struct kl_arena *arena, struct kl_segment *ret, struct kl_err *err);
/* Decodes the segment record at the current position of a KL_CF_SEG iterator, allocating in the arena. */
enum kl_rc kl__segment_of(const struct kl__partition *p, struct kl_iter *it, struct kl_arena *arena,
    struct kl_segment *ret, struct kl_err *err);
/* Returns an iterator over the partition's keys in a column family whose keys end in a _seq. The caller frees it. */
struct kl_iter *kl__partition_iter(const struct kl__partition *p, enum kl_cf cf);
/* Sets *ret to the partition's highest _seq among row versions, tombstones and archived rows, or to 0 if it never had a
 * row. Text and vector indexes advance to this value, so that deleted rows do not trigger indexing again and again. */
enum kl_rc kl__newest_seq(const struct kl__partition *p, int64_t *ret, struct kl_err *err);
/* Returns true if at least `rows` rows, including deleted ones, have a _seq above `upto`. Also returns true if the last
 * archived _seq is above `upto`. */
bool kl__is_tail_long(const struct kl__partition *p, int64_t upto, size_t rows);
/* Reads all segment records of the partition into the arena, oldest first. */
enum kl_rc kl__segments(
    const struct kl__partition *p, struct kl_arena *arena, struct kl_segment **ret, size_t *ret_n, struct kl_err *err);
/* Adds the number of segment files in a user's partition to *ret. */
enum kl_rc kl__cold_count(
    struct kl_engine *e, struct kl_table *t, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* Returns false if the segment's statistics prove that none of its rows matches p->filter_ranges. */
bool kl__segment_may_match(const struct kl__partition *p, const struct kl_segment *s);
/* Returns the index of the first row group that ends at or after `seq`, or n_groups if there is none. */
size_t kl__segment_group(const struct kl_segment *s, int64_t seq);
/* Writes to `path` the local path of the segment's file, downloading the file first if necessary. The file can be read
 * until kl__segment_file_done is called. May block until the deadline `until`, or until the engine stops if `until` is
 * NULL. */
enum kl_rc kl__segment_file(struct kl_engine *e, const struct kl_segment *s, const struct kl_deadline *until,
    char path[KL__SEGMENT_PATH_BYTES], struct kl_err *err);
/* Releases a path from kl__segment_file or kl__segment_file_verified, which allows the file cache to evict the file. */
void kl__segment_file_done(struct kl_engine *e, const char *path);
/* Returns a local path like kl__segment_file, and verifies the file's checksum once per process. Intended for readers
 * that do not verify the content themselves. Returns KL_E_CORRUPT on a mismatch, and KL_E_NOT_FOUND if the file is
 * missing. */
enum kl_rc kl__segment_file_verified(struct kl_engine *e, const struct kl_segment *s, const struct kl_deadline *until,
    char path[KL__SEGMENT_PATH_BYTES], struct kl_err *err);
/* Returns one row group as a block, from memory or disk. The caller releases the block. Returns KL_E_ARCHIVED if the
 * block is not cached and the calling thread must not wait. */
enum kl_rc kl__segment_block(
    const struct kl__partition *p, const struct kl_segment *s, size_t group, struct kl_block **ret, struct kl_err *err);
/* Sets `err` to report that the segment's file is missing, and returns KL_E_CORRUPT. */
enum kl_rc kl__segment_missing(const struct kl_table *t, const struct kl_segment *s, struct kl_err *err);
/* Reads the archived row with this _seq, without checking whether it is live. *ret points into *ret_block, which the
 * caller releases. Returns KL_E_NOT_FOUND if no segment contains the row. */
enum kl_rc kl__cold_row(
    const struct kl__partition *p, int64_t seq, struct kl_block **ret_block, struct kl_slice *ret, struct kl_err *err);
/* Calls `visit` for the hot or archived row with this _seq, if that row is live. */
enum kl_rc kl__visit_row_at(
    const struct kl__partition *p, int64_t seq, kl__visit_row *visit, void *ctx, struct kl_err *err);
/* Reads an archived row like kl__cold_row, for a caller that already has the segment's record. */
enum kl_rc kl__segment_row(const struct kl__partition *p, const struct kl_segment *s, int64_t seq,
    struct kl_block **ret_block, struct kl_slice *ret, struct kl_err *err);

/* ---- scans (scan_cold.c) ---- */
/* Returns a source over the archived rows with a _seq up to `upto`. The scan supplies after_seq, the direction, the
 * columns and whether to return tombstones. The caller closes the source. */
struct kl_source *kl__scan_archived(const struct kl__partition *p, const struct kl_scan *scan, int64_t upto);
/* Calls `visit` for each archived live row or tombstone with after < _seq <= upto, oldest first. May block. */
enum kl_rc kl__each_archived_change(
    const struct kl__partition *p, int64_t after, int64_t upto, kl__visit_row *visit, void *ctx, struct kl_err *err);
/* Opens a source over the partition's live rows, both archived and hot, in _seq order. The caller closes it. */
enum kl_rc kl__scan_tiers(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret, struct kl_err *err);

/* ---- unreferenced files (garbage.c) ---- */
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

/* ---- row movement locks (tiers.c) ---- */
/* Acquires the table's row movement lock exclusively. Rows move between tiers and segments only under this lock, so
 * readers that must distinguish a moved row from a deleted one also take it. Only background threads may call this, and
 * each holds one such lock at a time. */
void kl__cold_lock_exclusive(struct kl_engine *e, uint32_t table);
/* Acquires in shared mode the table's lock for moving rows between tiers and segments, to move the rows of one
 * partition. Other threads may move the rows of other partitions concurrently. */
void kl__cold_lock_shared(struct kl_engine *e, uint32_t table);
/* Releases the table's row movement lock, whether it is held in shared or exclusive mode. */
void kl__cold_unlock(struct kl_engine *e, uint32_t table);
/* Acquires exclusively the locks of all tables for moving rows between tiers and segments. */
void kl__cold_lock_all(struct kl_engine *e);
/* Releases the locks that kl__cold_lock_all acquired. */
void kl__cold_unlock_all(struct kl_engine *e);

/* ---- delete markers (delete_marks.c); called on the shard's writer thread ---- */
/* Registers a flush of the partition, and returns the highest _seq that the flush will archive. */
int64_t kl__flushing_begin(struct kl__shard *s, uint32_t table, struct kl_slice user);
/* Unregisters the partition's flush, if there is one. */
void kl__flushing_end(struct kl__shard *s, uint32_t table, struct kl_slice user);
/* Frees the shard's remaining flush registrations, which are left over if leadership was lost during a flush. */
void kl__flushing_free(struct kl__shard *s);
/* Sets *ret to the partition's last archived _seq, or to the last _seq of the running flush if that is higher. A row
 * version at or below this value may be in a segment, so it needs a delete marker when it is removed. */
enum kl_rc kl__flush_watermark(struct kl__shard *s, const struct kl__partition *p, int64_t *ret, struct kl_err *err);
/* Adds a delete marker for the row version `seq` to the shard's batch. */
void kl__cold_mark_dead(struct kl__shard *s, const struct kl__partition *p, int64_t seq);
/* Returns KL_OK if the row version has a delete marker, and KL_E_NOT_FOUND if it has none. Reads p->batch if it is set,
 * and otherwise p->snap. */
enum kl_rc kl__cold_is_dead(const struct kl__partition *p, int64_t seq, struct kl_err *err);

#endif
