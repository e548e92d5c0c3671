/* Shared by the scan*.c files: sources over stored rows. */
#ifndef KL_ENGINE_SCAN_SCAN_INTERNAL_H
#define KL_ENGINE_SCAN_SCAN_INTERNAL_H

#include "engine/scan/guard.h"
#include "engine/scan/tiers.h"
#include "engine/shard/writer.h"

/* ---- row_source.c ---- */
/* What every source over row bytes has in common: the row under way, of which columns are taken out
 * as they are asked for. The allocation holds the slots behind it. */
struct kl__row_source {
    struct kl_source source;
    struct kl_table *table;
    struct kl_arena *arena; /* for values that cannot borrow */
    const int16_t *slots;
    size_t n_slots;
    struct kl_row_view view; /* of the row that next() gave; its bytes stay until the next one */
    struct kl_slice bytes;
    size_t left; /* bytes of rows that may still be read */
    const struct kl_guard *guard;
    struct kl_guarding *guarding;
};
/* slots are copied to `room`, which has n_slots of them. next and close are the caller's. */
void kl__row_source_init(struct kl__row_source *s, const struct kl_scan *scan, struct kl_table *t, int16_t *room);
/* Takes the row apart as far as next() has to. KL_E_NOT_FOUND for a tombstone that nobody wants; KL_E_DECLINED
 * for a row that does not pass the guard: on to the next one. KL_E_COSTLY. */
enum kl_rc kl__row_source_take(struct kl__row_source *s, struct kl_slice bytes, int64_t seq, bool tombstones,
    struct kl_val *row, struct kl_err *err);
enum kl_rc kl__row_source_fill(
    struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err);
/* Whether the scan needs more of a row than an entry of a key or index tells. */
bool kl__scan_needs_row(const struct kl_scan *scan);
enum kl_rc kl__scan_corrupt(const struct kl_table *t, int64_t seq, struct kl_err *err);
enum kl_rc kl__scan_no_memory(struct kl_err *err);

static inline uint64_t kl__scan_max_deleted(const struct kl_scan *scan) {
    return scan->here || (scan->batch != NULL && !scan->is_asked) ? KL__DELETED_MAX : 0;
}

/* ---- scan_rows.c: a partition of the row family, by _seq ---- */
enum kl_rc kl__scan_rows(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret);

/* ---- scan_cold.c: one source after the other, both with these many slots; owns them ---- */
struct kl_source *kl__scan_both(struct kl_engine *e, size_t n_slots, struct kl_source *first, struct kl_source *second);

/* ---- scan_key.c ---- */
/* Gives a source of kl__scan_point its again(), by path->pk. Closes it on a failure. */
enum kl_rc kl__point_may_repeat(struct kl_source *source, struct kl_engine *e, const struct kl_scan *scan,
    const struct kl_access_path *path, struct kl_err *err);

/* ---- use_cache.c ---- */
/* kl__cached_at of the scan's partition. */
struct kl__cached_partition *kl__scan_cached(struct kl_engine *e, const struct kl_scan *scan, int64_t *ret_stamp);

/* ---- scan_cached.c: a partition that is in memory ---- */
/* False: it is not, or not at the moment of scan->snap. */
bool kl__scan_cached_partition(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret);

/* ---- fetch_rows.c: rows whose _seq is known ---- */
struct kl__fetch {
    struct kl__partition partition; /* filter_ranges: rows of segments without a match are left out */
    bool backward;                  /* the next one is likely below the last */
    /* set by kl__fetch_open */
    struct kl__cached_partition *cached; /* NULL: rows come from the store */
    int64_t stamp;                       /* 0: it has versions, but not this moment */
    int64_t watermark;                   /* rows at or below it are archived; 0 with a stamp */
    uint64_t cost;                       /* of the rows that were not cached */
    /* hot rows */
    struct kl_iter *rows;
    bool walking, pinned;
    int misses;
    struct kl_pinned row;
    struct kl_buf bytes; /* of a row that came through a batch */
    /* archived rows */
    struct kl_arena record;
    struct kl_segment segment; /* of the last one, in `record`; last_seq 0: none */
    bool matters;              /* it does */
    struct kl_block *block;    /* with that row */
};
/* f: zeroed. After it, and after a failure of kl__fetch_open too, kl__fetch_close. */
void kl__fetch_init(struct kl__fetch *f, struct kl_engine *e, const struct kl_scan *scan);
/* place.snap or place.batch is there by now. */
enum kl_rc kl__fetch_open(struct kl__fetch *f, const struct kl_scan *scan, struct kl_err *err);
void kl__fetch_close(struct kl__fetch *f);
/* A row that an entry names: live at that moment. Its bytes stay until the next one; none: it is left out.
 * KL_E_NOT_FOUND. */
enum kl_rc kl__fetch_row(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err);
/* The same, of a row that may be gone. */
enum kl_rc kl__fetch_live_row(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err);

/* ---- scan_index.c: ranges of the primary key or of an index ---- */
enum kl_rc kl__scan_ranges(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
/* The same of a skip scan (sql/plan/skip.h). NULL: it is no cheaper than the scan of the partition, or has failed. */
struct kl_source *kl__scan_skipping(
    struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path, struct kl_eval *ev);
/* A source has read its nth row in vain, and pays for it as its reader would have. */
enum kl_rc kl__scan_passed_over(const struct kl_scan *scan, struct kl_eval *ev, uint64_t n, struct kl_err *err);

/* ---- scan_ends.c: a path with ends ---- */
/* Gives the scan a moment if it has none. Each of the path's ends is then opened with that scan, and added. */
struct kl_source *kl__scan_ends(
    struct kl_engine *e, struct kl_scan *scan, const struct kl_access_path *path, const struct kl_eval *ev);
void kl__scan_ends_add(struct kl_source *ends, struct kl_source *end); /* owns it */

#endif
