/* Row source that reads a cached partition row by row; see partition_cache.c. */
#include "storage/scan/scan_cached.h"

#include <stdlib.h>

static enum kl_rc cached_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct kl__cached_scan *s = KL_CONTAINER_OF(source, struct kl__cached_scan, base.source);
    struct kl_slice bytes;
    int64_t seq;
    enum kl_rc rc = KL_E_ROW_FILTERED;
    while (rc == KL_E_ROW_FILTERED) {
        if (!kl__cached_partition_next(s->partition, &s->pos, &seq, &bytes) ||
            (s->pos.backward ? seq <= s->after : s->upto > 0 && seq > s->upto)) {
            return KL_E_END;
        }
        rc = kl__row_source_decode(&s->base, bytes, seq, false, row, err);
    }
    return rc;
}

static void cached_close(struct kl_source *source) {
    struct kl__cached_scan *s = KL_CONTAINER_OF(source, struct kl__cached_scan, base.source);
    kl__batches_free(s->batches);
    kl__cached_partition_release(s->partition);
    free(s);
}

bool kl__scan_cached_partition(struct kl_engine *e, const struct kl_scan *scan, struct kl_source **ret) {
    int64_t stamp;
    struct kl__cached_partition *p = kl__scan_cached(e, scan, &stamp);
    if (!p) {
        return false;
    }
    struct kl__cached_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(int16_t));
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->base.source.next = cached_next;
    s->base.source.close = cached_close;
    s->base.source.batch = scan->thread == KL_THREAD_LOOP ? NULL : kl__cached_scan_batch;
    s->partition = p;
    s->after = scan->after_seq;
    s->upto = scan->upto_seq;
    kl__cached_partition_start(p, stamp, s->after, s->upto, scan->newest_first || scan->newest_likely, &s->pos);
    *ret = &s->base.source;
    return true;
}
