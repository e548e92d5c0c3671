/* Internal declarations for the sources over stored rows, shared by the scan*.c files. */
#ifndef KL_STORAGE_SCAN_SCAN_INTERNAL_H
#define KL_STORAGE_SCAN_SCAN_INTERNAL_H

#include "parquet/row_copy.h"
#include "storage/scan/corrupt_rows.h"
#include "storage/scan/policy_state.h"
#include "storage/scan/tiers.h"
#include "storage/writer/writer.h"

/* ---- row_source.c ---- */
/* Common base of all sources that decode stored rows. It holds the current row, whose columns are decoded on demand.
 * The slot array is allocated at the end of the enclosing struct. */
struct kl__row_source {
    struct kl_source source;
    struct kl_table *table;
    struct kl_arena *arena; /* memory for decoded column values that cannot point directly into the encoded row */
    const int16_t *slots;
    size_t n_slots;
    struct kl_row_view view; /* view of the row that next() returned last; its bytes are valid until the next call */
    struct kl_slice bytes;
    size_t bytes_left; /* number of row bytes that the source may still read */
    const struct kl_policy_filter *policy_filter;
    struct kl_policy_state *policy_state;
    bool is_deterministic; /* see deterministic.h */
    const struct kl_range_values *filter_ranges;
};
/* Initializes the base from the scan, and copies scan->slots into `slots_buf`, which must hold n_slots elements. The
 * caller sets the next and close callbacks. */
void kl__row_source_init(struct kl__row_source *s, const struct kl_scan *scan, struct kl_table *t, int16_t *slots_buf);
/* Makes `bytes` the current row and decodes the columns that next() must return. The caller skips the row on
 * KL_E_NOT_FOUND (an unwanted tombstone) and on KL_E_ROW_FILTERED (the row fails the policy filter). Returns
 * KL_E_NEEDS_POOL if the row exceeds the source's remaining byte limit. */
enum kl_rc kl__row_source_decode(struct kl__row_source *s, struct kl_slice bytes, int64_t seq, bool tombstones,
    struct kl_val *row, struct kl_err *err);
/* Tests the source's policy filter on values indexed by table column. Returns KL_E_ROW_FILTERED if it fails. */
enum kl_rc kl__row_source_test_policy(const struct kl__row_source *s, const struct kl_val *row, struct kl_err *err);
/* Implements kl_source.fill: decodes slots [from, to) of the current row into `row`. */
enum kl_rc kl__row_source_fill(
    struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err);
/* Returns true if the scan must read the row itself, because a key or index entry does not provide everything it
 * needs. */
bool kl__scan_needs_row(const struct kl_scan *scan);

/* Opens a source over the partition's hot rows in the store, in _seq order (scan_rows.c). */
enum kl_rc kl__scan_rows(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret);

/* Returns a source that reads `first` and then `second`, and takes ownership of both. Each must have n_slots slots
 * (scan_cold.c). */
struct kl_source *kl__scan_concat(
    struct kl_engine *e, size_t n_slots, struct kl_source *first, struct kl_source *second);

/* ---- scan_key.c ---- */
/* Adds rescan support to a source from kl__scan_point; each rescan evaluates path->pk again. Closes the source on
 * failure. */
enum kl_rc kl__point_enable_rescan(struct kl_source *source, struct kl_engine *e, const struct kl_scan *scan,
    const struct kl_access_path *path, struct kl_err *err);

/* ---- use_cache.c ---- */
/* Returns the scan's partition from the cache, and sets *ret_stamp to the highest _seq that is visible in the scan's
 * snapshot. The caller releases the partition. Returns NULL if the caller must read the store instead. */
struct kl__cached_partition *kl__scan_cached(struct kl_engine *e, const struct kl_scan *scan, int64_t *ret_stamp);

/* ---- scan_cached.c: cached partitions ---- */
/* Opens a source over the cached partition. Returns false if the partition is not cached or the cache cannot serve
 * scan->snap. */
bool kl__scan_cached_partition(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret);

/* ---- fetch_rows.c: fetching rows by _seq ---- */
struct kl__fetch {
    /* the partition to read; rows in segments that its filter_ranges exclude are skipped */
    struct kl__partition partition;
    bool backward; /* the next requested row probably has a lower _seq than the previous one */
    /* set by kl__fetch_open */
    struct kl__cached_partition *cached; /* the cached partition, or NULL if rows are read from the store */
    /* highest _seq in the cached partition that the snapshot sees; 0 if the cache can supply row contents but cannot
     * determine which rows are visible */
    int64_t stamp;
    /* Rows at or below this _seq are archived; 0 if the cache decides visibility (`stamp` is not 0). */
    int64_t watermark;
    uint64_t cost; /* accumulated cost of reading rows that were not cached */
    /* The following fields are used to read hot rows, which are not archived yet. */
    struct kl_iter *rows;
    bool sequential, pinned;
    int misses;
    unsigned n_file_reads; /* rows that were not in the block cache */
    struct kl_pinned row;
    struct kl_buf bytes; /* copy of the last row that was read through a write batch */
    /* The following fields are used to read archived rows. */
    struct kl__fetch_segment *segments; /* owned list of the recently used segments, starting with the latest */
    bool is_tested, may_match;          /* whether the first segment was tested against filter_ranges, and the result */
    struct kl_block *block;             /* block that contains the last archived row */
    size_t position;                    /* position of that row in `block` */
    uint64_t n_archived, archived_bytes; /* number and size of the archived rows that have been fetched */
    uint64_t n_jumps;                    /* how many of them needed another block, and were in another row group */
    int64_t group_end;                   /* last _seq of the row group for which `block` was read */
    bool has_missed;                     /* a row needed a file, for which the thread must not wait */
};
struct kl__segment_record;
/* Gets the record of the segment that covers `seq`, which the caller releases. Returns KL_E_NOT_FOUND if there is none
 * (segments.c). */
enum kl_rc kl__segment_at(
    const struct kl__partition *p, int64_t seq, struct kl__segment_record **ret, struct kl_err *err);
/* Returns a block that has the row if the segment has it, and keeps `file` open for further rows. The caller releases
 * the block. Fails like kl__segment_block (segments.c). */
enum kl_rc kl__segment_row_block(const struct kl__partition *p, const struct kl_segment *s, struct kl_parquet_row row,
    struct kl_parquet_file *file, struct kl_block **ret, struct kl_err *err);
/* Initializes a zeroed fetcher. The caller must call kl__fetch_close afterwards, even if kl__fetch_open fails. */
void kl__fetch_init(struct kl__fetch *f, struct kl_engine *e, const struct kl_scan *scan);
/* Prepares the fetcher for reading, by finding the cached partition or the last archived _seq. f->partition must have a
 * snapshot or a write batch. */
enum kl_rc kl__fetch_open(struct kl__fetch *f, const struct kl_scan *scan, struct kl_err *err);
/* Releases the fetcher's resources, and reports the cost of its uncached reads to the partition cache. */
void kl__fetch_close(struct kl__fetch *f);
/* Fetches the row that an index entry references, which must be live in the snapshot. The bytes are valid until the
 * next fetch. ret->ptr is NULL if filter_ranges excludes the row's segment. Returns KL_E_NOT_FOUND if the row does not
 * exist. */
enum kl_rc kl__fetch_row(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err);
/* Fetches a row like kl__fetch_row, but also checks that it is live. Returns KL_E_NOT_FOUND if it was deleted or
 * replaced. */
enum kl_rc kl__fetch_live_row(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err);

/* Opens a source over the rows in the path's primary key or index ranges (scan_index.c). */
enum kl_rc kl__scan_ranges(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
/* Opens a source for a skip scan (sql/plan/skip.h). Returns NULL if opening fails, or if scanning the partition would
 * be at least as cheap. */
struct kl_source *kl__scan_skipping(
    struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path, struct kl_eval *ev);
/* Charges the statement's cost budget for the nth row that a source has read and discarded, and periodically checks the
 * deadline. Returns KL_E_COSTLY if the budget is exceeded, and KL_E_NEEDS_POOL at the thread's limit. */
enum kl_rc kl__scan_charge_discarded(const struct kl_scan *scan, struct kl_eval *ev, uint64_t n, struct kl_err *err);

/* ---- scan_min_max.c: MIN and MAX paths ---- */
/* Creates a source for MIN and MAX that returns the first matching row of each path in path->ends. Sets scan->snap to a
 * new snapshot if the scan has no snapshot, view or batch. The caller then opens each of those paths with that scan and
 * adds it with kl__scan_ends_add. */
struct kl_source *kl__scan_ends(
    struct kl_engine *e, struct kl_scan *scan, const struct kl_access_path *path, const struct kl_eval *ev);
/* Adds `end`, the source for one MIN or MAX access path, to the source `ends`, which takes ownership of it. */
void kl__scan_ends_add(struct kl_source *ends, struct kl_source *end);

#endif
