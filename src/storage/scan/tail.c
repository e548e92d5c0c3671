/* Inspects the newest rows of a partition, to determine how far a text or vector index lags behind. */
#include "storage/scan/tiers.h"

enum kl_rc kl__newest_seq(const struct kl__partition *p, int64_t *ret, struct kl_err *err) {
    struct kl_key prefix, from;
    *ret = 0;
    if (kl__may_have_segments(p->engine, p->table->id)) {
        KL_TRY(kl__watermark(p, ret, err));
    }
    kl_key_partition(&prefix, &p->scope, p->table->id);
    kl_key_row(&from, &p->scope, p->table->id, *ret);
    struct kl_iter_options o = {
        .cf = KL_CF_ROW, .prefix = kl_key_view(&prefix), .from = kl_key_view(&from), .snap = p->snap};
    struct kl_iter *it = p->batch != NULL ? kl_batch_iter(p->batch, &o) : kl_iter_new(p->engine->options.store, &o);
    kl_iter_seek_last(it);
    *ret = kl_iter_valid(it) ? KL_MAX(*ret, kl_key_row_seq(kl_iter_key(it))) : *ret;
    return kl_iter_end(it, KL_OK, err);
}

bool kl__is_tail_long(const struct kl__partition *p, int64_t upto, size_t rows) {
    struct kl_key from;
    struct kl_err ignored;
    int64_t archived = 0;
    size_t n = 0;
    if (kl__may_have_segments(p->engine, p->table->id) && kl__watermark(p, &archived, &ignored) == KL_OK &&
        archived > upto) {
        return true;
    }
    kl_key_row(&from, &p->scope, p->table->id, upto + 1);
    struct kl_iter *it = kl__partition_iter(p, KL_CF_ROW);
    for (kl_iter_seek(it, kl_key_view(&from)); kl_iter_valid(it) && n < rows; kl_iter_next(it)) {
        n++;
    }
    kl_iter_free(it);
    return n == rows;
}
