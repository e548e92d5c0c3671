/* How the log lies in its files, and where each entry is.
 *
 * A segment is a file `log-NNNNNNNN`, numbered without a gap. It holds records, one behind the other:
 *
 *     length u32 | kind u8 | type u8 | group u16 | index u64 | term u64 | commit u64 | synced u64 | bytes | xxh3 u64
 *
 *     length  of the whole record; 0: nothing was written here
 *     kind    1 entry; 2 vote: `term`, and for whom in `index`; 3 cut: entries from `index` on are void
 *     type    of an entry: enum kl__entry_type
 *     group   0
 *     commit  the commit index that was known
 *     synced  the position up to which the log was on disk then: segment << 32 | offset
 *     xxh3    of all before it, seeded with the segment's number: files are used again without being emptied
 *
 * A segment begins with the vote of then, so that older ones are not needed for it. */
#ifndef KL_CLUSTER_SEGMENT_H
#define KL_CLUSTER_SEGMENT_H

#include "cluster/entry.h"

#define KL__RECORD_BYTES 48 /* without the entry's */

enum kl__record_kind { KL__RECORD_ENTRY = 1, KL__RECORD_VOTE = 2, KL__RECORD_CUT = 3 };
struct kl__record {
    enum kl__record_kind kind;
    enum kl__entry_type type;
    uint64_t index, term, commit, synced;
    struct kl_slice bytes;
};
void kl__record_put(struct kl_buf *out, const struct kl__record *r, uint32_t segment);
/* Reads the record at the beginning. Returns its length; 0: there is no whole one. */
size_t kl__record_get(struct kl_slice from, uint32_t segment, struct kl__record *ret);

static inline uint64_t kl__position(uint32_t segment, size_t offset) { return (uint64_t)segment << 32 | offset; }
char *kl__segment_path(const char *folder, uint32_t segment); /* to be freed */

/* Entries that lie together: a part of one segment, about 64 KB long. */
struct kl__extent {
    uint64_t first, last, from, to; /* entries; positions */
};
/* In order of entries and of positions. One owner at a time. */
struct kl__extents {
    struct kl__extent *items;
    size_t n, cap;
};
void kl__extents_add(struct kl__extents *x, uint64_t index, uint64_t from, uint64_t to);
void kl__extents_cut(struct kl__extents *x, uint64_t index);    /* entries from `index` on are void */
void kl__extents_forget(struct kl__extents *x, uint64_t first); /* those that end before it */
/* The newest entry behind which there are at least so many bytes, within an extent's length; 0: none. */
uint64_t kl__extents_before(const struct kl__extents *x, uint64_t bytes);
bool kl__extents_find(const struct kl__extents *x, uint64_t index, struct kl__extent *ret);

#endif
