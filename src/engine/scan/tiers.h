/* Rows that have left the hot store, as the engine sees them: where they are, which of them still live, how statements
 * reach them. Files and their content are cold/'s.
 *
 * A flush moves the oldest rows of a partition, so segments and hot rows follow each other in the order of _seq:
 *
 *     segment | segment | segment | hot rows
 *                                 ^ the partition's watermark: the last _seq of its newest segment
 *
 * and a row's _seq says where it is. Entries of primary key and indexes name rows by their _seq: they stay as they are
 * when rows move, and moving any number of rows is one small commit. Hot rows at or below the watermark are copies that
 * scans pass by; they go in the background.
 *
 * A version in a segment that is replaced or deleted gets a mark in the dead family. Rows found through an entry need
 * no look at it: entries name live versions only. A DELETE by key does not read the row when its values are not
 * needed; scan_rows.c adds them to the tombstone for readers that ask.
 *
 * A segment that cannot have a row that a statement wants, as far as its statistics tell, is left out:
 * kl__segment_matters.
 *
 * What is read comes in blocks (cold/): a row group, in memory. A query thread reads blocks from disk; on a loop or a
 * writer, where nothing may wait, a block that is not in memory is KL_E_ARCHIVED, and the statement goes on to the
 * pool. */
#ifndef KL_ENGINE_SCAN_TIERS_H
#define KL_ENGINE_SCAN_TIERS_H

#include "cold/cold.h"
#include "engine/scan/scan.h"
#include "engine/shard/writer.h"

#define KL__SEGMENT_PATH_BYTES 4096
#define KL__COLD_KEY_BYTES (KL_TABLE_KEY_BYTES + 2)

#define KL__COLD_TABLE_BITS 4096
#define KL__COLD_MOVING 32 /* locks; ThreadSanitizer follows at most 64 that a thread holds */
struct kl__archive;
struct kl__copies;
struct kl__cold {                /* of an engine */
    struct kl_cold *files;       /* reads segments, and keeps their blocks in memory */
    struct kl__archive *archive; /* open storages */
    struct kl__copies *copies;   /* of files that lie elsewhere */
    /* by table id: tables that share a bit only look for segments more often */
    _Atomic uint64_t tables[KL__COLD_TABLE_BITS / 64];
    pthread_rwlock_t moving[KL__COLD_MOVING]; /* by table id */
    const char *folders[3];                   /* where archived files can be read */
    size_t n_folders;
    int64_t started_ns;
    pthread_mutex_t removed_lock; /* a leaf */
    struct kl_map
        removed; /* key of garbage that waits for a member -> those who have removed it; guarded by the lock */
};
enum kl_rc kl__cold_start(struct kl_engine *e, struct kl_err *err);
void kl__cold_free(struct kl_engine *e);
/* Whether the table may have segments. Any thread, one atomic read. */
bool kl__cold_any(const struct kl_engine *e, uint32_t table);
void kl__cold_note(struct kl_engine *e, uint32_t table); /* it will have */
struct kl_slice kl__cold_table_key(uint32_t table, uint16_t shard, char key[KL__COLD_KEY_BYTES]);
const char *const *kl__cold_folders(const struct kl_engine *e, size_t *ret_n); /* where archived files can be read */

/* A partition at a moment. */
struct kl__partition {
    struct kl_engine *engine;
    struct kl_table *table;
    struct kl_scope scope;
    struct kl_snapshot *snap;                    /* NULL: latest */
    struct kl_batch *batch;                      /* on the shard's writer; then snap is NULL */
    bool here;                                   /* on a loop */
    const struct kl_until *until;                /* how long to wait for a storage; NULL: as long as it takes */
    const struct kl_range_values *filter_ranges; /* rows that do not meet them are not wanted; NULL: all are */
    struct kl__scanned *scanned;                 /* notes which files are read; or NULL */
    /* a statement reads live rows of the store alone. Checks, backups and jobs read what is stored */
    bool may_use_cache;
};
struct kl__partition kl__partition_of(struct kl_engine *e, const struct kl_scan *scan);

/* ---- the partition cache (use_cache.c) ---- */
/* The stamp of p->snap in its cached partition, which was found after the snapshot was taken; 0: there is none. */
int64_t kl__cached_stamp(const struct kl__partition *p, const struct kl__cached_partition *cached);
/* The partition in memory, to be released, and that stamp; NULL: the store has to be read. */
struct kl__cached_partition *kl__cached_at(const struct kl__partition *p, int64_t *ret_stamp);
/* What reading without the cache costs, in rows of a scan of the store. */
enum { KL__COST_GET = 6, KL__COST_SEEK = 8, KL__COST_SEGMENT = 32, KL__COST_BLOCK = 2048 };
/* Rows were read at that cost, or entries of a key (index 0) or index of a partition that is cached. When it has added
 * up, they are loaded in the background. Never waits. */
void kl__rows_missed(const struct kl__partition *p, uint64_t cost);
void kl__index_missed(const struct kl__partition *p, uint32_t index, uint64_t cost);
void kl__load_cache(struct kl_task *task); /* what they post: load_cache.c */

/* ---- segments (segments.c) ---- */
/* The record of a range of which no row is left: it keeps the watermark. As a segment it has no rows, no row groups and
 * no file. */
#define KL__NO_SEGMENT KL_S("\x00")
/* The newest segment's last _seq, 0 without one. */
enum kl_rc kl__watermark(const struct kl__partition *p, int64_t *ret, struct kl_err *err);
/* The segment that covers `seq`, in the arena. KL_E_NOT_FOUND. */
enum kl_rc kl__segment_at(
    const struct kl__partition *p, int64_t seq, struct kl_arena *arena, struct kl_segment *ret, struct kl_err *err);
/* The one that the iterator of the seg family is at. */
enum kl_rc kl__segment_of(const struct kl__partition *p, struct kl_iter *it, struct kl_arena *arena,
    struct kl_segment *ret, struct kl_err *err);
/* Entries of the partition in a family whose keys end in a _seq. */
struct kl_iter *kl__partition_iter(const struct kl__partition *p, enum kl_cf cf);
/* The newest _seq of the partition: of a version, a tombstone, or a row that has been archived; 0: it never had one. A
 * search index that knows it is not extended again and again for the sake of deleted rows. */
enum kl_rc kl__newest_seq(const struct kl__partition *p, int64_t *ret, struct kl_err *err);
/* Whether so many rows come after `upto`, deleted ones too. Archived rows count as many. */
bool kl__is_tail_long(const struct kl__partition *p, int64_t upto, size_t rows);
/* All of them, oldest first. */
enum kl_rc kl__segments(
    const struct kl__partition *p, struct kl_arena *arena, struct kl_segment **ret, size_t *ret_n, struct kl_err *err);
/* Files of a user's partition. */
enum kl_rc kl__cold_count(
    struct kl_engine *e, struct kl_table *t, struct kl_slice user, uint64_t *ret, struct kl_err *err);
/* Whether it may have a row that is wanted, as far as its statistics tell. */
bool kl__segment_matters(const struct kl__partition *p, const struct kl_segment *s);
/* The first row group that ends at or after seq; n_groups when there is none. */
size_t kl__segment_group(const struct kl_segment *s, int64_t seq);
/* Where its file can be read until kl__segment_file_done(e, path), which may mean fetching it first. May block, for as
 * long as `until` says; NULL: until the engine stops. */
enum kl_rc kl__segment_file(struct kl_engine *e, const struct kl_segment *s, const struct kl_until *until,
    char path[KL__SEGMENT_PATH_BYTES], struct kl_err *err);
void kl__segment_file_done(struct kl_engine *e, const char *path);
/* The same, with the content compared with its checksum once since the start: for readers that do not check it
 * themselves. KL_E_CORRUPT, KL_E_NOT_FOUND. */
enum kl_rc kl__segment_whole(struct kl_engine *e, const struct kl_segment *s, const struct kl_until *until,
    char path[KL__SEGMENT_PATH_BYTES], struct kl_err *err);
/* One row group, from memory or disk; KL_E_ARCHIVED where it may not be waited for. */
enum kl_rc kl__segment_block(
    const struct kl__partition *p, const struct kl_segment *s, size_t group, struct kl_block **ret, struct kl_err *err);
/* KL_E_CORRUPT, which says which file is not there. */
enum kl_rc kl__segment_missing(const struct kl_table *t, const struct kl_segment *s, struct kl_err *err);
/* The row with this _seq; *ret points into *ret_block, which the caller releases. KL_E_NOT_FOUND. The row may be
 * dead. */
enum kl_rc kl__cold_row(
    const struct kl__partition *p, int64_t seq, struct kl_block **ret_block, struct kl_slice *ret, struct kl_err *err);
/* Visits the row with this _seq, wherever it is, if it lives. */
enum kl_rc kl__visit_row_at(
    const struct kl__partition *p, int64_t seq, kl__visit_row *visit, void *ctx, struct kl_err *err);
/* The same, when its segment is at hand. */
enum kl_rc kl__segment_row(const struct kl__partition *p, const struct kl_segment *s, int64_t seq,
    struct kl_block **ret_block, struct kl_slice *ret, struct kl_err *err);

/* ---- scans (scan_cold.c) ---- */
/* Archived rows up to `upto`; scan->after_seq, direction, columns and tombstones as it says. */
struct kl_source *kl__scan_archived(const struct kl__partition *p, const struct kl_scan *scan, int64_t upto);
/* Live rows of the table's partition in _seq order, wherever they are. */
enum kl_rc kl__scan_tiers(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret, struct kl_err *err);

/* ---- files that nobody names (garbage.c) ---- */
/* In the commit that forgets it, or before it is written. On the shard's writer. */
void kl__garbage_put(struct kl__shard *s, const char *storage_id, const char *path);
void kl__garbage_drop(struct kl__shard *s, const char *storage_id, const char *path); /* in the commit that names it */
/* Segments of an owner that are forgotten: their files, and the manifest beside them unless a segment that stays has
 * its file there too. A table that was made again under the name of a dropped one has its files where the old ones are.
 * In the same commit, on the shard's writer. */
struct kl__garbage_segments {
    struct kl_scope scope;
    uint32_t gone; /* table of which none stays, whatever the store says; 0: they are removed in this batch already */
    const struct kl_segment *list;
    size_t n;
};
void kl__garbage_segments(struct kl__writer *w, struct kl__shard *s, const struct kl__garbage_segments *g);
bool kl__segments_are_neighbours(const struct kl_segment *a, const struct kl_segment *b); /* in one folder */
typedef void kl__visit_file(void *ctx, const char *storage_id, const char *path);
enum kl_rc kl__garbage_each(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err);
enum kl_rc kl__garbage_each_at(
    struct kl_engine *e, struct kl_snapshot *snap, kl__visit_file *visit, void *ctx, struct kl_err *err);
/* Those of dropped tables, and of a restore that was not finished, that a clean-up has still to find (cleanup.c). */
enum kl_rc kl__cleanup_each_file(struct kl_engine *e, kl__visit_file *visit, void *ctx, struct kl_err *err);
/* Removes those that no snapshot can read; waits a while for snapshots. What cannot be removed now is tried again
 * later. Background threads. */
void kl__garbage_sweep(struct kl_engine *e, int64_t patience_ms);
void kl__garbage_look(struct kl_engine *e); /* without patience: a timer's */
/* The same for one storage. KL_OK: all files that were listed are gone. KL_E_TIMEOUT: some are still being read.
 * KL_E_CLUSTER_UNAVAILABLE: some wait for another member of the cluster. */
enum kl_rc kl__garbage_clear(struct kl_engine *e, const char *storage_id, int64_t patience_ms, struct kl_err *err);

/* ---- moving (tiers.c) ---- */
/* Rows of a table move between tiers and segments only under this lock. It is also for a reader that must tell a moved
 * row from a deleted one. For background threads, which hold one at a time. */
void kl__cold_hold_still(struct kl_engine *e, uint32_t table);
/* The same for a thread that moves rows of one partition: others may do so in other partitions. */
void kl__cold_move_partition(struct kl_engine *e, uint32_t table);
void kl__cold_let_move(struct kl_engine *e, uint32_t table);
void kl__cold_hold_all_still(struct kl_engine *e); /* of all tables */
void kl__cold_let_all_move(struct kl_engine *e);

/* ---- delete marks (delete_marks.c), on the shard's writer ---- */
/* A flush of the partition begins: returns the last _seq that it moves. */
int64_t kl__flushing_begin(struct kl__shard *s, uint32_t table, struct kl_slice user);
void kl__flushing_end(struct kl__shard *s, uint32_t table, struct kl_slice user);
void kl__flushing_free(struct kl__shard *s); /* what flushes have left that lost the lead before their end */
/* The watermark, or the last _seq of the flush under way. A version at or below it may be in a segment: it gets a mark
 * when it is removed. */
enum kl_rc kl__flush_watermark(struct kl__shard *s, const struct kl__partition *p, int64_t *ret, struct kl_err *err);
void kl__cold_mark(struct kl__shard *s, const struct kl__partition *p, int64_t seq);
/* In the place's batch, or else at its snapshot: KL_OK when the version is marked, else KL_E_NOT_FOUND. */
enum kl_rc kl__cold_is_dead(const struct kl__partition *p, int64_t seq, struct kl_err *err);

#endif
