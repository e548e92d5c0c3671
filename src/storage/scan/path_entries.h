/* Finds the index entries that an access path selects, given the parameter values of one execution. Used by:
 *
 *   key_ranges.c     converts the path's values into key ranges
 *   path_entries.c   counts and iterates over the ranges, either sequentially or merged
 *   scan_index.c     fetches the rows, and counts entries to decide whether another access path is cheaper
 *   scan_sorted.c    reads by that other path and sorts the rows, if the planned path guarantees an order */
#ifndef KL_STORAGE_SCAN_PATH_ENTRIES_H
#define KL_STORAGE_SCAN_PATH_ENTRIES_H

#include "sql/plan/plan.h"
#include "storage/scan/cursor.h"

struct kl__path_range {
    struct kl__key_range keys;
    uint32_t index; /* index id, or 0 for the primary key */
    /* length in bytes of the columns before kl__order_column, which are equal for all entries in the range */
    size_t prefix;
};
/* Returns the position of the first key or index column that contributes to the path's sort order. */
static inline size_t kl__order_column(const struct kl_access_path *p) {
    return p->nulls_moved ? p->nulls_col : p->n_merged;
}

/* ---- binary heap of entries, ordered by a path's sort order ---- */
struct kl__heap_item {
    struct kl__entry entry; /* index entry, with its key trimmed to start at the first sort column (kl__order_column) */
    size_t range;
};
struct kl__heap {
    struct kl__heap_item *list; /* heap array; list[0] is the first entry in sort order */
    size_t n, cap;
};
/* Returns true if entry `a` precedes entry `b` in the path's sort order. Ties are broken by _seq. */
bool kl__comes_before(const struct kl_access_path *p, const struct kl__entry *a, const struct kl__entry *b);
/* Rearranges h->list into a heap. */
void kl__heap_build(struct kl__heap *h, const struct kl_access_path *p);
/* Restores the heap property after list[i] was replaced by an entry that sorts later. */
void kl__heap_sift(struct kl__heap *h, const struct kl_access_path *p, size_t i);

/* Iterator over the entries of an access path. Set the first four fields and zero the rest before use. */
struct kl__path_entries {
    struct kl_engine *engine;
    const struct kl_scan *scan; /* the scan, which must have a snapshot or a write batch */
    const struct kl_access_path *path;
    bool plan_checked; /* true if the caller has already checked that the path's indexes still exist */

    struct kl__path_range *ranges; /* disjoint key ranges, sorted by index and then in forward iteration order */
    size_t n_ranges, ranges_cap;
    /* the key ranges are equivalent to the filter: path->exact is set, and no value was rounded or out of range */
    bool exact;
    bool unbounded; /* some range covers nearly all entries of its index */
    bool unmerged;  /* the IN list has too many values to merge, so entries are not returned in the path's order */
    size_t charged; /* bytes charged to the user's memory budget */

    struct kl__open_index {
        uint32_t id;
        struct kl__entries *entries;
    } * open;
    size_t n_open, open_cap;

    /* The following fields track the iteration over the key ranges. */
    bool backward, started;
    size_t at;                /* number of ranges started so far */
    struct kl__cursor cursor; /* cursor over the current range */
    struct kl__cursor *merged;
    size_t merged_cap;
    struct kl__heap heap;
    /* Most recently returned entry, with its key trimmed to start at the first sort column (kl__order_column). */
    struct kl__entry last;
};

/* Computes x->ranges from the path's values (key_ranges.c). The keys are allocated in ev->arena. For a skip scan, the
 * index must already be open. Returns KL_E_STALE_PLAN if an index has been dropped. */
enum kl_rc kl__key_ranges(struct kl__path_entries *x, struct kl_eval *ev, struct kl_err *err);

/* Computes the key ranges, opens their indexes, and positions the iterator before the first entry. May be called
 * repeatedly. */
enum kl_rc kl__path_entries_begin(struct kl__path_entries *x, struct kl_eval *ev, struct kl_err *err);
/* Charges the user's memory budget for the key ranges plus `more` bytes until kl__path_entries_deinit, because one
 * statement may have a hundred sources open. Returns false if the charge would not leave at least the same amount for
 * the rest of the statement. */
bool kl__path_entries_charge(struct kl__path_entries *x, size_t more);
/* Closes the cursors and indexes, frees their memory, and refunds the memory charge. */
void kl__path_entries_deinit(struct kl__path_entries *x);
/* Returns true if at least one index is open and all open indexes are cached. */
bool kl__path_entries_in_memory(const struct kl__path_entries *x);
/* Counts all entries of the path up to `max`, regardless of the iterator's position. A row that is found in two indexes
 * counts twice. */
enum kl_rc kl__path_entries_count(struct kl__path_entries *x, uint64_t max, uint64_t *ret, struct kl_err *err);
/* Estimates the result of kl__path_entries_count, by counting only a sample of the ranges if there are many. */
enum kl_rc kl__path_entries_estimate(struct kl__path_entries *x, uint64_t max, uint64_t *ret, struct kl_err *err);
/* Reads the next entry into x->last, which is valid until the next call. Returns KL_E_END after the last entry. */
enum kl_rc kl__path_entries_next(struct kl__path_entries *x, struct kl_err *err);

/* ---- scan_sorted.c ---- */
struct kl__sort_options {
    enum kl_rc (*open)(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *by,
        struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
    const struct kl_access_path *path; /* the planned path, which supplies the sort order and the residual filter */
    const struct kl_access_path *by; /* the path by which rows are actually read, or NULL to scan the whole partition */
    const struct kl__found *found;   /* if `by` is a search: its result, which is read instead of calling `open` */
    /* the last entry that the index scan has already returned, or NULL if there is none */
    const struct kl__entry *after;
};
/* Fills the heap with the entries of all rows that pass the residual filter and sort after options->after. Their keys
 * are allocated in ev->arena. */
enum kl_rc kl__sort_rows(struct kl_engine *e, const struct kl_scan *scan, const struct kl__sort_options *options,
    struct kl_eval *ev, struct kl__heap *ret, struct kl_err *err);

#endif
