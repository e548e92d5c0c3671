/* The source over a cached partition: row by row in scan_cached.c, in batches in scan_batches.c. */
#ifndef KL_ENGINE_SCAN_SCAN_CACHED_H
#define KL_ENGINE_SCAN_SCAN_CACHED_H

#include "engine/scan/scan_internal.h"

struct kl__cached_scan {
    struct kl__row_source base;
    struct kl__cached_partition *partition;
    struct kl__cached_partition_pos pos;
    int64_t after, upto;         /* 0: no bound */
    struct kl__batches *batches; /* NULL before the first */
    int16_t slots[];
};

/* Its batch(). */
enum kl_rc kl__cached_scan_batch(struct kl_source *source, struct kl_row_batch **ret, struct kl_err *err);
void kl__batches_free(struct kl__batches *b); /* accepts NULL */

#endif
