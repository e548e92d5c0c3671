/* Fetches the bytes of rows by their _seq.
 *
 * A cached partition holds all rows. Otherwise the _seq determines the location: a row at or below the partition's
 * watermark is in a segment, and any other row is in the hot store. Archived rows are never searched for in the hot
 * store, because such a seek would have to skip every key that was deleted after the flush.
 *
 * If index keys increase with _seq, consecutive rows are adjacent in the store, and an iterator reaches the next one
 * with a single step. If that fails too often, the fetcher switches to point reads. For archived rows, it keeps the
 * most recently used segment record, file and block. */
#include "storage/cache/separate_rows.h"
#include "storage/scan/scan_internal.h"

/* The fetcher switches to point reads once failed iterator steps outnumber successful ones by this many. */
#define MAX_STEP_MISSES 8
#define RECORD_BYTES ((size_t)16 << 20)

void kl__fetch_init(struct kl__fetch *f, struct kl_engine *e, const struct kl_scan *scan) {
    f->partition = kl__partition_of(e, scan);
    f->sequential = true;
    kl_arena_init(&f->record, RECORD_BYTES);
}

enum kl_rc kl__fetch_open(struct kl__fetch *f, const struct kl_scan *scan, struct kl_err *err) {
    struct kl_engine *e = f->partition.engine;
    KL_ASSERT(f->partition.snap != NULL || f->partition.batch != NULL);
    bool archived = kl__may_have_segments(e, scan->table->id);

    /* A write batch has changes that the cache lacks, so it gets no stamp. The cache can still supply the contents of
     * archived rows, which saves reading their files. */
    if (f->partition.may_use_cache || (archived && scan->batch != NULL)) {
        f->cached = kl__cached_partition_find(e->cache.partitions, scan->table, scan->user);
        f->stamp = kl__cached_stamp(&f->partition, f->cached);
    }

    return archived && f->stamp == 0 ? kl__watermark(&f->partition, &f->watermark, err) : KL_OK;
}

static void unpin(struct kl__fetch *f) {
    if (f->pinned) {
        kl_pinned_release(&f->row);
        f->pinned = false;
    }
}

void kl__fetch_close(struct kl__fetch *f) {
    kl__rows_missed(&f->partition, f->cached == NULL ? f->cost : 0);
    unpin(f);
    kl_iter_free(f->rows);
    kl__cached_partition_release(f->cached);
    kl_block_release(f->block);
    kl_crypto_reader_free(f->file.reader);
    kl_arena_deinit(&f->record);
    kl_buf_deinit(&f->bytes);
}

/* ---- hot rows ---- */

/* Moves the iterator by one row, and returns true if that row has the requested key. */
static bool step_to(struct kl__fetch *f, struct kl_slice key) {
    if (!kl_iter_valid(f->rows)) {
        return false;
    }
    if (f->backward) {
        kl_iter_prev(f->rows);
    } else {
        kl_iter_next(f->rows);
    }
    if (kl_iter_valid(f->rows) && kl_slice_eq(kl_iter_key(f->rows), key)) {
        f->misses -= f->misses > 0;
        return true;
    }
    f->sequential = ++f->misses < MAX_STEP_MISSES;
    return false;
}

/* Reads a hot row through the iterator, trying a single step before a seek. Returns KL_E_NOT_FOUND if the row does not
 * exist. */
static enum kl_rc fetch_by_iterator(
    struct kl__fetch *f, struct kl_slice key, struct kl_slice *ret, struct kl_err *err) {
    if (f->rows == NULL) {
        struct kl_key partition, from;
        const struct kl__partition *p = &f->partition;
        kl_key_partition(&partition, &p->scope, p->table->id);
        kl_key_row(&from, &p->scope, p->table->id, f->watermark + 1);
        struct kl_iter_options o = {
            .cf = KL_CF_ROW, .prefix = kl_key_view(&partition), .from = kl_key_view(&from), .snap = p->snap};
        f->rows = kl_iter_new(p->engine->options.store, &o);
    }
    if (!step_to(f, key)) {
        f->cost += KL__COST_SEEK;
        kl_iter_seek(f->rows, key);
        if (!kl_iter_valid(f->rows) || !kl_slice_eq(kl_iter_key(f->rows), key)) {
            KL_TRY(kl_iter_status(f->rows, err));
            return KL_E_NOT_FOUND;
        }
    }
    *ret = kl_iter_value(f->rows);
    return KL_OK;
}

/* Reads a hot row through the write batch, through the iterator, or with a point read. */
static enum kl_rc fetch_hot(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err) {
    const struct kl__partition *p = &f->partition;
    struct kl_key k;
    kl_key_row(&k, &p->scope, p->table->id, seq);
    if (p->batch != NULL) {
        KL_TRY(kl_batch_get(p->batch, KL_CF_ROW, kl_key_view(&k), &f->bytes, err));
        *ret = kl_buf_view(&f->bytes);
        return KL_OK;
    }
    if (f->sequential) {
        return fetch_by_iterator(f, kl_key_view(&k), ret, err);
    }
    unpin(f);
    KL_TRY(kl_kv_get(p->engine->options.store, p->snap, KL_CF_ROW, kl_key_view(&k), &f->row, err));
    f->pinned = true;
    f->cost += KL__COST_GET;
    *ret = f->row.value;
    return KL_OK;
}

/* ---- archived rows ---- */

/* Returns true and sets *ret if the row is in the most recently used block. */
static bool in_block(const struct kl__fetch *f, int64_t seq, struct kl_slice *ret) {
    int64_t found = 0;
    size_t i = f->block != NULL ? kl_block_find(f->block, seq) : 0;
    if (f->block != NULL && i < kl_block_rows(f->block)) {
        *ret = kl_block_row(f->block, i, &found);
    }
    return found == seq;
}

/* Reads a row from the hot store or from its segment. Sets *ret to KL_SLICE_NONE if the segment cannot match the filter
 * ranges. */
static enum kl_rc fetch_stored(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err) {
    f->cost++;
    if (seq > f->watermark) {
        enum kl_rc rc = fetch_hot(f, seq, ret, err);
        if (rc != KL_E_NOT_FOUND || !kl__may_have_segments(f->partition.engine, f->partition.table->id)) {
            return rc;
        }
    } else if (in_block(f, seq, ret)) {
        return KL_OK;
    }

    *ret = KL_SLICE_NONE;
    kl_block_release(f->block);
    f->block = NULL;
    f->cost += KL__COST_GET;
    if (seq < f->segment.first_seq || seq > f->segment.last_seq) {
        kl_crypto_reader_free(f->file.reader);
        f->file.reader = NULL;
        kl_arena_reset(&f->record);
        enum kl_rc rc = kl__segment_at(&f->partition, seq, &f->record, &f->segment, err);
        /* Invalidate f->segment: the failed lookup may have stored the segment that follows a gap, and may_match was
         * not computed for that segment. */
        if (rc != KL_OK) {
            f->segment.last_seq = 0;
            return rc;
        }
        f->may_match = kl__segment_may_match(&f->partition, &f->segment);
    }
    return f->may_match ? kl__fetch_archived(f, seq, ret, err) : KL_OK;
}

enum kl_rc kl__fetch_row(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err) {
    if (f->cached != NULL && kl__cached_partition_read(f->cached, f->stamp, seq, &f->bytes, ret)) {
        return KL_OK;
    }

    /* With a stamp, the cache has every live row of the snapshot, so a miss is final. */
    return f->stamp != 0 ? KL_E_NOT_FOUND : fetch_stored(f, seq, ret, err);
}

enum kl_rc kl__fetch_live_row(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err) {
    if (f->stamp != 0) {
        return kl__fetch_row(f, seq, ret, err);
    }

    /* A removed version is deleted from the hot store, but remains in its segment. */
    if (seq <= f->watermark) {
        enum kl_rc rc = kl__cold_is_dead(&f->partition, seq, err);
        if (rc == KL_OK) {
            return KL_E_NOT_FOUND;
        }
        if (rc != KL_E_NOT_FOUND) {
            return rc;
        }
    }
    return fetch_stored(f, seq, ret, err);
}
