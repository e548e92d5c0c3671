/* Reading rows, wherever they are: in memory, in the hot store, in files of storages. */
#ifndef KL_ENGINE_SCAN_SCAN_H
#define KL_ENGINE_SCAN_SCAN_H

#include "engine/shard/shard.h"
#include "types/rows.h"

/* More pseudo columns of a scan. */
#define KL_COL_ORIGIN (-3)                 /* origin_seq, BIGINT */
#define KL_COL_PREV (-4)                   /* prev_seq, BIGINT */
#define KL__HERE_BYTES ((size_t)512 << 10) /* of rows, that a loop reads for one statement */
/* max_deleted of iterators on a loop or a writer, for which others wait: after a large UPDATE the old rows lie before
 * the first live one, and passing over them takes a fraction of a second. */
#define KL__DELETED_MAX 5000
/* The moment at which a statement reads, outside of a transaction. */
struct kl__read_view {
    struct kl_snapshot *snap;
    int64_t not_before_ns; /* kl_clock_mono_ns before the snapshot was taken */
};
static inline void kl__read_view_take(struct kl_store *store, struct kl__read_view *ret) {
    ret->not_before_ns = kl_clock_mono_ns();
    ret->snap = kl_snapshot_take(store);
}
struct kl_scan {
    struct kl_table *table;   /* USER, SHARED or STREAM; held by the caller */
    struct kl_slice user;     /* partition owner */
    struct kl_snapshot *snap; /* NULL: latest (STREAM: always NULL) */
    struct kl_batch *batch;   /* on the shard's writer: rows of store + batch; then snap is NULL. Else NULL */
    bool is_asked; /* the batch lies over a snapshot, since which its transaction has asked whether its plans hold */
    const struct kl__read_view *view; /* the engine's own: snap is its snapshot; else NULL */
    struct kl__scanned *scanned;      /* the engine's own; else NULL */
    bool here;                        /* on a loop: KL_E_ARCHIVED instead of waiting for a disk, KL_E_COSTLY instead of
                                         reading more than KL__HERE_BYTES */
    const struct kl_until *until;     /* how long to wait for a storage; NULL: until the engine stops */
    const int16_t *slots;
    size_t n_slots;
    int64_t after_seq; /* rows with _seq greater; 0: all */
    int64_t upto_seq;  /* and at most this; 0: all */
    bool newest_first;
    bool newest_likely; /* either direction will do, newest first is better where it costs nothing */
    bool tombstones;    /* deleted rows too: ask KL_COL_DELETED */
    const struct kl_range_values *filter_ranges; /* rows that do not meet them may be left out; NULL: none may */
    struct kl_arena *arena;                      /* for values that cannot borrow */
    /* A table with row security needs one of the two: no scan can forget its policies. */
    const struct kl_guard *guard; /* rows that do not pass it never come out */
    bool sees_all;                /* it reads for the server itself, or for a caller who passes by policies */
    struct kl_guarding *guarding; /* with a guard: see guard.h */
};
enum kl_rc kl_engine_scan(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret, struct kl_err *err);
/* Tombstones at or below this _seq of the partition may be gone: a resume from before needs a full snapshot. STREAM:
 * the newest row removed for want of space or age counts too. */
int64_t kl_engine_gc_horizon(struct kl_engine *e, struct kl_table *t, struct kl_slice user);

/* Fills slots from a row view. */
enum kl_rc kl__fill_slots(const struct kl_table *t, const struct kl_row_view *v, const int16_t *slots, size_t n,
    struct kl_arena *arena, struct kl_val *row);
/* Where a primary key entry says that its row is. */
bool kl__place_decode(struct kl_slice value, int64_t *ret_seq);
/* At most one row, by primary key. cache: of the loop that reads, or NULL. */
enum kl_rc kl__scan_point(struct kl_engine *e, const struct kl_scan *scan, const struct kl_val *key,
    struct kl__row_cache *cache, struct kl_source **ret, struct kl_err *err);
/* Rows of scan->table that `path` reaches, at scan->snap, at latest, or through scan->batch; the path, and what ev
 * points to, stay until the source is closed. Rows that do not meet the condition may come too. KL_E_STALE_PLAN: its
 * index is gone. STREAM tables too. */
enum kl_rc kl__open_path(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl__row_cache *cache, struct kl_source **ret, struct kl_err *err);
/* How many rows the source of that path would read at most. False: too many to count in the store, or it is a scan. */
bool kl__path_rows(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, uint64_t *ret);
/* The predicate ranges of the path's filter, for archived rows and system relations, in front of `more`; in ev's
 * arena. NULL: nothing, or there are none. */
const struct kl_range_values *kl__path_ranges(struct kl_engine *e, const struct kl_table *t,
    const struct kl_access_path *path, struct kl_eval *ev, const struct kl_range_values *more);
/* KL_E_STALE_PLAN: an index has gone, and perhaps some of its entries at the moment that is read. To be asked after
 * that moment was taken. */
enum kl_rc kl__index_still_ready(struct kl_engine *e, uint32_t table, uint32_t index);
/* To the last key below `key`; invalid when there is none. */
void kl__iter_before(struct kl_iter *it, struct kl_slice key);
/* No row. */
struct kl_source *kl__scan_nothing(void);
/* One row without slots: SELECT without FROM. */
struct kl_source *kl__scan_dual(void);
/* Rows that are already there; slots choose among `width` values of each row. */
struct kl_source *kl__scan_values(
    const struct kl_val *vals, size_t width, size_t n_rows, const int16_t *slots, size_t n_slots);
/* Whether any partition of the table has a row. Skips from scope to scope. */
enum kl_rc kl__table_any_row(struct kl_engine *e, struct kl_table *table, bool *ret, struct kl_err *err);
/* Sets *ret to whether a user other than `user` has a committed row in the USER table. Reads storage. */
enum kl_rc kl__table_has_other_users(
    struct kl_engine *e, struct kl_table *table, struct kl_slice user, bool *ret, struct kl_err *err);

/* What a statement looks at. */
struct kl__scanned {
    uint64_t rows;
    struct kl_map files; /* archived ones, by path */
    struct kl_ways *ways;
};
/* Counts what a source delivers; owns it. */
struct kl_source *kl__count_rows(struct kl_source *of, uint64_t *rows);

/* ---- what search indexes have found (find_rows.c) ---- */
/* Rows by _seq, of which some may be gone; what came after `upto` the index does not know. Stays until the source is
 * closed. */
struct kl__found {
    const int64_t *seqs;
    size_t n;
    int64_t upto;
};
/* Those that are live at scan->snap, and every row after `upto`. */
enum kl_rc kl__scan_found(struct kl_engine *e, const struct kl_scan *scan, const struct kl__found *found,
    struct kl_source **ret, struct kl_err *err);
/* The _seq of the rows on a path at scan->snap, hidden ones too, ascending; the caller frees them. Any failure means
 * that the partition has to be scanned: the index is gone, or there are too many. */
enum kl_rc kl_engine_path_seqs(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, int64_t **ret, size_t *ret_n);
/* kl_engine_scan over those rows alone. They stay until the source is closed. */
enum kl_rc kl_engine_scan_seqs(struct kl_engine *e, const struct kl_scan *scan, const int64_t *seqs, size_t n,
    struct kl_source **ret, struct kl_err *err);
/* Looks at single rows at the moment of scan->snap. One thread. */
struct kl__finder;
enum kl_rc kl__finder_new(struct kl_engine *e, const struct kl_scan *scan, struct kl__finder **ret, struct kl_err *err);
void kl__finder_free(struct kl__finder *f); /* accepts NULL */
/* The first n_slots values of a row, which borrow until the next one. KL_E_NOT_FOUND: it does not live. KL_E_END: it
 * does not meet scan->filter_ranges. KL_E_DECLINED: it does not pass scan->guard. */
enum kl_rc kl__find_row(struct kl__finder *f, int64_t seq, size_t n_slots, struct kl_val *row, struct kl_err *err);

/* ---- partitions (partitions.c) ---- */
/* Visits every partition of the table that has rows (partitions.c). Any thread. Stops at the first code that is not
 * KL_OK. */
typedef enum kl_rc kl__visit_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err);
enum kl_rc kl__each_partition(
    struct kl_engine *e, uint32_t table, kl__visit_partition *visit, void *ctx, struct kl_err *err);
/* Those that have keys of a table or index in a family: KL_CF_ROW for hot rows, KL_CF_SEG for archived ones. */
enum kl_rc kl__each_in(
    struct kl_engine *e, enum kl_cf cf, uint32_t id, kl__visit_partition *visit, void *ctx, struct kl_err *err);
/* The same at a snapshot. */
struct kl__keys_at {
    enum kl_cf cf;
    uint32_t id;
    struct kl_snapshot *snap;
};
enum kl_rc kl__each_at(
    struct kl_engine *e, const struct kl__keys_at *at, kl__visit_partition *visit, void *ctx, struct kl_err *err);
/* Visits the live rows of a partition, wherever they are, oldest first. KL_E_END from the visitor: enough. May block
 * (scan_cold.c). */
struct kl__partition_at {
    struct kl_table *table;
    const struct kl_scope *scope;
    struct kl_snapshot *snap; /* NULL: latest */
    struct kl_batch *batch;   /* of a transaction, which is not written to meanwhile; then snap is NULL. Else NULL */
};
typedef enum kl_rc kl__visit_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err);
enum kl_rc kl__each_row(
    struct kl_engine *e, const struct kl__partition_at *at, kl__visit_row *visit, void *ctx, struct kl_err *err);
/* How many there are; it stops at `most`. Reads them: nothing keeps a count. */
enum kl_rc kl__count_partition(struct kl_engine *e, const struct kl__partition_at *at, uint64_t most,
    const struct kl_until *until, uint64_t *ret, struct kl_err *err);

/* ---- rows kept in memory between two steps of a statement (row_buffer.c) ---- */
#define KL__ROWS_MAX_BYTES ((size_t)512 << 20)

/* A sink that keeps what it is given; one owner, any one thread at a time. */
struct kl__rows {
    struct kl_sink sink;
    struct kl_arena arena; /* values and arrays */
    struct kl_sink_col *cols;
    size_t n_cols;
    struct kl__rows_chunk *first, *last;
    size_t n;
};
struct kl__rows *kl__rows_new(struct kl_charge *charge); /* who pays, or NULL */
void kl__rows_free(struct kl__rows *r);                  /* accepts NULL */
/* Empties it, so that it can be filled again. */
void kl__rows_clear(struct kl__rows *r);
/* Into another sink: begin, rows, end. */
enum kl_rc kl__rows_send(const struct kl__rows *r, struct kl_sink *to, struct kl_err *err);

/* The rows as a source; slots choose among their columns. The rows must outlive it. */
struct kl_source *kl__rows_source(const struct kl__rows *r, const int16_t *slots, size_t n_slots);

/* Row after row: `struct kl__rows_pos p = {0}; while ((vals = kl__rows_next(r, &p)) != NULL)`. */
struct kl__rows_pos {
    const struct kl__rows_chunk *chunk;
    size_t i;
};
const struct kl_val *kl__rows_next(const struct kl__rows *r, struct kl__rows_pos *pos);

/* For qsort and bsearch. */
static inline int kl__compare_seqs(const void *a, const void *b) {
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;
    return (x > y) - (x < y);
}

#endif
