/* The row codec. The format (version 1) is specified at the top of kv.h, and only this file reads and writes it.
 *
 * Reading has three steps, so that callers pay only for those they need. kl_row_head decodes the first bytes to find
 * the schema version, kl_row_open validates the whole row against that version's layout, and kl_row_get then reads one
 * column by its offset without further checks.
 *
 * In an open view, `fixed` has layout->fixed_size bytes, less the vectors that the row omits. `var_ends` has
 * 4 * layout->n_var bytes, the end offsets do not decrease, and the last one equals var_len, less a tombstone's bitmap
 * of dropped values. kl_row_get therefore stays within the row for any input. Nothing is aligned: every load uses
 * memcpy, and an EMBEDDING is returned as bytes that the caller must copy before using them as floats.
 *
 * These are pure functions that can be called from any thread. A value that does not have its column's type fails an
 * assertion, but row bytes are treated as untrusted input. */
#include "kv/dropped.h"
#include "types/dropped_value.h"

#include <endian.h>
#include <stdlib.h>

#define ROW_FORMAT 1
#define DROPPED_TAG 1 /* precedes the bitmap of dropped values */
#define FLAG_TOMBSTONE 1u
#define FLAG_LINEAGE 2u
#define FLAG_MOVED 4u
#define FLAG_OMITS_NULL_VECTORS 8u
#define KNOWN_FLAGS (FLAG_TOMBSTONE | FLAG_LINEAGE | FLAG_MOVED | FLAG_OMITS_NULL_VECTORS)

/* The host must be little-endian, because an EMBEDDING is returned as raw row bytes, without byte swapping. */
static_assert(__BYTE_ORDER == __LITTLE_ENDIAN, "rows hold little-endian floats");

static bool is_variable(uint8_t repr) { return repr == KL_REPR_TEXT || repr == KL_REPR_BYTES; }

/* Returns the size of a type in the fixed part of a row, or 0 for a variable-length type. */
static uint32_t fixed_width(struct kl_type t) {
    switch (kl_type_repr(t.id)) {
    case KL_REPR_BOOL:
        return 1;
    case KL_REPR_INT16:
        return 2;
    case KL_REPR_INT32:
    case KL_REPR_FLOAT32:
        return 4;
    case KL_REPR_INT64:
    case KL_REPR_FLOAT64:
        return 8;
    case KL_REPR_UUID:
    case KL_REPR_INTERVAL:
    case KL_REPR_DECIMAL:
        return kl_type_has_any_scale(t) ? 17 : 16;
    case KL_REPR_FLOATS:
        return 4u * t.dim;
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
        return 0;
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

void kl_layout_init(struct kl_layout *l, uint32_t schema_version, const struct kl_layout_col *cols, size_t n) {
    KL_ASSERT(n <= KL_ROW_MAX_COLS);
    *l = (struct kl_layout){
        .schema_version = schema_version,
        .n_cols = (uint16_t)n,
        .cols = cols,
        .slots = kl_xcalloc(n + 1, sizeof(*l->slots)),
    };
    for (size_t i = 0; i < n; i++) {
        uint8_t repr = kl_type_repr(cols[i].type.id);
        uint32_t width = fixed_width(cols[i].type);
        l->slots[i] = (struct kl_layout_slot){is_variable(repr) ? l->n_var++ : l->fixed_size, repr};
        l->fixed_size += width;
        if (repr == KL_REPR_FLOATS) {
            l->vectors = l->vectors != NULL ? l->vectors : kl_xcalloc(n - i, sizeof(*l->vectors));
            l->vectors[l->n_vectors++] = (uint16_t)i;
            l->vectors_size += width;
        }
    }
}

void kl_layout_deinit(struct kl_layout *l) {
    free(l->slots);
    free(l->vectors);
    *l = (struct kl_layout){0};
}

/* ---- writing ---- */

static size_t put_varint(char *at, uint64_t v) {
    size_t n = 0;
    for (; v >= 0x80; v >>= 7) {
        at[n++] = (char)(v | 0x80);
    }
    at[n++] = (char)v;
    return n;
}

static size_t encode_head(const struct kl_row_head *head, char at[KL_ROW_HEAD_MAX]) {
    KL_ASSERT(head->seq >= 0);
    KL_ASSERT(head->origin_seq >= 0 && head->origin_seq <= head->seq);
    KL_ASSERT(head->prev_seq >= 0 && head->prev_seq <= head->seq);
    bool lineage = head->origin_seq != head->seq || head->prev_seq != 0;
    at[0] = ROW_FORMAT;
    at[1] = (char)((head->tombstone ? FLAG_TOMBSTONE : 0) | (lineage ? FLAG_LINEAGE : 0) |
                   (head->moved ? FLAG_MOVED : 0) | (head->omits_null_vectors ? FLAG_OMITS_NULL_VECTORS : 0));
    size_t n = 2 + put_varint(at + 2, head->schema_version);
    if (lineage) {
        n += put_varint(at + n, (uint64_t)(head->seq - head->origin_seq));
        n += put_varint(at + n, (uint64_t)(head->seq - head->prev_seq));
    }
    return n;
}

void kl_row_put_head(const struct kl_row_head *head, struct kl_buf *out) {
    char bytes[KL_ROW_HEAD_MAX];
    kl_buf_append(out, bytes, encode_head(head, bytes));
}

static void store_le16(char *at, uint16_t v) {
    v = htole16(v);
    memcpy(at, &v, sizeof(v));
}

static void store_le32(char *at, uint32_t v) {
    v = htole32(v);
    memcpy(at, &v, sizeof(v));
}

static void store_le64(char *at, uint64_t v) {
    v = htole64(v);
    memcpy(at, &v, sizeof(v));
}

static void store_float(char *at, double d) {
    float f = (float)d;
    uint32_t bits;
    memcpy(&bits, &f, sizeof(bits));
    store_le32(at, bits);
}

static void store_double(char *at, double d) {
    uint64_t bits;
    memcpy(&bits, &d, sizeof(bits));
    store_le64(at, bits);
}

/* Stores a non-NULL value of a fixed-size type at `at`, in little-endian order. */
static void put_fixed(char *at, enum kl_repr repr, const struct kl_type *t, const struct kl_val *v) {
    switch (repr) {
    case KL_REPR_BOOL:
        *at = v->b ? 1 : 0;
        return;
    case KL_REPR_INT16:
        KL_ASSERT(v->i == (int16_t)v->i);
        store_le16(at, (uint16_t)v->i);
        return;
    case KL_REPR_INT32:
        KL_ASSERT(v->i == (int32_t)v->i);
        store_le32(at, (uint32_t)v->i);
        return;
    case KL_REPR_INT64:
        store_le64(at, (uint64_t)v->i);
        return;
    case KL_REPR_FLOAT32:
        store_float(at, v->d);
        return;
    case KL_REPR_FLOAT64:
        store_double(at, v->d);
        return;
    case KL_REPR_UUID:
        KL_ASSERT(v->len == 16);
        memcpy(at, v->s, 16);
        return;
    case KL_REPR_DECIMAL:
        if (t->precision == 0) {
            at[16] = (char)v->scale;
        } else {
            KL_ASSERT(v->scale == t->scale);
        }
        store_le64(at, v->dec.lo);
        store_le64(at + 8, (uint64_t)v->dec.hi);
        return;
    case KL_REPR_INTERVAL:
        store_le64(at, (uint64_t)v->iv.us);
        store_le32(at + 8, (uint32_t)v->iv.days);
        store_le32(at + 12, (uint32_t)v->iv.months);
        return;
    case KL_REPR_FLOATS:
        KL_ASSERT(v->len == 4u * t->dim);
        memcpy(at, v->s, v->len);
        return;
    case KL_REPR_TEXT: /* not stored in the fixed part */
    case KL_REPR_BYTES:
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

/* Writes the part of a row that follows the header. The buffer at `at` must have exactly the size of that part.
 * `omitted` is the size of all NULL vectors if the row omits them, and otherwise 0. */
static void put_body(char *at, const struct kl_layout *l, const struct kl_val *vals, uint32_t omitted) {
    char *nulls = at, *fixed = nulls + (l->n_cols + 7) / 8;
    char *ends = fixed + (l->fixed_size - omitted), *var = ends + 4 * l->n_var;
    memset(nulls, 0, (size_t)(ends - nulls));
    uint32_t end = 0, skipped = 0;
    /* Copy these pointers to locals, because the compiler must assume that a write to the row can change the layout. */
    const struct kl_layout_col *cols = l->cols;
    const struct kl_layout_slot *slots = l->slots;
    for (unsigned i = 0, n = l->n_cols; i < n; i++) {
        const struct kl_val *v = &vals[i];
        struct kl_layout_slot slot = slots[i];
        KL_ASSERT(v->null || v->type == cols[i].type.id);
        if (v->null) {
            nulls[i / 8] = (char)(nulls[i / 8] | 1 << i % 8);
        }
        if (!is_variable(slot.repr)) {
            if (!v->null) {
                put_fixed(fixed + (slot.at - skipped), slot.repr, &cols[i].type, v);
            } else if (omitted > 0 && slot.repr == KL_REPR_FLOATS) {
                skipped += fixed_width(cols[i].type);
            }
            continue;
        }
        if (!v->null && v->len > 0) {
            memcpy(var + end, v->s, v->len);
            end += v->len;
        }
        store_le32(ends + 4 * slot.at, end);
    }
}

enum kl_rc kl_row_encode(const struct kl_layout *l, const struct kl_row_head *head, const struct kl_val *vals,
    struct kl_buf *out, struct kl_err *err) {
    KL_ASSERT(head->schema_version == l->schema_version);
    size_t start = out->len;
    uint32_t omitted = 0;
    for (unsigned i = 0; i < l->n_vectors; i++) {
        omitted += vals[l->vectors[i]].null ? fixed_width(l->cols[l->vectors[i]].type) : 0;
    }
    size_t body = (l->n_cols + 7u) / 8 + (size_t)(l->fixed_size - omitted) + 4u * l->n_var;
    for (unsigned i = 0; i < l->n_cols; i++) {
        if (!vals[i].null && is_variable(l->slots[i].repr)) {
            body += vals[i].len;
        }
    }
    struct kl_row_head written = *head;
    written.omits_null_vectors = omitted > 0;
    kl_row_put_head(&written, out);
    size_t total = out->len - start + body;
    if (total > KL_ROW_MAX_BYTES) {
        out->len = start;
        kl_fail(err, KL_E_TOO_LARGE, "row is too large: %zu bytes, the limit is %u", total, KL_ROW_MAX_BYTES);
        kl_err_hint(err, "Store large content in a FILE column, or divide it among several rows.");
        return KL_E_TOO_LARGE;
    }
    if (out->failed || !kl_buf_reserve(out, body)) {
        out->len = start;
        return kl_fail_memory(err);
    }
    put_body(out->data + out->len, l, vals, omitted);
    out->len += body;
    return KL_OK;
}

/* ---- reading ---- */

static uint16_t load_le16(const char *p) {
    uint16_t v;
    memcpy(&v, p, sizeof(v));
    return le16toh(v);
}

static uint32_t load_le32(const char *p) {
    uint32_t v;
    memcpy(&v, p, sizeof(v));
    return le32toh(v);
}

static uint64_t load_le64(const char *p) {
    uint64_t v;
    memcpy(&v, p, sizeof(v));
    return le64toh(v);
}

/* Decodes and validates any row header; this is the slow path of kl_row_split. */
static enum kl_rc decode_head(struct kl_slice row, int64_t seq, struct kl_row_head *ret, struct kl_slice *ret_body) {
    struct kl_reader r;
    kl_reader_init(&r, row);
    uint8_t format = kl_read_u8(&r), flags = kl_read_u8(&r);
    uint64_t version = kl_read_varint(&r), to_origin = 0, to_prev = (uint64_t)seq;
    if (flags & FLAG_LINEAGE) {
        to_origin = kl_read_varint(&r);
        to_prev = kl_read_varint(&r);
    }
    if (r.failed || format != ROW_FORMAT || (flags & ~KNOWN_FLAGS) || version > UINT32_MAX || seq < 0 ||
        to_origin > (uint64_t)seq || to_prev > (uint64_t)seq) {
        return KL_E_CORRUPT;
    }
    *ret = (struct kl_row_head){
        .schema_version = (uint32_t)version,
        .tombstone = flags & FLAG_TOMBSTONE,
        .moved = flags & FLAG_MOVED,
        .omits_null_vectors = flags & FLAG_OMITS_NULL_VECTORS,
        .seq = seq,
        .origin_seq = seq - (int64_t)to_origin,
        .prev_seq = seq - (int64_t)to_prev,
    };
    *ret_body = kl_slice(r.ptr, (size_t)(r.end - r.ptr));
    return KL_OK;
}

enum kl_rc kl_row_split(struct kl_slice row, int64_t seq, struct kl_row_head *ret, struct kl_slice *ret_body) {
    /* Fast path for most rows: never updated, and a schema version below 128. */
    if (row.len < 3 || row.ptr[0] != ROW_FORMAT || row.ptr[1] != 0 || row.ptr[2] < 0 || seq < 0) {
        return decode_head(row, seq, ret, ret_body);
    }
    *ret = (struct kl_row_head){.schema_version = (uint8_t)row.ptr[2], .seq = seq, .origin_seq = seq};
    *ret_body = kl_slice(row.ptr + 3, row.len - 3);
    return KL_OK;
}

enum kl_rc kl_row_head(struct kl_slice row, int64_t seq, struct kl_row_head *ret) {
    struct kl_slice body;
    return kl_row_split(row, seq, ret, &body);
}

struct kl_slice kl_row_resolve_seqs(struct kl_slice row, int64_t seq, const struct kl_snowflake_block *seqs,
    char head[KL_ROW_HEAD_MAX], struct kl_slice *ret_body) {
    struct kl_row_head h;
    enum kl_rc rc = kl_row_split(row, seq, &h, ret_body);
    KL_ASSERT(rc == KL_OK);
    h.seq = kl_seq_resolve(h.seq, seqs);
    h.origin_seq = kl_seq_resolve(h.origin_seq, seqs);
    h.prev_seq = kl_seq_resolve(h.prev_seq, seqs);
    return kl_slice(head, encode_head(&h, head));
}

static bool offsets_are_valid(const struct kl_row_view *v) {
    uint32_t last = 0;
    for (unsigned i = 0; i < v->layout->n_var; i++) {
        uint32_t end = load_le32(v->var_ends + 4 * i);
        if (end < last) {
            return false;
        }
        last = end;
    }
    size_t with_bitmap = last + 1 + kl_row_bitmap_bytes(v->layout->n_cols);
    return last == v->var_len || (v->head.tombstone && with_bitmap == v->var_len && v->var[last] == DROPPED_TAG);
}

static bool is_null(const char *nulls, unsigned index) { return nulls[index / 8] >> index % 8 & 1; }

/* Returns the size of the NULL vectors that precede the column at position `end`. */
static uint32_t null_vectors_size(const struct kl_layout *l, const char *nulls, unsigned end) {
    uint32_t size = 0;
    for (unsigned i = 0; i < l->n_vectors && l->vectors[i] < end; i++) {
        size += is_null(nulls, l->vectors[i]) ? 4u * l->cols[l->vectors[i]].type.dim : 0;
    }
    return size;
}

enum kl_rc kl_row_open_body(
    const struct kl_layout *l, const struct kl_row_head *head, struct kl_slice body, struct kl_row_view *ret) {
    size_t nulls = (l->n_cols + 7u) / 8, ends = 4u * l->n_var;
    size_t max_bytes = KL_ROW_MAX_BYTES + (head->tombstone ? 1 + nulls : 0);
    if (body.len > max_bytes || head->schema_version != l->schema_version || body.len < nulls) {
        return KL_E_CORRUPT;
    }
    size_t fixed = l->fixed_size - (head->omits_null_vectors ? null_vectors_size(l, body.ptr, l->n_cols) : 0);
    if (body.len < nulls + fixed + ends) {
        return KL_E_CORRUPT;
    }
    ret->layout = l;
    ret->head = *head;
    ret->nulls = body.ptr;
    ret->fixed = ret->nulls + nulls;
    ret->var_ends = ret->fixed + fixed;
    ret->var = ret->var_ends + ends;
    ret->var_len = (uint32_t)(body.ptr + body.len - ret->var);
    return offsets_are_valid(ret) ? KL_OK : KL_E_CORRUPT;
}

enum kl_rc kl_row_open(const struct kl_layout *l, struct kl_slice row, int64_t seq, struct kl_row_view *ret) {
    struct kl_row_head head;
    struct kl_slice body;
    struct kl_row_view v;
    KL_TRY(kl_row_split(row, seq, &head, &body));
    KL_TRY(kl_row_open_body(l, &head, body, &v));
    *ret = v;
    return KL_OK;
}

static void get_variable(const struct kl_row_view *v, unsigned index, struct kl_val *ret) {
    uint32_t start = index > 0 ? load_le32(v->var_ends + 4 * (index - 1)) : 0;
    ret->len = load_le32(v->var_ends + 4 * index) - start;
    ret->s = v->var + start;
}

static double load_float(const char *p) {
    uint32_t bits = load_le32(p);
    float f;
    memcpy(&f, &bits, sizeof(f));
    return f;
}

static double load_double(const char *p) {
    uint64_t bits = load_le64(p);
    double d;
    memcpy(&d, &bits, sizeof(d));
    return d;
}

void kl_row_get(const struct kl_row_view *v, unsigned index, struct kl_val *ret) {
    KL_ASSERT(index < v->layout->n_cols);
    struct kl_type t = v->layout->cols[index].type;
    struct kl_layout_slot slot = v->layout->slots[index];
    *ret = (struct kl_val){.type = t.id};
    if (is_null(v->nulls, index)) {
        ret->null = true;
        return;
    }
    if (v->head.omits_null_vectors && !is_variable(slot.repr)) {
        slot.at -= null_vectors_size(v->layout, v->nulls, index);
    }
    const char *at = v->fixed + slot.at; /* unused for a variable-length column */
    switch ((enum kl_repr)slot.repr) {
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
        get_variable(v, slot.at, ret);
        return;
    case KL_REPR_BOOL:
        ret->b = *at != 0;
        return;
    case KL_REPR_INT16:
        ret->i = (int16_t)load_le16(at);
        return;
    case KL_REPR_INT32:
        ret->i = (int32_t)load_le32(at);
        return;
    case KL_REPR_INT64:
        ret->i = (int64_t)load_le64(at);
        return;
    case KL_REPR_FLOAT32:
        ret->d = load_float(at);
        return;
    case KL_REPR_FLOAT64:
        ret->d = load_double(at);
        return;
    case KL_REPR_UUID:
    case KL_REPR_FLOATS:
        ret->s = at;
        ret->len = slot.repr == KL_REPR_UUID ? 16 : 4u * t.dim;
        return;
    case KL_REPR_DECIMAL:
        ret->scale = t.precision == 0 ? KL_MIN((uint8_t)at[16], (uint8_t)38) : t.scale;
        ret->dec.lo = load_le64(at);
        ret->dec.hi = (int64_t)load_le64(at + 8);
        return;
    case KL_REPR_INTERVAL:
        ret->iv.us = (int64_t)load_le64(at);
        ret->iv.days = (int32_t)load_le32(at + 8);
        ret->iv.months = (int32_t)load_le32(at + 12);
        return;
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

/* ---- tombstones ---- */

enum kl_rc kl_row_to_tombstone(
    struct kl_slice row, const struct kl_row_head *old_head, int64_t seq, struct kl_buf *out) {
    struct kl_row_head stored;
    struct kl_slice body;
    KL_TRY(kl_row_split(row, old_head->seq, &stored, &body));
    KL_ASSERT(seq > old_head->seq);
    if (stored.tombstone) {
        return KL_E_CORRUPT;
    }
    struct kl_row_head head = {
        .schema_version = stored.schema_version,
        .tombstone = true,
        .moved = old_head->moved,
        .omits_null_vectors = stored.omits_null_vectors,
        .seq = seq,
        .origin_seq = stored.origin_seq,
        .prev_seq = stored.seq,
    };
    size_t start = out->len;
    kl_row_put_head(&head, out);
    kl_buf_slice(out, body);
    if (out->failed) {
        out->len = start;
        return KL_E_NOMEM;
    }
    return KL_OK;
}

struct kl_slice kl_row_dropped_bitmap(const struct kl_val *vals, size_t n_cols, char buf[KL_ROW_MAX_COLS / 8]) {
    KL_ASSERT(n_cols <= KL_ROW_MAX_COLS);
    memset(buf, 0, kl_row_bitmap_bytes(n_cols));
    for (size_t i = 0; i < n_cols; i++) {
        buf[i / 8] = (char)(buf[i / 8] | kl_val_is_dropped(&vals[i]) << i % 8);
    }
    return kl_slice(buf, kl_row_bitmap_bytes(n_cols));
}

void kl_row_put_dropped(struct kl_slice bitmap, struct kl_buf *out) {
    kl_buf_u8(out, DROPPED_TAG);
    kl_buf_slice(out, bitmap);
}

bool kl_row_get_dropped(const struct kl_row_view *v, unsigned index, bool *ret) {
    KL_ASSERT(index < v->layout->n_cols);
    uint32_t end = v->layout->n_var > 0 ? load_le32(v->var_ends + 4 * (v->layout->n_var - 1)) : 0;
    if (end == v->var_len) {
        return false;
    }
    *ret = is_null(v->var + end + 1, index);
    return true;
}
