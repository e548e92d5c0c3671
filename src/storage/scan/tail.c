/* Inspects the newest rows of a partition, to determine how far a text or vector index lags behind. */
#include "kv/recent.h"
#include "storage/scan/tiers.h"

enum kl_rc kl__newest_seq(const struct kl__partition *p, int64_t *ret, struct kl_err *err) {
    struct kl_key prefix, from;
    *ret = 0;
    if (kl__may_have_segments(p->engine, p->table->id)) {
        KL_TRY(kl__watermark(p, ret, err));
    }
    kl_key_partition(&prefix, &p->scope, p->table->id);
    kl_key_row(&from, &p->scope, p->table->id, *ret);
    struct kl_iter_options o = {.cf = KL_CF_ROW,
        .prefix = kl_key_view(&prefix),
        .from = kl_key_view(&from),
        .snap = p->snap,
        .max_deleted = kl__limits(p->thread)->max_deleted};
    int64_t last;
    KL_TRY(kl_kv_last_seq(p->engine->options.store, p->batch, &o, &last, err));
    *ret = KL_MAX(*ret, last);
    return KL_OK;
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
