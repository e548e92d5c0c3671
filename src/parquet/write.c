/* Writes rows to a Parquet file.
 *
 * DuckDB pulls the rows through a source that collects statistics. It writes one row group per input chunk
 * (ROW_GROUP_SIZE 1), and `duckdb/` ends a chunk at KL_PARQUET_GROUP_ROWS rows or about 8 MiB, so the size of a row
 * group is bounded too. The positions of the row groups are then read back from the file.
 *
 * Dictionary encoding is disabled, because DuckDB's dictionaries treat -0 as 0, and because files are smaller and
 * faster to write without it. column.c can decode only the output of these options.
 *
 * DuckDB computes the deltas of INT32 values in 64 bits, although the format requires them to wrap, and Arrow rejects
 * the result if they overflow. A file in which they can is therefore written again, with the PLAIN encoding.
 *
 * So is a file whose tombstones have dropped values. It gets a last column, `_dropped`, with their bitmaps
 * (kv/dropped.h). Other files lack that column. */
#include "base/format.h"
#include "duckdb/api.h"
#include "kv/dropped.h"
#include "os/pacing.h"
#include "parquet/file.h"
#include "types/dropped_value.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define SIZE_CHECK_ROWS 16 /* rows between two checks of the size of a file in memory */

struct collector {
    struct kl_source base;
    const struct kl_parquet_write *write;
    struct kl_source *draft_rows;    /* the rows of the first file while it is written again; otherwise NULL */
    struct kl_parquet__stats *stats; /* one element per column of the table */
    uint64_t rows, tombstones;
    int64_t first_seq, last_seq, first_tombstone;
    struct kl_buf dropped;        /* the _seq and the bitmap of each tombstone that needs one, in _seq order */
    size_t dropped_at;            /* position of the next of those in the second file */
    struct kl_memory_file memory; /* the plaintext, if the file will be encrypted */
};

static const char *plain_path(const struct collector *c) {
    return c->write->key != NULL ? c->memory.path : c->write->file;
}

/* The row copy, which is added later, about doubles the size of the file. */
static bool is_full(const struct collector *c) {
    struct stat st;
    return c->write->key != NULL && c->write->may_end_early && c->rows % SIZE_CHECK_ROWS == 0 &&
           fstat(c->memory.fd, &st) == 0 && (uint64_t)st.st_size >= KL_PARQUET_ENCRYPTED_BYTES / 2;
}

/* ---- input rows ---- */

/* Replaces a row's origin _seq (its first version) and previous _seq (the version that it replaced) with NULL if they
 * have their default values, because NULL takes no space in Parquet. An origin of 0 is kept in a tombstone, where it
 * means that the deleted row was not read (kv/kv.h). Returns false if either value is inconsistent with the row's
 * _seq. */
static bool normalize_lineage(struct kl_val *row) {
    int64_t seq = row[KL_PARQUET__SEQ].i;
    struct kl_val *origin = &row[KL_PARQUET__ORIGIN], *prev = &row[KL_PARQUET__PREV];
    origin->null = origin->null || (origin->i == 0 && !row[KL_PARQUET__DELETED].b) || origin->i == seq;
    prev->null = prev->null || prev->i == 0;
    return (origin->null || (origin->i >= 0 && origin->i < seq)) && (prev->null || (prev->i > 0 && prev->i <= seq));
}

/* Keeps the bitmap of a tombstone that has dropped values. One with a real NULL in a NOT NULL column gets a bitmap too,
 * because readers would otherwise take that for a dropped value. */
static enum kl_rc collect_dropped(struct collector *n, const struct kl_val *row, struct kl_err *err) {
    const struct kl_table *t = n->write->table;
    const struct kl_val *origin = &row[KL_PARQUET__ORIGIN], *vals = row + KL_PARQUET__FIRST;
    bool needs_bitmap = false;
    for (size_t i = 0; i < t->n_cols; i++) {
        needs_bitmap |= kl_val_is_dropped(&vals[i]) || (vals[i].null && !t->cols[i].nullable);
    }
    bool has_only_key = !origin->null && origin->i == 0;
    if (needs_bitmap && !has_only_key && KL_WRITES(KL_FORMAT_0_4)) {
        kl_buf_append(&n->dropped, &row[KL_PARQUET__SEQ].i, sizeof(int64_t));
        char bitmap[KL_ROW_MAX_COLS / 8];
        kl_buf_slice(&n->dropped, kl_row_dropped_bitmap(vals, t->n_cols, bitmap));
    }
    return n->dropped.failed ? kl_fail_memory(err) : KL_OK;
}

/* Returns the value of `_dropped` for the next row of the second file. */
static struct kl_val next_dropped(struct collector *n, int64_t seq) {
    const char *at = n->dropped.data + n->dropped_at;
    if (n->dropped_at == n->dropped.len || memcmp(at, &seq, sizeof(seq)) != 0) {
        return kl_val_null(KL_T_BYTES);
    }
    const size_t bytes = kl_row_bitmap_bytes(n->write->table->n_cols);
    n->dropped_at += sizeof(seq) + bytes;
    return kl_val_str(KL_T_BYTES, kl_slice(at + sizeof(seq), bytes));
}

/* Reads the next input row, validates its _seq order and its origin and previous _seq, and adds it to the
 * statistics. */
static enum kl_rc next(struct kl_source *base, struct kl_val *row, struct kl_err *err) {
    struct collector *n = (struct collector *)base;
    if (n->draft_rows != NULL) {
        kl_pace_row();
        KL_TRY(n->draft_rows->next(n->draft_rows, row, err));
        if (n->dropped.len > 0) {
            row[KL_PARQUET__FIRST + n->write->table->n_cols] = next_dropped(n, row[KL_PARQUET__SEQ].i);
        }
        return KL_OK;
    }
    if (is_full(n)) {
        return KL_E_END;
    }
    kl_pace_row(); /* only other jobs wait for the DuckDB instance */
    KL_TRY(n->write->rows->next(n->write->rows, row, err));
    int64_t seq = row[KL_PARQUET__SEQ].i;
    if (seq < 0 || (n->rows > 0 && seq <= n->last_seq)) {
        return kl_fail(err, KL_E_CORRUPT, "rows to archive are out of order: row %lld comes after row %lld",
            (long long)seq, (long long)n->last_seq);
    }
    if (!normalize_lineage(row)) {
        return kl_fail(err, KL_E_CORRUPT, "the version metadata of row %lld is corrupt", (long long)seq);
    }
    for (size_t i = 0; i < n->write->table->n_cols; i++) {
        kl_parquet__stats_add(&n->stats[i], &row[KL_PARQUET__FIRST + i]);
    }
    n->first_seq = n->rows > 0 ? n->first_seq : seq;
    n->last_seq = seq;
    n->rows++;
    if (row[KL_PARQUET__DELETED].b && n->tombstones++ == 0) {
        n->first_tombstone = seq;
    }
    return row[KL_PARQUET__DELETED].b ? collect_dropped(n, row, err) : KL_OK;
}

/* Does nothing, because the caller owns both this row source and the source that it wraps. */
static void leave_open(struct kl_source *base) {}

static enum kl_rc open_rows(
    void *ctx, size_t scan, const unsigned *needed, size_t n, struct kl_source **ret, struct kl_err *err) {
    struct collector *collector = ctx;
    for (size_t i = 0; i < n; i++) {
        if (needed[i] != i) {
            return kl_fail(err, KL_E_INTERNAL, "the columns of a segment are out of order");
        }
    }
    *ret = &collector->base;
    return KL_OK;
}

/* ---- the result of COPY: a row count ---- */

struct count {
    struct kl_sink base;
    uint64_t rows;
};

static enum kl_rc count_begin(struct kl_sink *base, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    if (n != 1 || cols[0].type.id != KL_T_BIGINT) {
        return kl_fail(err, KL_E_INTERNAL, "COPY did not return a row count");
    }
    return KL_OK;
}

static enum kl_rc count_row(struct kl_sink *base, const struct kl_val *vals, struct kl_err *err) {
    ((struct count *)base)->rows = (uint64_t)vals[0].i;
    return KL_OK;
}

static void count_end(struct kl_sink *base, uint64_t n_rows) {}

static void count_message(struct kl_sink *base, uint64_t n_rows, struct kl_slice message) {}

/* ---- running COPY ---- */

static void put_file(struct kl_buf *sql, const char *file) {
    kl_buf_putc(sql, '\'');
    for (const char *p = file; *p; p++) {
        kl_buf_puts(sql, *p == '\'' ? "'" : "");
        kl_buf_putc(sql, *p);
    }
    kl_buf_putc(sql, '\'');
}

/* Writes the name `_dropped`, with as many trailing underscores as it needs to differ from the table's columns. */
static void put_dropped_name(const struct kl_table *t, struct kl_buf *out) {
    kl_buf_puts(out, "_dropped");
    for (size_t i = 0; i < t->n_cols && !out->failed;) {
        if (kl_slice_ieq_str(kl_buf_view(out), t->cols[i++].name)) {
            kl_buf_putc(out, '_');
            i = 0;
        }
    }
}

/* Writes all input rows to the file with a COPY statement on a borrowed DuckDB instance, and checks the row count. */
static enum kl_rc copy_rows(struct kl_parquet *c, struct collector *collector, struct kl_err *err) {
    struct kl_duckdb *d;
    KL_TRY(kl_parquet__borrow(c, &d, err));
    const struct kl_table *t = collector->write->table;
    size_t n_cols = KL_PARQUET__FIRST + t->n_cols;
    struct kl_sink_col *cols = kl_xcalloc(n_cols + 1, sizeof(*cols));
    memcpy(cols, kl_parquet__head, sizeof(kl_parquet__head));
    for (size_t i = 0; i < t->n_cols; i++) {
        cols[KL_PARQUET__FIRST + i] =
            (struct kl_sink_col){.name = kl_slice_str(t->cols[i].name), .type = t->cols[i].type};
    }
    kl_auto_buf name = {0};
    if (collector->dropped.len > 0) {
        put_dropped_name(t, &name);
        cols[n_cols++] = (struct kl_sink_col){.name = kl_buf_view(&name), .type = KL_TYPE(BYTES)};
    }
    struct kl_buf sql;
    kl_buf_init(&sql, 0);
    kl_buf_puts(&sql, "COPY (");
    kl_duckdb_copy_select(cols, n_cols, false, &sql);
    kl_buf_puts(&sql, ") TO ");
    put_file(&sql, plain_path(collector));
    /* By default, DuckDB would replace the link to a file in memory with a file on disk. */
    kl_buf_printf(&sql,
        " (FORMAT parquet, PARQUET_VERSION %s, COMPRESSION zstd, COMPRESSION_LEVEL 2, ROW_GROUP_SIZE 1, "
        "DICTIONARY_SIZE_LIMIT 0, USE_TMP_FILE false)",
        collector->draft_rows != NULL ? "V1" : "V2");
    struct kl_duckdb_query q = {
        .sql = kl_buf_view(&sql),
        .scans = &(struct kl_duckdb_scan){cols, n_cols},
        .n_scans = 1,
        .open = open_rows,
        .ctx = collector,
        .until.cancelled = collector->write->cancelled,
    };
    struct count count = {.base = {count_begin, count_row, count_end, count_message}};
    enum kl_rc rc = kl_duckdb_run(d, &q, &count.base, err);
    kl_parquet__return(c, d);
    if (rc == KL_OK && count.rows != collector->rows) {
        rc = kl_fail(err, KL_E_INTERNAL, "the Parquet writer did not write every row of the archived file");
    }
    free(cols);
    kl_buf_deinit(&sql);
    return rc;
}

/* ---- the PLAIN encoding ---- */

/* Returns true if two values of a column may differ by more than an INT32 can hold. Those of a decimal cannot. */
static bool deltas_may_overflow(const struct collector *c) {
    for (const struct kl_parquet__stats *s = c->stats; s < c->stats + c->write->table->n_cols; s++) {
        if (kl_type_repr(s->type.id) == KL_REPR_INT32 && s->any && s->max.i - s->min.i > INT32_MAX) {
            return true;
        }
    }
    return false;
}

/* Replaces the file with one that has the rows of `draft`, whose descriptor keeps the first file readable. */
static enum kl_rc replace_draft(
    struct kl_parquet *c, struct collector *collector, const struct kl_parquet__draft *draft, struct kl_err *err) {
    if (collector->write->key != NULL) {
        kl_memory_file_deinit(&collector->memory);
        KL_TRY(kl_memory_file_init(&collector->memory, collector->write->file, err));
    } else if (unlink(collector->write->file) != 0) {
        return kl_fail(err, KL_E_IO, "cannot remove \"%s\": %s", collector->write->file, strerror(errno));
    }

    collector->draft_rows = kl_parquet__draft_rows(draft);
    enum kl_rc rc = copy_rows(c, collector, err);
    collector->draft_rows->close(collector->draft_rows);
    collector->draft_rows = NULL;
    return rc;
}

/* Writes the file again with the PLAIN encoding, because the caller's rows can be read only once. */
static enum kl_rc rewrite_plain(struct kl_parquet *c, struct collector *collector, struct kl_err *err) {
    struct kl_segment s = {.schema_version = collector->write->table->version, .rows = collector->rows};
    struct kl_parquet__draft draft = {.write = collector->write, .segment = &s};
    KL_TRY(kl_parquet__open_fd(plain_path(collector), O_RDONLY, &draft.fd, &s.bytes, err));

    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_segment_part *parts;
    enum kl_rc rc = kl_parquet__read_draft_end(draft.fd, &arena, &s, &parts, &draft.end, err);
    if (rc == KL_OK) {
        rc = replace_draft(c, collector, &draft, err);
    }
    free((char *)draft.end.ptr);
    close(draft.fd);
    return rc;
}

/* ---- writing a segment ---- */

/* Copies the collected counts and column statistics into the segment's metadata. */
static enum kl_rc describe(
    struct collector *collector, struct kl_arena *arena, struct kl_segment *s, struct kl_err *err) {
    const struct kl_table *t = collector->write->table;
    struct kl_segment_col *cols = KL_ARENA_ARRAY(arena, struct kl_segment_col, t->n_cols);
    for (size_t i = 0; i < t->n_cols; i++) {
        if (!cols || !kl_parquet__stats_end(&collector->stats[i], t->cols[i].id, arena, &cols[i])) {
            return kl_fail(err, KL_E_TOO_LARGE, "the segment has too many columns");
        }
    }
    s->first_seq = collector->first_seq;
    s->last_seq = collector->last_seq;
    s->tombstones = collector->tombstones;
    s->first_tombstone = collector->first_tombstone;
    s->cols = cols;
    s->n_cols = t->n_cols;
    return KL_OK;
}

/* Writes and syncs the file, and fills in the segment's metadata. Returns KL_E_END if there are no rows. The caller
 * deletes the file after a failure. */
static enum kl_rc write_segment(struct kl_parquet *c, struct collector *collector, struct kl_arena *arena,
    struct kl_segment *s, struct kl_err *err) {
    const struct kl_parquet_write *w = collector->write;
    if (w->key != NULL) {
        KL_TRY(kl_memory_file_init(&collector->memory, w->file, err));
    }
    KL_TRY(copy_rows(c, collector, err));
    if (collector->rows == 0) {
        return KL_E_END;
    }
    if (collector->dropped.len > 0 || (deltas_may_overflow(collector) && KL_WRITES(KL_FORMAT_0_4))) {
        KL_TRY(rewrite_plain(c, collector, err));
    }

    s->schema_version = w->table->version;
    s->rows = collector->rows;
    KL_TRY(kl_parquet__seal(w, plain_path(collector), arena, s, err));
    if (w->key != NULL) {
        KL_TRY(kl_parquet__encrypt(&collector->memory, w, arena, s, err));
    }
    KL_TRY(describe(collector, arena, s, err));
    if (s->group_ends[s->n_groups - 1] != s->last_seq) {
        return kl_fail(err, KL_E_INTERNAL,
            "the last row group of the archived file does not end with the last row that was written");
    }
    if (w->cancelled && atomic_load_explicit(w->cancelled, memory_order_relaxed)) {
        return kl_fail(err, KL_E_CANCELLED, "canceling statement due to user request");
    }
    return KL_OK;
}

enum kl_rc kl_parquet_write(struct kl_parquet *c, const struct kl_parquet_write *w, struct kl_arena *arena,
    struct kl_segment *ret, struct kl_err *err) {
    if (kl_path_exists(w->file)) {
        return kl_fail(err, KL_E_EXISTS, "file \"%s\" already exists", w->file);
    }
    struct collector collector = {.base = {.next = next, .close = leave_open}, .write = w};
    collector.stats = kl_xcalloc(w->table->n_cols + 1, sizeof(*collector.stats));
    for (size_t i = 0; i < w->table->n_cols; i++) {
        kl_parquet__stats_init(&collector.stats[i], w->table->cols[i].type);
    }
    struct kl_segment s = {0};
    enum kl_rc rc = write_segment(c, &collector, arena, &s, err);
    kl_memory_file_deinit(&collector.memory);
    kl_buf_deinit(&collector.dropped);
    free(collector.stats);
    if (rc == KL_OK) {
        *ret = s;
        return KL_OK;
    }
    unlink(w->file);
    if (rc != KL_E_END) {
        kl_err_prefix(err, "cannot write a segment of %.*s", KL_FMT(w->table->qualified));
    }
    return rc;
}
