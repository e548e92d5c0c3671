/* Lets a scrub rewrite only the table files that recent changes touch. The functions block. */
#ifndef KL_KV_COMPACTION_SPARSE_H
#define KL_KV_COMPACTION_SPARSE_H

#include "kv/internal.h"

#define KL_KV__LAST_LEVEL 6
/* The usual sizes of a compaction's output files, and of the first level below level 0. */
#define KL_KV__FILE_BYTES ((uint64_t)32 << 20)
#define KL_KV__BASE_LEVEL_BYTES ((uint64_t)256 << 20)

/* The compactions of one column family during a scrub. */
struct kl_kv__sparse {
    struct kl_kv *store;
    enum kl_cf cf;
    bool is_tuned;   /* the column family's options differ from the usual ones */
    bool is_settled; /* the last level is large, and has most of the data */
};
/* Adapts the column family's options to its size, until kl_kv__sparse_end. `is_partial` is false if the caller will
 * rewrite all files. Overlapping calls can only make each other slower. */
struct kl_kv__sparse kl_kv__sparse_begin(struct kl_kv *s, enum kl_cf cf, bool is_partial);
/* Restores the usual options. */
void kl_kv__sparse_end(struct kl_kv__sparse *x);

/* Moves the files between level 0 and the last level that overlap the range [from, to) into the last level. A range
 * compaction stops at the lowest level that has a key in its range, and would leave its deletions there. */
void kl_kv__sparse_sink_range(struct kl_kv__sparse *x, struct kl_slice from, struct kl_slice to);

/* Removes the values that were deleted or replaced up to `position` from the whole column family. Those changes must be
 * flushed, and no snapshot may be older. Calls `keep` with the name of each remaining file that has no such value.
 * Returns false if the caller must rewrite all files instead. */
bool kl_kv__sparse_compact_changes(
    struct kl_kv__sparse *x, uint64_t position, void (*keep)(void *ctx, const char *name), void *ctx);

/* Returns false if no file of the column family's last level has a deletion. */
bool kl_kv__last_level_has_deletions(const struct kl_kv *s, enum kl_cf cf);

#endif
