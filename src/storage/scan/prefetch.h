/* Reads the small partitions of a USER table for a write that visits all users. Shared iterators step from one
 * partition to the next, which costs much less than new iterators and seeks for each. Used in the query pool. */
#ifndef KL_STORAGE_SCAN_PREFETCH_H
#define KL_STORAGE_SCAN_PREFETCH_H

#include "storage/writer/writer.h"

#define KL__PREFETCHED_ROWS_MAX 64

/* All rows of one partition. */
struct kl__prefetched {
    int64_t newest_seq; /* the result of kl__newest_seq; 0 if the partition has neither rows nor tombstones */
    size_t n, bytes;    /* the number and the total size of the live rows */
    struct kl__prefetched_row {
        int64_t seq;
        struct kl_slice bytes;
    } rows[KL__PREFETCHED_ROWS_MAX]; /* the live rows, in _seq order */
};

struct kl__prefetcher;

/* Creates a reader of one table at a snapshot, which must outlive it. */
struct kl__prefetcher *kl__prefetcher_new(struct kl_engine *e, uint32_t table, struct kl_snapshot *snap);
/* Frees the reader. Accepts NULL. */
void kl__prefetcher_free(struct kl__prefetcher *p);
/* Reads a partition. *ret is valid until the next call. It is NULL if the caller must scan the partition, because that
 * is large, has archived rows, is SHARED, or is out of order. The order of user ids and that of keys both work. */
enum kl_rc kl__prefetch(
    struct kl__prefetcher *p, const struct kl_scope *scope, const struct kl__prefetched **ret, struct kl_err *err);

#endif
