/* Fetches the bytes of rows by their _seq.
 *
 * A cached partition holds all rows. Otherwise the _seq determines the location: a row at or below the partition's
 * watermark is in a segment, and any other row is in the hot store. Archived rows are never searched for in the hot
 * store, because such a seek would have to skip every key that was deleted after the flush.
 *
 * If index keys increase with _seq, consecutive rows are adjacent in the store, and an iterator reaches the next one
 * with a single step. If that fails too often, the fetcher switches to point reads.
 *
 * For archived rows, it keeps the last block, and the records and open files of the recently used segments. Rows come
 * from the row copy, unless a long walk needs so many rows of each row group that decoding the group is cheaper. */
#include "kv/steps.h"
#include "storage/cache/separate_rows.h"
#include "storage/files/segment_records.h"
#include "storage/scan/scan_internal.h"

#include <stdlib.h>

/* The fetcher switches to point reads once failed iterator steps outnumber successful ones by this many. */
#define MAX_STEP_MISSES 8
#define MAX_FILE_READS 8       /* reads of hot rows from disk, after which a scan leaves an event loop or a writer */
#define MAX_SEGMENTS 16        /* number of segments that a fetcher keeps, each of which can have an open file */
#define MAX_SEGMENTS_TOTAL 256 /* beyond this number in the process, a fetcher keeps only one */
#define COPY_BLOCK_BYTES 1024  /* approximate size of a block of the row copy */
/* Bounds for the number of rows that cost as much in the row copy as decoding their row group does. */
#define DENSE_ROWS_MIN (KL_PARQUET_GROUP_ROWS / 8)
#define DENSE_ROWS_MAX (KL_PARQUET_GROUP_ROWS / 2)

struct kl__fetch_segment {
    struct kl__fetch_segment *next;
    struct kl__segment_record *record;
    struct kl_parquet_file file; /* an encrypted or remote file, once a row has been read from it */
    size_t group;                /* the row group of the last row, or SIZE_MAX before the first row */
    struct usage {
        uint64_t rows, bytes, blocks;
        bool is_whole; /* the last block was a whole row group */
    } used;            /* the rows that have been fetched since the segment's last change of `group` */
};

static atomic_size_t n_segments_total;

static void free_segments(struct kl__fetch_segment *s) {
    for (struct kl__fetch_segment *next; s != NULL; s = next) {
        next = s->next;
        kl_crypto_reader_free(s->file.reader);
        kl__segment_record_release(s->record);
        free(s);
        n_segments_total--;
    }
}

void kl__fetch_init(struct kl__fetch *f, struct kl_engine *e, const struct kl_scan *scan) {
    f->partition = kl__partition_of(e, scan);
    f->sequential = true;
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
    free_segments(f->segments);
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

/* Returns true and sets *ret if the row is in f->block, which belongs to the first segment. Tries the neighbor of the
 * previous row before it searches. */
static bool in_block(struct kl__fetch *f, int64_t seq, struct kl_slice *ret) {
    if (f->block == NULL) {
        return false;
    }

    int64_t found = 0;
    size_t n = kl_block_rows(f->block), i = f->backward ? f->position - 1 : f->position + 1;
    if (i < n) {
        *ret = kl_block_row(f->block, i, &found);
    }
    if (found != seq && (i = kl_block_find(f->block, seq)) < n) {
        *ret = kl_block_row(f->block, i, &found);
    }
    if (found != seq) {
        return false;
    }

    f->position = i;
    f->n_archived++;
    f->archived_bytes += ret->len;
    f->segments->used.rows++;
    f->segments->used.bytes += ret->len;
    return true;
}

/* Makes the segment that covers `seq` the first one of the list. Returns KL_E_NOT_FOUND if there is none. */
static enum kl_rc enter_segment(struct kl__fetch *f, int64_t seq, struct kl_err *err) {
    struct kl__fetch_segment **link = &f->segments, *s;
    for (size_t n = 1; (s = *link) != NULL; link = &s->next, n++) {
        if (seq >= s->record->segment.first_seq && seq <= s->record->segment.last_seq) {
            f->is_tested &= n == 1;
            *link = s->next;
            s->next = f->segments;
            f->segments = s;
            return KL_OK;
        }
        if (n == MAX_SEGMENTS || n_segments_total > MAX_SEGMENTS_TOTAL) {
            free_segments(s);
            *link = NULL;
            break;
        }
    }

    s = kl_xcalloc(1, sizeof(*s));
    s->group = SIZE_MAX;
    n_segments_total++;
    enum kl_rc rc = kl__segment_at(&f->partition, seq, &s->record, err);
    if (rc != KL_OK) {
        free_segments(s);
        return rc;
    }

    /* A dense walk continues in the new segment. The count is moved, so that it pays for only one row group. */
    if (f->segments != NULL) {
        s->used = f->segments->used;
        f->segments->used = (struct usage){0};
    }
    s->next = f->segments;
    f->segments = s;
    f->is_tested = false;
    return KL_OK;
}

/* Returns true if the next row group should be decoded as a whole, because that would have been cheaper for the
 * previous one, whose rows could have been in half of its blocks in the row copy. Short walks are excluded, because one
 * wrong guess would multiply their cost. */
static bool is_dense(const struct kl__fetch *f, struct usage previous) {
    if (previous.rows < DENSE_ROWS_MIN || f->n_archived < KL_PARQUET_GROUP_ROWS) {
        return false;
    }
    const uint64_t n_blocks = previous.bytes / previous.rows * KL_PARQUET_GROUP_ROWS / COPY_BLOCK_BYTES;
    return previous.rows >= KL_MIN(n_blocks / 2, (uint64_t)DENSE_ROWS_MAX) && kl__limits(f->partition.thread)->may_wait;
}

/* Works like is_dense for a sorted row copy, and also for the current row group. A walk in the order of that copy needs
 * few blocks of it however dense it is, and any other walk needs a block for each row. */
static bool is_dense_in_sorted(const struct kl__fetch *f, struct usage used) {
    return (used.is_whole ? used.rows : used.blocks) >= DENSE_ROWS_MIN && kl__limits(f->partition.thread)->may_wait;
}

/* Reads a row of the first segment, and sets f->block to its block. */
static enum kl_rc fetch_archived(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err) {
    struct kl__fetch_segment *s = f->segments;
    const struct kl_parquet_row row = {kl__segment_group(&s->record->segment, seq), seq};
    struct kl_block *b;
    if (row.group == s->record->segment.n_groups) {
        return KL_E_NOT_FOUND;
    }

    const bool is_sorted = kl_segment_has_sorted_copy(&s->record->segment);
    bool reads_group = is_sorted && is_dense_in_sorted(f, s->used);
    if (row.group != s->group || reads_group) {
        reads_group |= !is_sorted && is_dense(f, s->used);
        s->group = row.group;
        s->used = (struct usage){0};
    }
    enum kl_rc rc = reads_group ? kl__segment_block(&f->partition, &s->record->segment, row.group, &b, err)
                                : kl__segment_row_block(&f->partition, &s->record->segment, row, &s->file, &b, err);
    f->has_missed |= rc == KL_E_ARCHIVED;
    KL_TRY(rc);
    f->block = b;
    f->n_jumps += f->group_end != s->record->segment.group_ends[row.group];
    f->group_end = s->record->segment.group_ends[row.group];
    s->used.blocks++;
    s->used.is_whole = kl_block_rows(b) >= DENSE_ROWS_MIN;
    return in_block(f, seq, ret) ? KL_OK : KL_E_NOT_FOUND;
}

/* Reads a row from the hot store or from its segment. Sets *ret to KL_SLICE_NONE if the segment cannot match the filter
 * ranges. */
static enum kl_rc fetch_stored(struct kl__fetch *f, int64_t seq, struct kl_slice *ret, struct kl_err *err) {
    f->cost++;
    if (seq > f->watermark) {
        bool is_shared = f->partition.thread == KL_THREAD_LOOP || f->partition.thread == KL_THREAD_WRITER;
        if (is_shared && f->n_file_reads >= MAX_FILE_READS) {
            return KL_E_NEEDS_POOL;
        }
        const uint64_t steps = kl_meter.steps;
        enum kl_rc rc = fetch_hot(f, seq, ret, err);
        f->n_file_reads += kl_meter.steps - steps >= KL_KV__FILE_READ_STEPS;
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
    KL_TRY(enter_segment(f, seq, err));
    if (!f->is_tested) {
        f->may_match = kl__segment_may_match(&f->partition, &f->segments->record->segment);
        f->is_tested = true;
    }
    return f->may_match ? fetch_archived(f, seq, ret, err) : KL_OK;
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
