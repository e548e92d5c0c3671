/* Adds the row copy (row_copy.h) to a Parquet file that DuckDB has just written.
 *
 * The rows are decoded from the file's row groups, one stripe at a time, so both representations have the same bytes.
 * The copy overwrites the footer, which is then written again after it. The footer remains valid, because its offsets
 * refer only to the row groups. Runs on the thread that writes the segment. */
#include "os/pacing.h"
#include "parquet/block_map.h"
#include "parquet/stripe.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>
#include <zdict.h>

#define MIN_ROWS 512     /* a smaller segment has no copy, because decoding all of it is cheap */
#define BLOCK_BYTES 1024 /* a block ends with the row that reaches this size */
#define LEVEL 3
#define SAMPLE_GROUPS 4
#define SAMPLE_BYTES 256 /* at most this prefix of a row is used for the dictionary */
#define SAMPLES_PER_CONTENT 4
#define DICTIONARY_BYTES_MAX ((size_t)32 << 10)
#define DICTIONARY_TABLES_BYTES 512 /* space for the dictionary's entropy tables */
/* The copy is omitted if the file would exceed the size of the uncompressed rows by more than this per row, which is
 * about the overhead of a row in PostgreSQL's heap. */
#define ROW_OVERHEAD_BYTES 32

struct writer {
    const struct kl_parquet__draft *draft;
    uint64_t id, start;
    uint64_t at;    /* file offset at which `out` will be written */
    uint64_t limit; /* allowed size of the copy and the row groups that it covers so far */
    struct kl_buf out, table, directory, plain, dictionary;
    struct kl_parquet__stripe stripe;
    ZSTD_CCtx *context;
    ZSTD_CDict *prepared;
};

static enum kl_rc write_at(int fd, uint64_t at, struct kl_slice bytes, struct kl_err *err) {
    while (bytes.len > 0) {
        ssize_t n = TEMP_FAILURE_RETRY(pwrite(fd, bytes.ptr, bytes.len, (off_t)at));
        if (n < 0) {
            return kl_fail(err, KL_E_IO, "cannot write the file: %s", strerror(errno));
        }
        at += (uint64_t)n;
        bytes = kl_slice_from(bytes, (size_t)n);
    }
    return KL_OK;
}

/* Writes and clears w->out. */
static enum kl_rc drain(struct writer *w, struct kl_err *err) {
    KL_TRY_ALLOC(!w->out.failed && !w->table.failed && !w->directory.failed && !w->plain.failed, err);
    KL_TRY(write_at(w->draft->fd, w->at, kl_buf_view(&w->out), err));
    w->at += w->out.len;
    kl_buf_clear(&w->out);
    return KL_OK;
}

/* Ends the piece that starts at offset `from` of w->out with its checksum, and returns its size. */
static size_t end_piece(struct writer *w, size_t from) {
    kl_buf_le64(&w->out, kl_parquet__piece_checksum(w->id, w->at + from, kl_slice_from(kl_buf_view(&w->out), from)));
    return w->out.len - from;
}

/* Appends a piece to w->out, and its position to the table. */
static void put_listed_piece(struct writer *w, struct kl_slice bytes) {
    size_t from = w->out.len;
    kl_buf_slice(&w->out, bytes);
    kl_buf_le64(&w->table, w->at + from);
    kl_buf_le32(&w->table, (uint32_t)end_piece(w, from));
}

/* Appends row i of a row group to an uncompressed block. *seq is the previous row's _seq, and becomes this row's. */
static void put_row(struct kl_buf *out, const struct kl_block *rows, size_t i, int64_t *seq) {
    uint64_t before = (uint64_t)*seq;
    struct kl_slice row = kl_block_row(rows, i, seq);
    kl_buf_varint(out, (uint64_t)*seq - before);
    kl_buf_lstr(out, row);
}

/* ---- the dictionary ---- */

/* Collects rows from the whole segment in w->plain, until they have about `bytes` bytes. */
static enum kl_rc sample_rows(struct writer *w, size_t bytes, struct kl_err *err) {
    const struct kl_segment *s = w->draft->segment;
    size_t n = KL_MIN(s->n_groups, (size_t)SAMPLE_GROUPS);
    for (size_t g = 0; g < n; g++) {
        struct kl_block *rows;
        KL_TRY(kl_parquet__draft_block(w->draft, g * s->n_groups / n, &rows, err));
        size_t step = KL_MIN(rows->rows.len, rows->n_rows * SAMPLE_BYTES) / (bytes / n) + 1;
        for (size_t i = 1; i < rows->n_rows; i += step) {
            int64_t seq = rows->entries[i - 1].seq;
            size_t from = w->plain.len;
            put_row(&w->plain, rows, i, &seq);
            w->plain.len = KL_MIN(w->plain.len, from + SAMPLE_BYTES);
        }
        kl_block_release(rows);
    }
    return KL_OK;
}

/* Builds the dictionary. Its content is a sample of the rows, and ZSTD computes its entropy tables from further
 * samples. ZSTD's trainers would take longer than writing the rest of the file. Returns KL_E_DECLINED if the rows do
 * not compress. */
static enum kl_rc build_dictionary(struct writer *w, struct kl_err *err) {
    size_t wanted = KL_MIN(KL_MAX(w->start / 16, (uint64_t)BLOCK_BYTES), (uint64_t)DICTIONARY_BYTES_MAX);
    KL_TRY(sample_rows(w, wanted * (1 + SAMPLES_PER_CONTENT), err));

    /* Distribute the sampled bytes between the content and the samples, in pieces of the size of a block. */
    size_t each = KL_MIN((size_t)BLOCK_BYTES, w->plain.len / (1 + SAMPLES_PER_CONTENT)), n_samples = 0;
    if (each == 0 || w->plain.failed) {
        return KL_E_DECLINED;
    }
    size_t n = w->plain.len / each, content_bytes = 0;
    kl_autofree char *content = kl_xmalloc(w->plain.len);
    kl_autofree size_t *sizes = kl_xcalloc(n, sizeof(*sizes));
    for (size_t i = 0; i < n; i++) {
        if (i % (1 + SAMPLES_PER_CONTENT) == 0) {
            memcpy(content + content_bytes, w->plain.data + i * each, each);
            content_bytes += each;
        } else {
            memmove(w->plain.data + n_samples * each, w->plain.data + i * each, each);
            sizes[n_samples++] = each;
        }
    }

    size_t capacity = content_bytes + DICTIONARY_TABLES_BYTES;
    KL_TRY_ALLOC(kl_buf_reserve(&w->dictionary, capacity), err);
    size_t bytes = ZDICT_finalizeDictionary(w->dictionary.data, capacity, content, content_bytes, w->plain.data, sizes,
        (unsigned)n_samples, (ZDICT_params_t){.compressionLevel = LEVEL});
    if (ZDICT_isError(bytes)) {
        return KL_E_DECLINED;
    }
    w->dictionary.len = bytes;
    w->prepared = ZSTD_createCDict(w->dictionary.data, bytes, LEVEL);
    w->context = ZSTD_createCCtx();
    KL_ASSERT(w->prepared != NULL && w->context != NULL);
    ZSTD_CCtx_refCDict(w->context, w->prepared);
    ZSTD_CCtx_setParameter(w->context, ZSTD_c_dictIDFlag, 0);
    return KL_OK;
}

/* ---- blocks ---- */

/* Appends w->plain to w->out as a block, and sets *ret_bytes to its size. */
static enum kl_rc put_block(struct writer *w, size_t *ret_bytes, struct kl_err *err) {
    size_t from = w->out.len, bound = ZSTD_compressBound(w->plain.len);
    KL_TRY_ALLOC(!w->plain.failed && kl_buf_reserve(&w->out, bound), err);
    size_t bytes = ZSTD_compress2(w->context, w->out.data + from, bound, w->plain.data, w->plain.len);
    if (ZSTD_isError(bytes)) {
        return kl_fail(err, KL_E_INTERNAL, "cannot compress rows: %s", ZSTD_getErrorName(bytes));
    }
    w->out.len += bytes;
    *ret_bytes = end_piece(w, from);
    return KL_OK;
}

/* Appends the blocks and the directory of one row group to w->out. */
static enum kl_rc put_group(struct writer *w, const struct kl_block *rows, struct kl_err *err) {
    int64_t seq = -1;
    kl_buf_clear(&w->directory);
    kl_buf_varint(&w->directory, w->at + w->out.len);
    for (size_t i = 0, bytes = 0; i < rows->n_rows;) {
        uint64_t before = (uint64_t)seq;
        kl_buf_clear(&w->plain);
        while (i < rows->n_rows && w->plain.len < BLOCK_BYTES) {
            kl_pace_row();
            put_row(&w->plain, rows, i++, &seq);
        }
        KL_TRY(put_block(w, &bytes, err));
        kl_buf_varint(&w->directory, (uint64_t)seq - before);
        kl_buf_varint(&w->directory, bytes);
    }
    put_listed_piece(w, kl_buf_view(&w->directory));
    return KL_OK;
}

static int compare_positions(const void *a, const void *b) {
    const struct kl_parquet__stripe_row *x = a, *y = b;
    return (x->position > y->position) - (x->position < y->position);
}

/* Sets w->plain to the block that starts with row `from` of the sorted stripe, and returns the row after its last. */
static size_t fill_sorted_block(struct writer *w, size_t from) {
    struct kl_parquet__stripe *s = &w->stripe;
    size_t to = from;
    int64_t seq;
    for (size_t bytes = 0; to < s->n_rows && bytes < BLOCK_BYTES; to++) {
        const uint32_t at = s->rows[to].position;
        bytes += kl_block_row(s->groups[at / KL_PARQUET_GROUP_ROWS], at % KL_PARQUET_GROUP_ROWS, &seq).len;
    }
    qsort(s->rows + from, to - from, sizeof(*s->rows), compare_positions);
    kl_buf_clear(&w->plain);
    seq = -1;
    for (size_t i = from; i < to; i++) {
        const uint32_t at = s->rows[i].position;
        kl_pace_row();
        put_row(&w->plain, s->groups[at / KL_PARQUET_GROUP_ROWS], at % KL_PARQUET_GROUP_ROWS, &seq);
    }
    return to;
}

/* Appends the blocks and the directories of the sorted stripe to w->out. */
static enum kl_rc put_sorted_stripe(struct writer *w, struct kl_err *err) {
    const struct kl_parquet__stripe *s = &w->stripe;
    kl_autofree uint16_t *numbers = kl_xcalloc(s->n_groups * KL_PARQUET_GROUP_ROWS, sizeof(*numbers));
    kl_autofree size_t *sizes = kl_xcalloc(s->n_rows, sizeof(*sizes));
    uint64_t at = w->at + w->out.len;
    size_t n_blocks = 0;
    for (size_t i = 0; i < s->n_rows; n_blocks++) {
        KL_ASSERT(n_blocks <= UINT16_MAX);
        for (size_t to = fill_sorted_block(w, i); i < to; i++) {
            numbers[s->rows[i].position] = (uint16_t)n_blocks;
        }
        KL_TRY(put_block(w, &sizes[n_blocks], err));
    }

    const size_t share = (n_blocks + s->n_groups - 1) / s->n_groups;
    for (size_t g = 0; g < s->n_groups; g++) {
        kl_buf_clear(&w->plain);
        kl_buf_varint(&w->plain, s->first_group);
        kl_buf_varint(&w->plain, n_blocks);
        kl_buf_varint(&w->plain, share);
        kl_parquet__block_map_encode(s->groups[g], numbers + g * KL_PARQUET_GROUP_ROWS, &w->plain);
        kl_buf_clear(&w->directory);
        kl_buf_lstr(&w->directory, kl_buf_view(&w->plain));
        kl_buf_varint(&w->directory, at);
        for (size_t i = g * share; i < KL_MIN((g + 1) * share, n_blocks); i++) {
            kl_buf_varint(&w->directory, sizes[i]);
            at += sizes[i];
        }
        KL_TRY_ALLOC(!w->plain.failed && !w->directory.failed, err);
        put_listed_piece(w, kl_buf_view(&w->directory));
    }
    return KL_OK;
}

/* Writes the copy, and leaves w->at at its end. Returns KL_E_DECLINED if it would take too much space. */
static enum kl_rc write_copy(struct writer *w, struct kl_err *err) {
    const struct kl_segment *s = w->draft->segment;
    struct kl_parquet__stripe *stripe = &w->stripe;
    struct kl_parquet__order order;
    KL_TRY(build_dictionary(w, err));
    KL_TRY(kl_parquet__stripe_first(stripe, w->draft, &order, err));
    const bool is_sorted = order.n_cols > 0;
    w->id = kl_random_u64() << 2 | (is_sorted ? 2 : 1);
    w->at += kl_parquet__table_bytes(s);
    uint64_t dictionary_at = w->at;
    kl_buf_slice(&w->out, kl_buf_view(&w->dictionary));
    size_t dictionary_bytes = end_piece(w, 0);

    /* Check the size after each stripe, so that little work is wasted on rows that do not compress. */
    for (uint64_t parquet_bytes = 0; stripe->n_groups > 0;) {
        KL_TRY(is_sorted ? put_sorted_stripe(w, err) : KL_OK);
        for (size_t g = 0; g < stripe->n_groups; g++) {
            KL_TRY(is_sorted ? KL_OK : put_group(w, stripe->groups[g], err));
            w->limit += stripe->groups[g]->rows.len + stripe->groups[g]->n_rows * ROW_OVERHEAD_BYTES;
            parquet_bytes += s->parts[stripe->first_group + g].bytes;
        }
        KL_TRY(drain(w, err));
        if (parquet_bytes + (w->at - dictionary_at - dictionary_bytes) > w->limit) {
            return KL_E_DECLINED;
        }

        KL_TRY(kl_parquet__stripe_next(stripe, w->draft, is_sorted, err));
        if (is_sorted && stripe->n_groups > 0) {
            kl_parquet__stripe_sort(stripe, w->draft->write->table, order);
        }
    }

    uint64_t end = w->at;
    kl_buf_le64(&w->table, dictionary_at);
    kl_buf_le32(&w->table, (uint32_t)dictionary_bytes);
    w->at = w->start;
    kl_buf_slice(&w->out, kl_buf_view(&w->table));
    end_piece(w, 0);
    KL_TRY(drain(w, err));
    KL_ASSERT(w->at == dictionary_at);
    w->at = end;
    return KL_OK;
}

enum kl_rc kl_parquet__add_row_copy(
    const struct kl_parquet__draft *d, uint64_t *ret_id, uint64_t *ret_bytes, struct kl_err *err) {
    if (d->segment->rows < MIN_ROWS) {
        return KL_OK;
    }
    uint64_t start = kl_parquet__group_offset(d->segment, d->segment->n_groups);
    struct writer w = {.draft = d, .start = start, .at = start};
    kl_buf_init(&w.out, 2 * KL_PARQUET__BLOCK_BYTES_MAX);
    kl_buf_init(&w.plain, KL_PARQUET__BLOCK_BYTES_MAX);
    enum kl_rc rc = write_copy(&w, err);
    kl_parquet__stripe_deinit(&w.stripe);
    ZSTD_freeCCtx(w.context);
    ZSTD_freeCDict(w.prepared);
    kl_buf_deinit(&w.out);
    kl_buf_deinit(&w.table);
    kl_buf_deinit(&w.directory);
    kl_buf_deinit(&w.plain);
    kl_buf_deinit(&w.dictionary);
    if (rc == KL_E_DECLINED) {
        w.id = 0;
        w.at = start;
    } else {
        KL_TRY(rc);
    }

    KL_TRY(write_at(d->fd, w.at, d->end, err));
    if (ftruncate(d->fd, (off_t)(w.at + d->end.len)) != 0) {
        return kl_fail(err, KL_E_IO, "cannot truncate the file: %s", strerror(errno));
    }
    *ret_id = w.id;
    *ret_bytes = w.at + d->end.len;
    return KL_OK;
}
