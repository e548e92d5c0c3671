/* Decodes the values of one column of a row group from its Parquet pages.
 *
 * It supports only what DuckDB writes with the options in write.c: version 1 data pages, ZSTD compression, optional
 * (nullable) columns, and either one compact encoding per type or PLAIN.
 *
 *   page:    Thrift header | ZSTD-compressed: [repetition levels, for an embedding] definition levels, values
 *   levels:  u32 length | run-length encoded and bit-packed runs
 *
 * A definition level of 0 means that the value is NULL and is not stored. An embedding of n floats has n levels, and
 * the first one in a row has repetition level 0. A NULL embedding has a single level, or n levels in older files.
 *
 * The input may be corrupt despite its checksum, so every length is checked against the available bytes.
 * Specification: https://github.com/apache/parquet-format/blob/master/Encodings.md */
#include "parquet/internal.h"
#include "types/conform.h"

#include <endian.h>

enum { PLAIN = 0, DELTA_BINARY_PACKED = 5, DELTA_LENGTH_BYTE_ARRAY = 6, BYTE_STREAM_SPLIT = 9 };
enum { BOOLEAN, INT32, INT64, INT96, FLOAT, DOUBLE, BYTE_ARRAY, FIXED_LEN_BYTE_ARRAY };
#define DATA_PAGE 0
#define SLACK 16 /* padding after a decompressed page, because bit-packed numbers are read eight bytes at a time */

/* The non-NULL values of a page. */
struct values {
    size_t n;
    /* The values of an integer column; for a byte array column, 0 followed by the end offset of each value. */
    int64_t *numbers;
    const char *bytes; /* values of all other types; byte arrays are concatenated */
};

unsigned kl_parquet__physical(struct kl_type t) {
    switch (kl_type_repr(t.id)) {
    case KL_REPR_BOOL:
        return BOOLEAN;
    case KL_REPR_INT16:
    case KL_REPR_INT32:
        return INT32;
    case KL_REPR_INT64:
        return INT64;
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOATS:
        return FLOAT;
    case KL_REPR_FLOAT64:
        return DOUBLE;
    case KL_REPR_DECIMAL:
        if (kl_type_has_any_scale(t)) {
            return BYTE_ARRAY; /* Parquet has no scale per value, so the file holds text. */
        }
        if (t.precision <= 9) {
            return INT32;
        }
        return t.precision <= 18 ? INT64 : FIXED_LEN_BYTE_ARRAY;
    case KL_REPR_UUID:
        return FIXED_LEN_BYTE_ARRAY;
    case KL_REPR_INTERVAL:
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
        return BYTE_ARRAY;
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

/* ---- levels and encodings ---- */

/* Decodes n repetition or definition levels of `width` bits (1 or 2) into `out`. Returns false if the data is
 * malformed. */
static bool read_levels(struct kl_reader *page, unsigned width, uint8_t *out, size_t n) {
    struct kl_reader r;
    kl_reader_init(&r, kl_read_bytes(page, kl_read_le32(page)));
    for (size_t i = 0; i < n && !r.failed;) {
        uint64_t head = kl_read_varint(&r), count = head >> 1;
        if (count == 0 || count > UINT32_MAX) {
            return false;
        }
        if (head & 1) { /* bit-packed run: groups of eight levels, the last of which may be padded */
            struct kl_slice packed = kl_read_bytes(&r, count * width);
            for (size_t bit = 0; i < n && bit < packed.len * 8; bit += width) {
                out[i++] = (uint8_t)packed.ptr[bit / 8] >> bit % 8 & ((1 << width) - 1);
            }
        } else {
            uint8_t level = kl_read_u8(&r);
            count = KL_MIN(count, n - i);
            memset(out + i, level, count);
            i += count;
        }
    }
    return !r.failed && !page->failed;
}

/* Returns the `width`-bit number that starts at bit offset `bit` of p. */
static inline uint64_t bits_at(const char *p, size_t bit, unsigned width) {
    uint64_t low;
    unsigned shift = bit % 8;
    memcpy(&low, p + bit / 8, sizeof(low));
    low = le64toh(low) >> shift;
    if (width + shift > 64) {
        low |= (uint64_t)(uint8_t)p[bit / 8 + 8] << (64 - shift);
    }
    return width == 64 ? low : low & ((UINT64_C(1) << width) - 1);
}

static uint64_t unzigzag(uint64_t v) { return v >> 1 ^ (0 - (v & 1)); }

/* Decodes n integers in the DELTA_BINARY_PACKED encoding: differences between consecutive values, minus the block's
 * smallest difference, bit-packed in miniblocks. */
static bool read_deltas(struct kl_reader *r, int64_t *out, size_t n) {
    uint64_t block = kl_read_varint(r), minis = kl_read_varint(r), total = kl_read_varint(r);
    uint64_t last = unzigzag(kl_read_varint(r));
    if (r->failed || total != n || minis == 0 || minis > block || block > (1 << 20)) {
        return false;
    }
    size_t each = block / minis;
    out[0] = (int64_t)last;
    for (size_t i = 1; i < n;) {
        uint64_t smallest = unzigzag(kl_read_varint(r));
        struct kl_slice widths = kl_read_bytes(r, minis);
        for (size_t m = 0; m < minis && i < n && !r->failed; m++) {
            unsigned width = (uint8_t)widths.ptr[m];
            struct kl_slice packed = kl_read_bytes(r, width <= 64 ? each * width / 8 : SIZE_MAX);
            for (size_t k = 0; k < each && i < n && !r->failed; k++) {
                last += smallest + bits_at(packed.ptr, k * width, width);
                out[i++] = (int64_t)last;
            }
        }
        if (r->failed) {
            return false;
        }
    }
    return true;
}

/* Decodes the DELTA_LENGTH_BYTE_ARRAY encoding: delta-encoded lengths, followed by the concatenated bytes. */
static bool read_byte_arrays(struct kl_reader *r, struct values *v) {
    v->numbers[0] = 0;
    if (!read_deltas(r, v->numbers + 1, v->n)) {
        return false;
    }
    int64_t end = 0, available = r->end - r->ptr;
    for (size_t i = 1; i <= v->n; i++) {
        if (v->numbers[i] < 0 || v->numbers[i] > available - end) {
            return false;
        }
        v->numbers[i] = end += v->numbers[i];
    }
    v->bytes = r->ptr;
    return true;
}

/* Decodes the BYTE_STREAM_SPLIT encoding, which stores the first bytes of all values, then all second bytes, and so
 * on. */
static bool read_split(struct kl_reader *r, struct values *v, size_t size, struct kl_arena *arena) {
    struct kl_slice split = kl_read_bytes(r, v->n * size);
    char *joined = r->failed ? NULL : kl_arena_alloc(arena, split.len);
    if (!joined) {
        return false;
    }
    for (size_t byte = 0; byte < size; byte++) {
        for (size_t i = 0; i < v->n; i++) {
            joined[i * size + byte] = split.ptr[byte * v->n + i];
        }
    }
    v->bytes = joined;
    return true;
}

/* Decodes PLAIN integers of `size` bytes. */
static bool read_plain_integers(struct kl_reader *r, struct values *v, size_t size) {
    for (size_t i = 0; i < v->n; i++) {
        v->numbers[i] = size == sizeof(int32_t) ? (int32_t)kl_read_le32(r) : (int64_t)kl_read_le64(r);
    }
    return !r->failed;
}

/* Decodes PLAIN byte arrays, each of which follows its length. Concatenates them in the decompressed page. */
static bool read_plain_byte_arrays(struct kl_reader *r, struct values *v) {
    char *joined = (char *)r->ptr;
    v->numbers[0] = 0;
    for (size_t i = 0; i < v->n; i++) {
        const struct kl_slice bytes = kl_read_bytes(r, kl_read_le32(r));
        if (r->failed) {
            return false;
        }
        memmove(joined + v->numbers[i], bytes.ptr, bytes.len);
        v->numbers[i + 1] = v->numbers[i] + (int64_t)bytes.len;
    }
    v->bytes = joined;
    return true;
}

/* Decodes the v->n non-NULL values of a page. Returns false if the data is malformed or the encoding is not one that is
 * expected for the physical type. */
static bool read_values(
    struct kl_reader *r, unsigned physical, uint64_t encoding, struct values *v, struct kl_arena *arena) {
    if (v->n == 0) {
        return true;
    }
    switch (physical) {
    case INT32:
    case INT64:
        if (encoding == PLAIN) {
            return read_plain_integers(r, v, physical == INT32 ? 4 : 8);
        }
        return encoding == DELTA_BINARY_PACKED && read_deltas(r, v->numbers, v->n);
    case BYTE_ARRAY:
        if (encoding == PLAIN) {
            return read_plain_byte_arrays(r, v);
        }
        return encoding == DELTA_LENGTH_BYTE_ARRAY && read_byte_arrays(r, v);
    case FLOAT:
    case DOUBLE:
        if (encoding == PLAIN) {
            v->bytes = kl_read_bytes(r, v->n * (physical == FLOAT ? 4 : 8)).ptr;
            return !r->failed;
        }
        return encoding == BYTE_STREAM_SPLIT && read_split(r, v, physical == FLOAT ? 4 : 8, arena);
    default:
        v->bytes = kl_read_bytes(r, physical == BOOLEAN ? (v->n + 7) / 8 : v->n * 16).ptr;
        return encoding == PLAIN && !r->failed;
    }
}

/* ---- values ---- */

static __int128 big_endian(const char *p) {
    uint64_t half[2];
    memcpy(half, p, sizeof(half));
    return (__int128)((unsigned __int128)be64toh(half[0]) << 64 | be64toh(half[1]));
}

/* Returns non-NULL value i of a page. The result may point into the decompressed page or other arena memory. */
static struct kl_val value_at(struct kl_type t, const struct values *v, size_t i) {
    float f;
    double d;
    switch (kl_type_repr(t.id)) {
    case KL_REPR_BOOL:
        return kl_val_bool((uint8_t)v->bytes[i / 8] >> i % 8 & 1);
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        return kl_val_int(t.id, v->numbers[i]);
    case KL_REPR_FLOAT32:
        memcpy(&f, v->bytes + i * sizeof(f), sizeof(f));
        return (struct kl_val){.type = t.id, .d = (double)f};
    case KL_REPR_FLOAT64:
        memcpy(&d, v->bytes + i * sizeof(d), sizeof(d));
        return kl_val_double(d);
    case KL_REPR_DECIMAL:
        return kl_val_decimal(t.precision <= 18 ? v->numbers[i] : big_endian(v->bytes + i * 16), t.scale);
    case KL_REPR_UUID:
        return kl_val_str(t.id, kl_slice(v->bytes + i * 16, 16));
    case KL_REPR_FLOATS:
        return kl_val_str(t.id, kl_slice(v->bytes + i * sizeof(f), t.dim * sizeof(f)));
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
        return kl_val_str(t.id, kl_slice(v->bytes + v->numbers[i], (size_t)(v->numbers[i + 1] - v->numbers[i])));
    case KL_REPR_INTERVAL: /* read_page parses its text */
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

/* Stores all values of a page without NULLs, and returns true, if they are integers or strings. These types are the
 * most common ones, and a loop without a dispatch per value is several times as fast. */
static bool fill_plain(struct kl_type t, const struct values *v, struct kl_val *out) {
    switch (kl_type_repr(t.id)) {
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        for (size_t i = 0; i < v->n; i++) {
            out[i] = kl_val_int(t.id, v->numbers[i]);
        }
        return true;
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
        for (size_t i = 0; i < v->n; i++) {
            out[i] = kl_val_str(t.id, kl_slice(v->bytes + v->numbers[i], (size_t)(v->numbers[i + 1] - v->numbers[i])));
        }
        return true;
    default:
        return false;
    }
}

/* ---- pages ---- */

struct header {
    uint64_t bytes, packed_bytes, n_levels, encoding;
};

/* Parses a page header and advances r past it. Returns false if the header is malformed or is not that of a data
 * page. */
static bool read_header(struct kl_reader *r, struct header *ret) {
    struct kl_thrift_field header = {0}, data = {0};
    struct kl_reader in = *r;
    kl_thrift__enter(&in, &header, 1, KL_THRIFT_I32);
    bool is_data = kl_thrift__size(&in) == DATA_PAGE;
    kl_thrift__enter(&in, &header, 2, KL_THRIFT_I32);
    ret->bytes = kl_thrift__size(&in);
    kl_thrift__enter(&in, &header, 3, KL_THRIFT_I32);
    ret->packed_bytes = kl_thrift__size(&in);
    kl_thrift__enter(&in, &header, 5, KL_THRIFT_STRUCT);
    kl_thrift__enter(&in, &data, 1, KL_THRIFT_I32);
    ret->n_levels = kl_thrift__size(&in);
    kl_thrift__enter(&in, &data, 2, KL_THRIFT_I32);
    ret->encoding = kl_thrift__size(&in);
    kl_thrift__skip(r, KL_THRIFT_STRUCT);
    return is_data && !in.failed && !r->failed;
}

static bool decompress_page(
    struct kl_reader *r, const struct header *h, struct kl_arena *arena, struct kl_reader *ret) {
    struct kl_slice packed = kl_read_bytes(r, h->packed_bytes);
    char *page = r->failed || h->bytes > INT32_MAX ? NULL : kl_arena_alloc(arena, h->bytes + SLACK);
    if (!page || ZSTD_decompressDCtx(kl_parquet__decompressor(), page, h->bytes, packed.ptr, packed.len) != h->bytes) {
        return false;
    }
    memset(page + h->bytes, 0, SLACK);
    kl_reader_init(ret, kl_slice(page, h->bytes));
    return true;
}

/* Compacts the definition levels of an embedding column to the first level of each row. Returns the number of rows. */
static size_t keep_first(const uint8_t *repetition, uint8_t *levels, size_t n) {
    size_t rows = 0;
    for (size_t i = 0; i < n; i++) {
        levels[rows] = repetition[i] == 0 ? levels[i] : levels[rows];
        rows += repetition[i] == 0;
    }
    return rows;
}

/* Decodes a page's levels into one definition level per row, which is nonzero if the row has a value. Sets *ret_values
 * to the number of physical values in the page. */
static bool read_rows(struct kl_reader *page, const struct kl_parquet__column *c, size_t n_levels,
    struct kl_arena *arena, uint8_t **ret_levels, size_t *ret_rows, size_t *ret_values) {
    bool floats = c->type.id == KL_T_EMBEDDING;
    uint8_t *levels = kl_arena_alloc(arena, n_levels);
    uint8_t *repetition = floats ? kl_arena_alloc(arena, n_levels) : levels;
    if (!levels || !repetition || (floats && !read_levels(page, 1, repetition, n_levels)) ||
        !read_levels(page, floats ? 2 : 1, levels, n_levels)) {
        return false;
    }
    *ret_values = 0;
    for (size_t i = 0; i < n_levels; i++) {
        *ret_values += levels[i] != 0;
    }
    *ret_levels = levels;
    *ret_rows = floats ? keep_first(repetition, levels, n_levels) : n_levels;
    return true;
}

/* Decodes one page into c->vals, starting at row `first`, and sets *ret_rows to its number of rows. Returns false if
 * the page is malformed. */
static bool read_page(
    const struct kl_parquet__column *c, struct kl_reader *r, size_t first, size_t *ret_rows, struct kl_arena *arena) {
    size_t each = c->type.id == KL_T_EMBEDDING ? c->type.dim : 1; /* physical values per non-NULL row */
    size_t rows, at = 0;
    struct header h;
    struct kl_reader page;
    struct values v = {0};
    uint8_t *levels;
    if (!read_header(r, &h) || h.n_levels == 0 || h.n_levels / each > c->n_rows - first ||
        !decompress_page(r, &h, arena, &page) || !read_rows(&page, c, h.n_levels, arena, &levels, &rows, &v.n) ||
        rows > c->n_rows - first) {
        return false;
    }
    v.numbers = KL_ARENA_ARRAY(arena, int64_t, rows + 1);
    if (!v.numbers || !read_values(&page, kl_parquet__physical(c->type), h.encoding, &v, arena)) {
        return false;
    }
    bool is_text = kl_type_is_archived_as_text(c->type);
    if (v.n == rows && !is_text && fill_plain(c->type, &v, c->vals + first)) {
        *ret_rows = rows;
        return true;
    }
    for (size_t i = 0; i < rows; i++) {
        if (levels[i] == 0 || v.n - at < each) {
            c->vals[first + i] = kl_val_null(c->type.id);
            continue;
        }
        if (is_text) {
            const struct kl_val text = value_at(KL_TYPE(TEXT), &v, at);
            if (kl_val_parse(kl_type_unmodified(c->type), kl_val_slice(&text), arena, &c->vals[first + i], NULL) !=
                KL_OK) {
                return false;
            }
        } else {
            c->vals[first + i] = value_at(c->type, &v, at);
        }
        at += each;
    }
    *ret_rows = rows;
    return at == v.n;
}

bool kl_parquet__read_column(const struct kl_parquet__column *c, struct kl_slice pages, struct kl_arena *arena) {
    struct kl_reader r;
    size_t rows = 0;
    kl_reader_init(&r, pages);
    for (size_t first = 0; first < c->n_rows; first += rows) {
        if (!read_page(c, &r, first, &rows, arena)) {
            return false;
        }
    }
    return r.ptr == r.end;
}
