/* Finds the row groups of a Parquet file by parsing its footer.
 *
 * The footer is a Thrift struct (thrift.c) whose field 4 is a list with one entry per row group. The other fields are
 * only skipped. From each entry, only the first column, _seq, is read: its metadata (field 3) contains the offset of
 * its first page (field 9) and statistics (field 12) with the maximum value (field 5).
 *
 * Although the file was just written, malformed input is reported as an error.
 * Specification: https://github.com/apache/parquet-format */
#include "parquet/internal.h"

/* Reads the offset of a row group's first page and its highest _seq from its footer entry. The _seq is -1 if the
 * statistic does not have eight bytes. */
static void read_entry(struct kl_reader *r, int64_t *ret_page, int64_t *ret_last_seq) {
    struct kl_thrift_field group = {0}, column = {0}, metadata = {0}, statistics = {0};
    unsigned type;
    kl_thrift__enter(r, &group, 1, KL_THRIFT_LIST);
    if (kl_thrift__list(r, &type) == 0 || type != KL_THRIFT_STRUCT) {
        r->failed = true;
    }
    kl_thrift__enter(r, &column, 3, KL_THRIFT_STRUCT);
    kl_thrift__enter(r, &metadata, 9, KL_THRIFT_I64);
    *ret_page = (int64_t)kl_thrift__size(r);
    kl_thrift__enter(r, &metadata, 12, KL_THRIFT_STRUCT);
    kl_thrift__enter(r, &statistics, 5, KL_THRIFT_BINARY);
    struct kl_slice value = kl_read_lstr(r);
    *ret_last_seq = -1;
    if (value.len == sizeof(*ret_last_seq)) {
        memcpy(ret_last_seq, value.ptr, sizeof(*ret_last_seq));
    }
}

/* Reads the footer entries of all n row groups, and computes the size of each group's pages and entry. A row group's
 * pages extend to the first page of the next group. Returns false if an entry is malformed or out of order. */
static bool read_entries(
    struct kl_reader *r, uint64_t data_end, int64_t *ends, struct kl_segment_part *parts, size_t n) {
    int64_t before = KL_PARQUET__MAGIC;
    for (size_t i = 0; i < n; i++) {
        const char *start = r->ptr;
        struct kl_reader inner = *r;
        int64_t page;
        read_entry(&inner, &page, &ends[i]);
        kl_thrift__skip(r, KL_THRIFT_STRUCT);
        bool follows = i == 0 ? page == before && ends[i] >= 0 : page > before && ends[i] > ends[i - 1];
        if (inner.failed || r->failed || !follows) {
            return false;
        }
        parts[i].footer_bytes = (uint64_t)(r->ptr - start);
        if (i > 0) {
            parts[i - 1].bytes = (uint64_t)(page - before);
        }
        before = page;
    }
    parts[n - 1].bytes = data_end - (uint64_t)before;
    return (uint64_t)before < data_end;
}

enum kl_rc kl_parquet__read_footer(struct kl_slice footer, uint64_t data_end, struct kl_arena *arena,
    struct kl_segment *s, struct kl_segment_part **ret_parts, struct kl_err *err) {
    struct kl_reader r;
    struct kl_thrift_field f = {0};
    unsigned type;
    kl_reader_init(&r, footer);
    kl_thrift__enter(&r, &f, 4, KL_THRIFT_LIST);
    uint64_t head_bytes = (uint64_t)(r.ptr - footer.ptr);
    uint64_t n = kl_thrift__list(&r, &type);
    if (r.failed || type != KL_THRIFT_STRUCT || n == 0 || n > footer.len) {
        return kl_fail(err, KL_E_CORRUPT, "the file has no row groups");
    }
    int64_t *ends = KL_ARENA_ARRAY(arena, int64_t, n);
    struct kl_segment_part *parts = KL_ARENA_ARRAY(arena, struct kl_segment_part, n + 1);
    if (!ends || !parts) {
        return kl_fail(err, KL_E_TOO_LARGE, "the segment has too many row groups");
    }
    if (!read_entries(&r, data_end, ends, parts, n)) {
        return kl_fail(err, KL_E_CORRUPT, "the footer of the file is corrupt");
    }
    parts[n].bytes = head_bytes;
    parts[n].footer_bytes = (uint64_t)(r.end - r.ptr);
    s->group_ends = ends;
    s->n_groups = n;
    s->parts = *ret_parts = parts;
    return KL_OK;
}
