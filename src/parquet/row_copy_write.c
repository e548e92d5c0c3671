/* Adds the row copy (row_copy.h) to a Parquet file that DuckDB has just written.
 *
 * The rows are decoded from the file's row groups, one group at a time, so both representations return the same bytes.
 * The copy overwrites the footer, which is then written again after it. The footer remains valid, because its offsets
 * refer only to the row groups. Runs on the thread that writes the segment. */
#include "os/pacing.h"
#include "parquet/internal.h"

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
    if (w->out.failed || w->table.failed || w->directory.failed || w->plain.failed) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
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
    if (!kl_buf_reserve(&w->dictionary, capacity)) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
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

/* Appends the blocks and the directory of one row group to w->out. */
static enum kl_rc put_group(struct writer *w, const struct kl_block *rows, struct kl_err *err) {
    int64_t seq = -1;
    kl_buf_clear(&w->directory);
    kl_buf_varint(&w->directory, w->at + w->out.len);
    for (size_t i = 0; i < rows->n_rows;) {
        uint64_t before = (uint64_t)seq;
        kl_buf_clear(&w->plain);
        while (i < rows->n_rows && w->plain.len < BLOCK_BYTES) {
            kl_pace_row();
            put_row(&w->plain, rows, i++, &seq);
        }

        size_t from = w->out.len, bound = ZSTD_compressBound(w->plain.len);
        if (w->plain.failed || !kl_buf_reserve(&w->out, bound)) {
            return kl_fail(err, KL_E_NOMEM, "out of memory");
        }
        size_t bytes = ZSTD_compress2(w->context, w->out.data + from, bound, w->plain.data, w->plain.len);
        if (ZSTD_isError(bytes)) {
            return kl_fail(err, KL_E_INTERNAL, "cannot compress rows: %s", ZSTD_getErrorName(bytes));
        }
        w->out.len += bytes;
        kl_buf_varint(&w->directory, (uint64_t)seq - before);
        kl_buf_varint(&w->directory, end_piece(w, from));
    }
    put_listed_piece(w, kl_buf_view(&w->directory));
    w->limit += rows->rows.len + rows->n_rows * ROW_OVERHEAD_BYTES;
    return KL_OK;
}

/* Writes the copy, and leaves w->at at its end. Returns KL_E_DECLINED if it would take too much space. */
static enum kl_rc write_copy(struct writer *w, struct kl_err *err) {
    const struct kl_segment *s = w->draft->segment;
    KL_TRY(build_dictionary(w, err));
    w->at += kl_parquet__table_bytes(s);
    uint64_t dictionary_at = w->at;
    kl_buf_slice(&w->out, kl_buf_view(&w->dictionary));
    size_t dictionary_bytes = end_piece(w, 0);

    /* Check the size after each row group, so that little work is wasted on rows that do not compress. */
    uint64_t parquet_bytes = 0;
    for (size_t g = 0; g < s->n_groups; g++) {
        struct kl_block *rows;
        KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = w->draft->write->cancelled}, err));
        KL_TRY(kl_parquet__draft_block(w->draft, g, &rows, err));
        enum kl_rc rc = put_group(w, rows, err);
        kl_block_release(rows);
        KL_TRY(rc);
        KL_TRY(drain(w, err));
        parquet_bytes += s->parts[g].bytes;
        if (parquet_bytes + (w->at - dictionary_at - dictionary_bytes) > w->limit) {
            return KL_E_DECLINED;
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
    struct writer w = {.draft = d, .id = kl_random_u64() | 1, .start = start, .at = start};
    kl_buf_init(&w.out, 2 * KL_PARQUET__BLOCK_BYTES_MAX);
    kl_buf_init(&w.plain, KL_PARQUET__BLOCK_BYTES_MAX);
    enum kl_rc rc = write_copy(&w, err);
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
