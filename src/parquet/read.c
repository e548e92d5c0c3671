/* Converts one row group of a Parquet file to row bytes.
 *
 * The rows are encoded with the segment's schema version, exactly as they were in the hot store, so readers do not need
 * to know where a row came from. */
#include "kv/dropped.h"
#include "parquet/internal.h"
#include "parquet/projection.h"

#include <stdlib.h>

#define ZSTD_CODEC 6

const struct kl_table_version *kl_parquet__version(const struct kl_table *t, uint32_t version) {
    for (size_t i = t->n_versions; i > 0; i--) {
        if (t->versions[i - 1].version == version) {
            return &t->versions[i - 1];
        }
    }
    return NULL;
}

/* ---- decoding columns ---- */

/* The metadata of one column chunk, from the row group's footer entry. */
struct chunk {
    uint64_t physical, codec, at, bytes;
    struct kl_slice name;
};

/* Parses the metadata of the next column chunk and advances r past it. Returns false if it is malformed. */
static bool read_chunk(struct kl_reader *r, struct chunk *ret) {
    struct kl_thrift_field column = {0}, metadata = {0};
    struct kl_reader in = *r;
    unsigned type;
    kl_thrift__enter(&in, &column, 3, KL_THRIFT_STRUCT);
    kl_thrift__enter(&in, &metadata, 1, KL_THRIFT_I32);
    ret->physical = kl_thrift__size(&in);
    kl_thrift__enter(&in, &metadata, 3, KL_THRIFT_LIST);
    /* length of the column's schema path, which has three names for an embedding */
    uint64_t depth = kl_thrift__list(&in, &type);
    ret->name = kl_read_lstr(&in);
    for (uint64_t i = 1; i < depth && !in.failed; i++) {
        kl_read_lstr(&in);
    }
    kl_thrift__enter(&in, &metadata, 4, KL_THRIFT_I32);
    ret->codec = kl_thrift__size(&in);
    kl_thrift__enter(&in, &metadata, 7, KL_THRIFT_I64);
    ret->bytes = kl_thrift__size(&in);
    kl_thrift__enter(&in, &metadata, 9, KL_THRIFT_I64);
    ret->at = kl_thrift__size(&in);
    kl_thrift__skip(r, KL_THRIFT_STRUCT);
    return type == KL_THRIFT_BINARY && !in.failed && !r->failed;
}

struct group_reader {
    const struct kl_table_version *version;
    struct kl_parquet__group group;
    struct kl_arena arena; /* holds the decompressed pages */
    size_t n_cols, n_rows;
    bool is_skipped[KL_PARQUET__FIRST + KL_ROW_MAX_COLS]; /* the column is not decoded, and is NULL in the rows */
    struct kl_val *vals;    /* values in column-major order, followed by scratch space for one row */
    struct kl_val *dropped; /* the values of `_dropped`, in the allocation of `vals`; NULL if the file lacks it */
};

static enum kl_rc fail_column_mismatch(const struct group_reader *r, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the columns of the archived file do not match schema version %u of the table",
        r->version->version);
}

static enum kl_rc fail_corrupt_entry(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the row group's entry in the footer is corrupt");
}

static enum kl_rc decode_chunk(
    struct group_reader *r, const struct chunk *c, struct kl_type type, struct kl_val *ret, struct kl_err *err) {
    uint64_t from = c->at - r->group.at, available = r->group.pages.len;
    struct kl_parquet__column column = {.type = type, .n_rows = r->n_rows, .vals = ret};
    bool ok = c->codec == ZSTD_CODEC && c->at >= r->group.at && from <= available && c->bytes <= available - from &&
              kl_parquet__read_column(&column, kl_slice(r->group.pages.ptr + from, c->bytes), &r->arena);
    return ok ? KL_OK : kl_fail(err, KL_E_CORRUPT, "cannot read column \"%.*s\"", KL_FMT(c->name));
}

/* Decodes the column that follows those of the table. Its name has a suffix if the table has the same name. */
static enum kl_rc read_dropped(struct group_reader *r, struct kl_reader *columns, struct kl_err *err) {
    struct chunk c;
    if (!read_chunk(columns, &c)) {
        return fail_corrupt_entry(err);
    }
    if (!kl_slice_starts_with(c.name, KL_S("_dropped")) || c.physical != kl_parquet__physical(KL_TYPE(BYTES))) {
        return fail_column_mismatch(r, err);
    }
    r->dropped = r->vals + (r->n_rows + 1) * r->n_cols;
    return decode_chunk(r, &c, KL_TYPE(BYTES), r->dropped, err);
}

/* Verifies the name and type of column i, and decodes its values unless it is skipped. */
static enum kl_rc read_column(struct group_reader *r, const struct chunk *c, size_t i, struct kl_err *err) {
    const struct kl_column *def = i < KL_PARQUET__FIRST ? NULL : &r->version->cols[i - KL_PARQUET__FIRST];
    struct kl_sink_col col =
        def ? (struct kl_sink_col){.name = kl_slice_str(def->name), .type = def->type} : kl_parquet__head[i];
    if (!kl_slice_eq(c->name, col.name) || c->physical != kl_parquet__physical(col.type)) {
        return fail_column_mismatch(r, err);
    }
    if (r->is_skipped[i]) {
        r->vals[r->n_rows * r->n_cols + i] = kl_val_null(col.type.id);
        return KL_OK;
    }
    return decode_chunk(r, c, col.type, r->vals + i * r->n_rows, err);
}

/* Parses the row group's footer entry and decodes all columns into r->vals, which the caller frees. */
static enum kl_rc read_columns(struct group_reader *r, struct kl_err *err) {
    struct kl_thrift_field f = {0};
    struct kl_reader entry;
    unsigned type;
    kl_reader_init(&entry, r->group.entry);
    kl_thrift__enter(&entry, &f, 1, KL_THRIFT_LIST);
    struct kl_reader columns = entry;
    uint64_t n = kl_thrift__list(&columns, &type);
    kl_thrift__skip(&entry, KL_THRIFT_LIST);
    kl_thrift__enter(&entry, &f, 3, KL_THRIFT_I64);
    r->n_rows = kl_thrift__size(&entry);
    if (entry.failed || type != KL_THRIFT_STRUCT || r->n_rows == 0 || r->n_rows > KL_PARQUET_GROUP_ROWS) {
        return fail_corrupt_entry(err);
    }
    const bool has_dropped = n == r->n_cols + 1;
    if (n != r->n_cols && !has_dropped) {
        return fail_column_mismatch(r, err);
    }
    r->vals = kl_xmalloc((r->n_rows + 1) * n * sizeof(*r->vals));
    for (size_t i = 0; i < r->n_cols; i++) {
        struct chunk c;
        if (!read_chunk(&columns, &c)) {
            return fail_corrupt_entry(err);
        }
        KL_TRY(read_column(r, &c, i, err));
    }
    return has_dropped ? read_dropped(r, &columns, err) : KL_OK;
}

/* ---- encoding rows ---- */

static bool read_head(const struct group_reader *r, const struct kl_val *vals, struct kl_row_head *ret) {
    const struct kl_val *seq = &vals[KL_PARQUET__SEQ], *deleted = &vals[KL_PARQUET__DELETED];
    const struct kl_val *origin = &vals[KL_PARQUET__ORIGIN], *prev = &vals[KL_PARQUET__PREV];
    *ret = (struct kl_row_head){
        .schema_version = r->version->version,
        .tombstone = deleted->b,
        .seq = seq->i,
        .origin_seq = origin->null ? seq->i : origin->i,
        .prev_seq = prev->null ? 0 : prev->i,
    };
    return !seq->null && !deleted->null && seq->i >= 0 && ret->origin_seq >= 0 && ret->origin_seq <= seq->i &&
           ret->prev_seq >= 0 && ret->prev_seq <= seq->i;
}

/* Encodes the decoded columns as rows of the block, checking that the _seq values ascend. */
static enum kl_rc encode_rows(const struct group_reader *r, struct kl_block *b, struct kl_err *err) {
    struct kl_val *vals = r->vals + r->n_rows * r->n_cols;
    b->entries = kl_xmalloc(r->n_rows * sizeof(*b->entries));
    for (size_t i = 0; i < r->n_rows; i++) {
        struct kl_row_head head;
        for (size_t c = 0; c < r->n_cols; c++) {
            if (!r->is_skipped[c]) {
                vals[c] = r->vals[c * r->n_rows + i];
            }
        }
        const bool has_bitmap = r->dropped != NULL && !r->dropped[i].null;
        if (!read_head(r, vals, &head) || (i > 0 && b->entries[i - 1].seq >= head.seq) ||
            (has_bitmap && (!head.tombstone || r->dropped[i].len != kl_row_bitmap_bytes(r->version->n_cols)))) {
            return kl_fail(err, KL_E_CORRUPT, "row %lld is corrupt", (long long)vals[KL_PARQUET__SEQ].i);
        }
        KL_TRY(kl_row_encode(&r->version->layout, &head, vals + KL_PARQUET__FIRST, &b->rows, err));
        if (has_bitmap) {
            kl_row_put_dropped(kl_val_slice(&r->dropped[i]), &b->rows);
            KL_TRY_ALLOC(!b->rows.failed, err);
        }
        b->entries[b->n_rows++] = (struct kl_parquet__row_entry){head.seq, b->rows.len};
    }
    kl_parquet__block_shrink(b);
    return KL_OK;
}

/* ---- the rows of a draft ---- */

struct draft_rows {
    struct kl_source base;
    const struct kl_parquet__draft *draft;
    struct group_reader reader; /* the current row group */
    size_t next_group, next_row;
};

static void release_group(struct group_reader *r) {
    kl_arena_deinit(&r->arena);
    free(r->vals);
    free(r->group.bytes);
    r->vals = NULL;
    r->group.bytes = NULL;
}

/* Implements kl_source.next, and decodes the next row group when the current one has ended. */
static enum kl_rc next_draft_row(struct kl_source *base, struct kl_val *row, struct kl_err *err) {
    struct draft_rows *rows = KL_CONTAINER_OF(base, struct draft_rows, base);
    struct group_reader *r = &rows->reader;
    if (rows->next_row == r->n_rows) {
        if (rows->next_group == rows->draft->segment->n_groups) {
            return KL_E_END;
        }
        release_group(r);
        kl_arena_init(&r->arena, KL_PARQUET__BLOCK_BYTES_MAX);
        KL_TRY(kl_parquet__draft_group(rows->draft, rows->next_group++, &r->group, err));
        KL_TRY(read_columns(r, err));
        rows->next_row = 0;
    }

    for (size_t c = 0; c < r->n_cols; c++) {
        row[c] = r->vals[c * r->n_rows + rows->next_row];
    }
    rows->next_row++;
    return KL_OK;
}

static void close_draft_rows(struct kl_source *base) {
    struct draft_rows *rows = KL_CONTAINER_OF(base, struct draft_rows, base);
    release_group(&rows->reader);
    free(rows);
}

struct kl_source *kl_parquet__draft_rows(const struct kl_parquet__draft *d) {
    struct draft_rows *rows = kl_xcalloc(1, sizeof(*rows));
    rows->base = (struct kl_source){.next = next_draft_row, .close = close_draft_rows};
    rows->draft = d;
    rows->reader.version = kl_parquet__version(d->write->table, d->segment->schema_version);
    rows->reader.n_cols = KL_PARQUET__FIRST + rows->reader.version->n_cols;
    return &rows->base;
}

/* ---- loading a block ---- */

static void skip_other_columns(struct group_reader *r, const struct kl_parquet_projection *p) {
    for (size_t i = 0; p->cols != NULL && i < r->version->n_cols; i++) {
        bool is_needed = false;
        for (size_t k = 0; k < p->n_cols; k++) {
            is_needed |= p->table->cols[p->cols[k]].id == r->version->cols[i].id;
        }
        r->is_skipped[KL_PARQUET__FIRST + i] = !is_needed;
    }
}

/* Decodes the projected columns of a row group into a new block. */
static enum kl_rc decode_group(const struct kl_parquet_projection *p, const struct kl_segment *s, size_t group,
    const struct kl_parquet__group *bytes, struct kl_block **ret, struct kl_err *err) {
    struct group_reader r = {.version = kl_parquet__version(p->table, s->schema_version), .group = *bytes};
    if (!r.version) {
        return kl_fail(err, KL_E_CORRUPT, "the archived file uses schema version %u, which the table does not have",
            s->schema_version);
    }

    struct kl_block *b = kl_parquet__block_new();
    r.n_cols = KL_PARQUET__FIRST + r.version->n_cols;
    skip_other_columns(&r, p);
    kl_arena_init(&r.arena, KL_PARQUET__BLOCK_BYTES_MAX);
    enum kl_rc rc = read_columns(&r, err);
    if (rc == KL_OK) {
        rc = encode_rows(&r, b, err);
    }
    if (rc == KL_OK && b->entries[b->n_rows - 1].seq != s->group_ends[group]) {
        rc = kl_fail(err, KL_E_CORRUPT, "rows are missing from a row group of the archived file");
    }

    kl_arena_deinit(&r.arena);
    free(r.vals);
    if (rc != KL_OK) {
        kl_block_release(b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

enum kl_rc kl_parquet__decode_group(const struct kl_table *table, const struct kl_segment *s, size_t group,
    const struct kl_parquet__group *bytes, struct kl_block **ret, struct kl_err *err) {
    return decode_group(&(struct kl_parquet_projection){.table = table}, s, group, bytes, ret, err);
}

enum kl_rc kl_parquet_read_projection(const struct kl_parquet_projection *p, const struct kl_segment *s,
    const char *file, size_t group, struct kl_block **ret, struct kl_err *err) {
    struct kl_parquet__group bytes;
    enum kl_rc rc = kl_parquet__read_group(s, file, group, &bytes, err);
    if (rc == KL_OK) {
        rc = decode_group(p, s, group, &bytes, ret, err);
        free(bytes.bytes);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "segment %s", s->path);
    }
    return rc;
}

enum kl_rc kl_parquet_read_block(const struct kl_table *table, const struct kl_segment *s, const char *file,
    size_t group, struct kl_block **ret, struct kl_err *err) {
    return kl_parquet_read_projection(&(struct kl_parquet_projection){.table = table}, s, file, group, ret, err);
}

enum kl_rc kl_parquet_block(struct kl_parquet *c, const struct kl_table *table, const struct kl_segment *s,
    const char *file, size_t group, struct kl_block **ret, struct kl_err *err) {
    KL_ASSERT(group < s->n_groups);
    struct kl_block *b = kl_parquet_cached(c, s, group);
    if (!b) {
        KL_TRY(kl_parquet_read_block(table, s, file, group, &b, err));
        b = kl_parquet__cache_put(&c->cache, kl_parquet__key_of(s, group), b);
    }
    *ret = b;
    return KL_OK;
}
