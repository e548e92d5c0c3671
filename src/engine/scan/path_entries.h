/* The entries that lie on an access path, for the values of one execution. Shared by:
 *
 *   key_ranges.c     turns the path's values into ranges of keys
 *   path_entries.c   counts and walks these: one after the other, or merged
 *   scan_index.c     fetches the rows, and decides by counting whether another way to them is cheaper
 *   scan_sorted.c    that other way, when the path has promised an order */
#ifndef KL_ENGINE_SCAN_PATH_ENTRIES_H
#define KL_ENGINE_SCAN_PATH_ENTRIES_H

#include "engine/scan/cursor.h"

#define KL__HERE_ENTRIES 2048 /* that a loop reads for one path without delivering them */

struct kl__path_range {
    struct kl__key_range keys;
    uint32_t index; /* 0: the primary key */
    size_t prefix;  /* bytes of the columns before kl__order_column: the same in all its entries */
};
/* The first column of the key or index that has a part in the path's order. */
static inline size_t kl__order_column(const struct kl_access_path *p) {
    return p->nulls_moved ? p->nulls_col : p->n_merged;
}

/* ---- a heap of entries, in the order of a path ---- */
struct kl__ranked {
    struct kl__entry entry; /* its key begins at kl__order_column */
    size_t range;
};
struct kl__heap {
    struct kl__ranked *list; /* list[0] comes first */
    size_t n, cap;
};
bool kl__comes_before(const struct kl_access_path *p, const struct kl__entry *a, const struct kl__entry *b);
void kl__heap_make(struct kl__heap *h, const struct kl_access_path *p);
/* After list[i] was replaced by an entry that comes later. */
void kl__heap_sift(struct kl__heap *h, const struct kl_access_path *p, size_t i);

/* Zeroed at first, but for the first four fields. */
struct kl__path_entries {
    struct kl_engine *engine;
    const struct kl_scan *scan; /* has a moment */
    const struct kl_access_path *path;
    bool is_asked; /* whether its indexes are still there */

    struct kl__path_range *ranges; /* by index, then in the order of the walk forward; none overlaps another */
    size_t n_ranges, ranges_cap;
    bool exact;     /* path->exact holds for these values: none was rounded or out of range */
    bool unbounded; /* a range has about every entry of its index */
    bool unmerged;  /* the values of the list are too many to be known: entries do not come in the path's order */
    size_t charged; /* bytes */

    struct kl__open_index {
        uint32_t id;
        struct kl__entries *entries;
    } * open;
    size_t n_open, open_cap;

    /* the walk */
    bool backward, started;
    size_t at;                /* ranges that were begun */
    struct kl__cursor cursor; /* of the last of them */
    struct kl__cursor *merged;
    size_t merged_cap;
    struct kl__heap heap;
    struct kl__entry last; /* that the walk gave, as in struct kl__ranked */
};

/* key_ranges.c. The keys are in ev->arena. The index of a skip scan has to be open. KL_E_STALE_PLAN: an index is
 * gone. */
enum kl_rc kl__key_ranges(struct kl__path_entries *x, struct kl_eval *ev, struct kl_err *err);

/* Works the ranges out, opens their indexes, and stands before the first entry. Any number of times. */
enum kl_rc kl__path_entries_begin(struct kl__path_entries *x, struct kl_eval *ev, struct kl_err *err);
/* Charges the user for the ranges and `more` bytes, until deinit: a statement may have a hundred sources open. False:
 * that would leave less than as much again for the rest of the statement. */
bool kl__path_entries_pay(struct kl__path_entries *x, size_t more);
void kl__path_entries_deinit(struct kl__path_entries *x);
bool kl__path_entries_in_memory(const struct kl__path_entries *x);
/* All of them, wherever the walk is; `most` if there are more. A row that is in two indexes counts twice. */
enum kl_rc kl__path_entries_count(struct kl__path_entries *x, uint64_t most, uint64_t *ret, struct kl_err *err);
/* The same, from a sample of the ranges if they are many. */
enum kl_rc kl__path_entries_estimate(struct kl__path_entries *x, uint64_t most, uint64_t *ret, struct kl_err *err);
/* Into x->last, which stays until the next call. KL_E_END. */
enum kl_rc kl__path_entries_next(struct kl__path_entries *x, struct kl_err *err);

/* ---- scan_sorted.c ---- */
struct kl__sorting {
    enum kl_rc (*open)(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *by,
        struct kl_eval *ev, struct kl_source **ret, struct kl_err *err);
    const struct kl_access_path *path; /* whose order and sieve count */
    const struct kl_access_path *by;   /* where rows are read; NULL: the whole partition */
    const struct kl__entry *after;     /* the last one that was walked; NULL: none was */
};
/* Fills the heap with the rows that pass the sieve and have not been walked. Their keys are in ev->arena. */
enum kl_rc kl__sort_rows(struct kl_engine *e, const struct kl_scan *scan, const struct kl__sorting *how,
    struct kl_eval *ev, struct kl__heap *ret, struct kl_err *err);

#endif
