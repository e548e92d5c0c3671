/* The row source over a cached partition. scan_cached.c reads it row by row, and scan_batches.c reads it in batches. */
#ifndef KL_STORAGE_SCAN_SCAN_CACHED_H
#define KL_STORAGE_SCAN_SCAN_CACHED_H

#include "storage/scan/scan_internal.h"

struct kl__cached_scan {
    struct kl__row_source base;
    struct kl__cached_partition *partition;
    struct kl__cached_partition_pos pos;
    int64_t after, upto;         /* the scan returns rows with after < _seq <= upto; 0 means no bound */
    struct kl__batches *batches; /* batch reader state; NULL until the first batch is requested */
    int16_t slots[];
};

/* Implements kl_source.batch for a cached partition. Returns the live rows of the next chunk, or KL_E_END. */
enum kl_rc kl__cached_scan_batch(struct kl_source *source, struct kl_row_batch **ret, struct kl_err *err);
void kl__batches_free(struct kl__batches *b); /* Frees the batch reader state. Accepts NULL. */

#endif
