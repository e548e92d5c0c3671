/* The metadata record of a segment. Integers are little-endian, `v` is a LEB128 number, and `s` is a string (v length,
 * bytes). The decoder is strict: an unknown format, a value out of range, or missing or extra bytes cause KL_E_CORRUPT.
 * The functions can be called from any thread.
 *
 *   u8 format | v last _seq (from the key) minus first _seq | v number | v schema version
 *   v rows | v tombstones | v file size | u64 file checksum | i64 creation time (microseconds)
 *   s storage | s path
 *   v number of row groups, and for each:
 *     v highest _seq minus that of the previous group (for the first group, minus the segment's first _seq)
 *     v size of its pages | v size of its footer entry | u64 checksum of both
 *   v size of the footer before the entries | v size after them | u64 id of the row copy, or 0
 *   v number of columns, and for each:
 *     v column id minus that of the previous column | v nulls
 *     u8 type | u8 scale | u8 bounds (1 min, 2 max) | [min] | [max]
 *   in format 2, the header of the encrypted file; format 1 is for plaintext files
 *   if 4 is added to the format: v _seq of the first tombstone minus the segment's first _seq
 *
 * The bounds are encoded with kl_val_encode. */
#include "base/format.h"
#include "crypto/crypto.h"
#include "parquet/internal.h"

#define FORMAT 1
#define FORMAT_ENCRYPTED 2
#define HAS_FIRST_TOMBSTONE 4
#define PATH_MAX_BYTES 4096
enum { HAS_MIN = 1, HAS_MAX = 2 };

/* ---- encoding ---- */

static void encode_parts(struct kl_buf *out, const struct kl_segment *s) {
    int64_t before = s->first_seq;
    kl_buf_varint(out, s->n_groups);
    for (size_t i = 0; i <= s->n_groups; i++) {
        if (i < s->n_groups) {
            KL_ASSERT(s->group_ends[i] >= before && s->group_ends[i] <= s->last_seq);
            kl_buf_varint(out, (uint64_t)(s->group_ends[i] - before));
            before = s->group_ends[i];
        }
        kl_buf_varint(out, s->parts[i].bytes);
        kl_buf_varint(out, s->parts[i].footer_bytes);
        kl_buf_le64(out, s->parts[i].checksum);
    }
}

static struct kl_type bound_type(const struct kl_val *v) {
    return (struct kl_type){.id = v->type, .precision = v->type == KL_T_DECIMAL ? 38 : 0, .scale = v->scale};
}

/* Appends the statistics of all columns, whose ids must be ascending. */
static void encode_cols(struct kl_buf *out, const struct kl_segment *s) {
    uint32_t before = 0;
    kl_buf_varint(out, s->n_cols);
    for (size_t i = 0; i < s->n_cols; i++) {
        const struct kl_segment_col *c = &s->cols[i];
        KL_ASSERT(c->column_id > before);
        kl_buf_varint(out, c->column_id - before);
        kl_buf_varint(out, c->nulls);
        kl_buf_u8(out, c->min.type);
        kl_buf_u8(out, c->min.null ? c->max.scale : c->min.scale);
        kl_buf_u8(out, (c->min.null ? 0 : HAS_MIN) | (c->max.null ? 0 : HAS_MAX));
        if (!c->min.null) {
            kl_val_encode(&c->min, bound_type(&c->min), out);
        }
        if (!c->max.null) {
            kl_val_encode(&c->max, bound_type(&c->max), out);
        }
        before = c->column_id;
    }
}

void kl_segment_encode(const struct kl_segment *s, struct kl_buf *out) {
    KL_ASSERT(s->first_seq >= 0 && s->first_seq <= s->last_seq && s->n_groups > 0);
    const bool has_tombstone = s->first_tombstone > s->first_seq && KL_WRITES(KL_FORMAT_0_4);
    kl_buf_u8(out, (s->header.len > 0 ? FORMAT_ENCRYPTED : FORMAT) | (has_tombstone ? HAS_FIRST_TOMBSTONE : 0));
    kl_buf_varint(out, (uint64_t)(s->last_seq - s->first_seq));
    kl_buf_varint(out, s->number);
    kl_buf_varint(out, s->schema_version);
    kl_buf_varint(out, s->rows);
    kl_buf_varint(out, s->tombstones);
    kl_buf_varint(out, s->bytes);
    kl_buf_le64(out, s->checksum);
    kl_buf_le64(out, (uint64_t)s->created_us);
    kl_buf_lstr(out, kl_slice_str(s->storage_id));
    kl_buf_lstr(out, kl_slice_str(s->path));
    encode_parts(out, s);
    encode_cols(out, s);
    kl_buf_slice(out, s->header);
    if (has_tombstone) {
        kl_buf_varint(out, (uint64_t)(s->first_tombstone - s->first_seq));
    }
}

/* ---- decoding ---- */

static bool decode_bound(struct kl_reader *r, struct kl_val *v) {
    return kl_val_decode(r, bound_type(v), v) && kl_val_borrowed(v) <= KL_PARQUET_BOUND_BYTES;
}

static bool decode_col(struct kl_reader *r, struct kl_segment_col *c) {
    c->nulls = kl_read_varint(r);
    uint8_t type = kl_read_u8(r), scale = kl_read_u8(r), bounds = kl_read_u8(r);
    if (kl_type_repr(type) == KL_REPR_NONE || scale > (type == KL_T_DECIMAL ? 38 : 0) ||
        bounds > (kl_type_ops(type)->is_key ? HAS_MIN | HAS_MAX : 0)) {
        return false;
    }
    c->min = c->max = kl_val_null(type);
    c->min.scale = c->max.scale = scale;
    bool ok = !(bounds & HAS_MIN) || decode_bound(r, &c->min);
    ok = ok && (!(bounds & HAS_MAX) || decode_bound(r, &c->max));
    return ok && !r->failed && (c->min.null || c->max.null || kl_val_cmp(&c->min, &c->max) <= 0);
}

/* Decodes and validates the column statistics, allocating them in the arena. */
static enum kl_rc decode_cols(struct kl_reader *r, struct kl_arena *arena, struct kl_segment *s) {
    s->n_cols = kl_read_varint(r);
    if (r->failed || s->n_cols > KL_ROW_MAX_COLS) {
        return KL_E_CORRUPT;
    }
    struct kl_segment_col *cols = KL_ARENA_ARRAY(arena, struct kl_segment_col, s->n_cols);
    KL_TRY_ALLOC(cols, NULL);
    uint64_t id = 0;
    for (size_t i = 0; i < s->n_cols; i++) {
        uint64_t delta = kl_read_varint(r);
        if (delta == 0 || delta > UINT32_MAX - id || !decode_col(r, &cols[i]) || cols[i].nulls > s->rows) {
            return KL_E_CORRUPT;
        }
        id += delta;
        cols[i].column_id = (uint32_t)id;
    }
    s->cols = cols;
    return KL_OK;
}

/* Decodes and validates the highest _seq, sizes and checksum of each row group, allocating them in the arena. */
static enum kl_rc decode_parts(struct kl_reader *r, struct kl_arena *arena, struct kl_segment *s) {
    s->n_groups = kl_read_varint(r);
    /* Each row group takes at least 11 bytes of the record, which bounds the allocation. */
    if (r->failed || s->n_groups == 0 || s->n_groups > (size_t)(r->end - r->ptr) / 11) {
        return KL_E_CORRUPT;
    }
    int64_t *ends = KL_ARENA_ARRAY(arena, int64_t, s->n_groups);
    struct kl_segment_part *parts = KL_ARENA_ARRAY(arena, struct kl_segment_part, s->n_groups + 1);
    KL_TRY_ALLOC(ends && parts, NULL);
    int64_t at = s->first_seq;
    /* the row groups and the footer do not overlap, so their total size cannot exceed the file size */
    uint64_t remaining = s->bytes;
    for (size_t i = 0; i <= s->n_groups; i++) {
        if (i < s->n_groups) {
            uint64_t delta = kl_read_varint(r);
            if (delta > (uint64_t)(s->last_seq - at) || (delta == 0 && i > 0)) {
                return KL_E_CORRUPT;
            }
            ends[i] = at += (int64_t)delta;
        }
        parts[i].bytes = kl_read_varint(r);
        parts[i].footer_bytes = kl_read_varint(r);
        parts[i].checksum = kl_read_le64(r);
        if (parts[i].bytes == 0 || parts[i].bytes > remaining || parts[i].footer_bytes > remaining - parts[i].bytes) {
            return KL_E_CORRUPT;
        }
        remaining -= parts[i].bytes + parts[i].footer_bytes;
    }
    s->group_ends = ends;
    s->parts = parts;
    return KL_OK;
}

static enum kl_rc decode_text(struct kl_reader *r, struct kl_arena *arena, size_t max, const char **ret) {
    struct kl_slice s = kl_read_lstr(r);
    if (r->failed || s.len == 0 || s.len > max || memchr(s.ptr, 0, s.len)) {
        return KL_E_CORRUPT;
    }
    *ret = kl_arena_dup(arena, s).ptr;
    return *ret ? KL_OK : KL_E_TOO_LARGE;
}

enum kl_rc kl_segment_decode(struct kl_slice record, int64_t last_seq, struct kl_arena *arena, struct kl_segment *ret) {
    struct kl_reader r;
    struct kl_segment s = {.last_seq = last_seq};
    kl_reader_init(&r, record);
    const uint8_t first_byte = kl_read_u8(&r), format = first_byte & ~HAS_FIRST_TOMBSTONE;
    uint64_t range = kl_read_varint(&r);
    s.number = kl_read_varint(&r);
    uint64_t version = kl_read_varint(&r);
    s.rows = kl_read_varint(&r);
    s.tombstones = kl_read_varint(&r);
    s.bytes = kl_read_varint(&r);
    s.checksum = kl_read_le64(&r);
    s.created_us = (int64_t)kl_read_le64(&r);
    if (r.failed || (format != FORMAT && format != FORMAT_ENCRYPTED) || last_seq < 0 || range > (uint64_t)last_seq ||
        version > UINT32_MAX || s.bytes > INT64_MAX || s.rows == 0 || s.tombstones > s.rows) {
        return KL_E_CORRUPT;
    }
    s.first_seq = last_seq - (int64_t)range;
    s.schema_version = (uint32_t)version;
    KL_TRY(decode_text(&r, arena, PATH_MAX_BYTES, &s.storage_id));
    KL_TRY(decode_text(&r, arena, PATH_MAX_BYTES, &s.path));
    KL_TRY(decode_parts(&r, arena, &s));
    KL_TRY(decode_cols(&r, arena, &s));
    if (format == FORMAT_ENCRYPTED) {
        s.header = kl_read_bytes(&r, KL_CRYPTO_HEADER_BYTES);
    }
    const uint64_t to_tombstone = first_byte & HAS_FIRST_TOMBSTONE ? kl_read_varint(&r) : 0;
    if (r.failed || r.ptr != r.end || to_tombstone > range) {
        return KL_E_CORRUPT;
    }
    s.first_tombstone = s.first_seq + (int64_t)to_tombstone;
    *ret = s;
    return KL_OK;
}
