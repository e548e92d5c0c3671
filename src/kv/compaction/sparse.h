/* Keeps table files small, and lets a scrub rewrite only those that recent changes touch. The functions block. */
#ifndef KL_KV_COMPACTION_SPARSE_H
#define KL_KV_COMPACTION_SPARSE_H

#include "kv/internal.h"

#define KL_KV__LAST_LEVEL 6
/* The usual sizes of a compaction's output files, of its input, and of the first level below level 0. */
#define KL_KV__FILE_BYTES_MIN ((uint64_t)4 << 20)
#define KL_KV__FILE_BYTES_MAX ((uint64_t)32 << 20)
#define KL_KV__COMPACTION_BYTES ((uint64_t)800 << 20)
#define KL_KV__BASE_LEVEL_BYTES ((uint64_t)256 << 20)

/* Returns the usual file size in a column family of that size. It is a power of two, so that it rarely changes. */
uint64_t kl_kv__file_bytes(uint64_t family_bytes);
/* Lets the usual size of each column family's files follow its total size. `sizes` holds the result of the previous
 * call, and is initially zero. Call it about once a second. */
void kl_kv__poll_file_sizes(struct kl_kv *s, uint64_t sizes[static KL_CF_COUNT]);

/* The compactions of one column family during a scrub. */
struct kl_kv__sparse {
    struct kl_kv *store;
    enum kl_cf cf;
    bool is_tuned;        /* the column family's options differ from the usual ones */
    bool is_settled;      /* the last level is large, and has most of the data */
    bool compresses_fast; /* see kl_kv__compress_fast */
};
/* Adapts the column family's options to its size, until kl_kv__sparse_end. `is_entire` is true if the caller will
 * rewrite all files unless they are settled. Overlapping calls can only make each other slower. */
struct kl_kv__sparse kl_kv__sparse_begin(struct kl_kv *s, enum kl_cf cf, bool is_entire);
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
