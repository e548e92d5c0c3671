/* Reads the rows that a text or vector index has found. They are identified by _seq, and some may have been deleted. */
#include "storage/scan/scan_internal.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

/* ---- single rows ---- */

struct kl__finder {
    struct kl__row_source base;
    struct kl__fetch fetch;
    struct kl__found found; /* the rows that the index search found, if this object is used as a row source */
    size_t i;
    bool backward;
    int16_t slots[];
};

void kl__finder_free(struct kl__finder *f) {
    if (f != NULL) {
        kl__fetch_close(&f->fetch);
        free(f);
    }
}

enum kl_rc kl__finder_new(
    struct kl_engine *e, const struct kl_scan *scan, struct kl__finder **ret, struct kl_err *err) {
    struct kl__finder *f = kl_xcalloc(1, sizeof(*f) + scan->n_slots * sizeof(int16_t));
    KL_ASSERT((scan->snap != NULL) != (scan->batch != NULL));
    kl__row_source_init(&f->base, scan, scan->table, f->slots);
    kl__fetch_init(&f->fetch, e, scan);
    enum kl_rc rc = kl__fetch_open(&f->fetch, scan, err);
    if (rc != KL_OK) {
        kl__finder_free(f);
        return rc;
    }
    *ret = f;
    return KL_OK;
}

enum kl_rc kl__find_row(struct kl__finder *f, int64_t seq, size_t n_slots, struct kl_val *row, struct kl_err *err) {
    struct kl_slice bytes;
    KL_TRY(kl__fetch_live_row(&f->fetch, seq, &bytes, err));
    if (bytes.ptr == NULL) {
        return KL_E_END;
    }
    f->base.source.n_first = n_slots;
    return kl__row_source_decode(&f->base, bytes, seq, false, row, err);
}

/* ---- sources over a list of rows ---- */

static enum kl_rc found_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct kl__finder *f = KL_CONTAINER_OF(source, struct kl__finder, base.source);
    const struct kl__found *list = &f->found;
    while (f->i < list->n) {
        size_t i = f->i++;
        enum kl_rc rc = kl__find_row(f, list->seqs[f->backward ? list->n - 1 - i : i], source->n_first, row, err);
        if (rc != KL_E_NOT_FOUND && rc != KL_E_END && rc != KL_E_ROW_FILTERED) {
            return rc;
        }
    }
    return KL_E_END;
}

static void found_close(struct kl_source *source) {
    kl__finder_free(KL_CONTAINER_OF(source, struct kl__finder, base.source));
}

enum kl_rc kl__scan_found(struct kl_engine *e, const struct kl_scan *scan, const struct kl__found *found,
    struct kl_source **ret, struct kl_err *err) {
    struct kl__finder *f;
    struct kl_source *rest;
    struct kl_scan tail = *scan;
    KL_TRY(kl__finder_new(e, scan, &f, err));
    f->base.source.next = found_next;
    f->base.source.close = found_close;
    f->found = *found;
    f->backward = f->fetch.backward = scan->newest_likely;
    tail.after_seq = KL_MAX(scan->after_seq, found->upto);
    enum kl_rc rc = kl__scan_tiers(e, &tail, &rest, err);
    if (rc != KL_OK) {
        kl__finder_free(f);
        return rc;
    }
    *ret = f->backward ? kl__scan_concat(e, scan->n_slots, rest, &f->base.source)
                       : kl__scan_concat(e, scan->n_slots, &f->base.source, rest);
    return KL_OK;
}

enum kl_rc kl_engine_scan_seqs(struct kl_engine *e, const struct kl_scan *scan, const int64_t *seqs, size_t n,
    struct kl_source **ret, struct kl_err *err) {
    struct kl__finder *f;
    if (kl__is_sharded(e)) {
        KL_TRY(kl__fence_read(e, scan->table, scan->user, scan->snap, err));
    }
    for (; n > 0 && seqs[0] <= scan->after_seq; n--) {
        seqs++;
    }
    while (n > 0 && scan->upto_seq > 0 && seqs[n - 1] > scan->upto_seq) {
        n--;
    }
    KL_TRY(kl__finder_new(e, scan, &f, err));
    f->base.source.next = found_next;
    f->base.source.close = found_close;
    f->found = (struct kl__found){.seqs = seqs, .n = n};
    f->backward = f->fetch.backward = scan->newest_first;
    *ret = &f->base.source;
    return KL_OK;
}
