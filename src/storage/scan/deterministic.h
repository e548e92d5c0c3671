/* Support for the scans of a plan that runs deterministically (sql/plan/hidden_rows.h).
 *
 * Such a scan may still use counts and statistics that include hidden rows, but every choice must yield the same rows
 * in the same order. That includes the rows that the statement's filter rejects, because the filter can fail on them.
 * A row that any choice would skip is therefore always skipped, by tests that evaluate no expression. */
#ifndef KL_STORAGE_SCAN_DETERMINISTIC_H
#define KL_STORAGE_SCAN_DETERMINISTIC_H

#include "storage/scan/path_entries.h"
#include "storage/scan/scan_internal.h"

/* Returns true if the scan belongs to a plan that runs deterministically. */
bool kl__scan_is_deterministic(const struct kl_scan *scan);

/* Returns KL_E_ROW_FILTERED if the source's current row is outside s->filter_ranges, so that a segment with only this
 * row would be skipped. */
enum kl_rc kl__test_filter_ranges(const struct kl__row_source *s, struct kl_err *err);
/* Returns true if the path reads a partial index or one with expressions. */
bool kl__path_is_computed(const struct kl_table *t, const struct kl_access_path *path);
/* Returns KL_E_ROW_FILTERED if the source's current row has no entry in x's ranges. The path must not be computed. */
enum kl_rc kl__test_key_ranges(const struct kl__row_source *s, const struct kl__path_entries *x, struct kl_err *err);

/* Iterator over the distinct rows of an unordered path in _seq order. If they do not fit in memory, it reads the
 * entries several times. Set the first two fields and zero the rest before use. The owner frees `keys`. */
struct kl__seq_order {
    struct kl__path_entries *entries;
    bool backward;
    int64_t *keys; /* the next values of _seq in ascending order, or INT64_MAX - _seq if `backward` is set */
    size_t n, cap, at;
    int64_t last;     /* the key that was returned last */
    bool is_complete; /* `keys` holds all remaining rows */
};
/* Stores the _seq of the next row in *ret. Returns KL_E_END after the last row. */
enum kl_rc kl__seq_order_next(struct kl__seq_order *o, int64_t *ret, struct kl_err *err);

#endif
