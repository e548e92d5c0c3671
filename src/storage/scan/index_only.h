/* Returns rows from the entries of an index or primary key alone, if those contain every column that the statement and
 * the table's policies read. The functions run on the thread that reads the scan. */
#ifndef KL_STORAGE_SCAN_INDEX_ONLY_H
#define KL_STORAGE_SCAN_INDEX_ONLY_H

#include "storage/scan/path_entries.h"
#include "storage/scan/scan_internal.h"

struct kl__index_only {
    const uint16_t *cols; /* the leading columns of the key, which the path constrains */
    size_t n_cols;
    bool is_primary;
    size_t n_policy_cols; /* number of leading columns that determine the policy filter's result, or 0 if unknown */
    /* The encoding of those columns in an entry that has passed. The owner resets the length to 0 for a rescan. */
    char passed[64];
    size_t passed_len;
    int64_t seq;            /* _seq of the current entry */
    struct kl_val values[]; /* the current entry, indexed by table column */
};

/* Returns the state of an index-only scan, which the caller frees with free(), or NULL if the path does not qualify.
 * The result depends only on the plan. The caller must then keep this path, and read it in key order. */
struct kl__index_only *kl__index_only_new(const struct kl_scan *scan, const struct kl_access_path *path);
/* Makes `entry` the current one, and borrows its key. Returns KL_E_ROW_FILTERED if it fails the source's policy filter,
 * and KL_E_DECLINED if the caller must read the row instead. */
enum kl_rc kl__index_only_read(
    struct kl__index_only *x, const struct kl__row_source *s, const struct kl__entry *entry, struct kl_err *err);
/* Stores the slots [from, to) of the current entry in `row`. */
void kl__index_only_fill(
    const struct kl__index_only *x, const struct kl__row_source *s, size_t from, size_t to, struct kl_val *row);

#endif
