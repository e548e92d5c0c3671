/* Encodes primary keys and index entries as bytes whose memcmp order is the order of the values.
 *
 * The encoding depends on the in-memory representation (enum kl_repr):
 *
 *   BOOL                1 byte, 0 or 1
 *   INT16 INT32 INT64   2, 4, 8 bytes big-endian, sign bit flipped
 *   FLOAT32 FLOAT64     4, 8 bytes big-endian IEEE bits; sign bit flipped if positive, all bits if negative
 *   DECIMAL             16 bytes big-endian unscaled value, sign bit flipped (a column has one scale),
 *                       or the 32 bytes of kl_dec_key if the column has no precision
 *   INTERVAL            16 bytes big-endian kl_interval_span, sign bit flipped
 *   UUID                its 16 bytes
 *   TEXT BYTES          0x00 escaped as 0x00 0xff, terminated by 0x00 0x00
 *
 * The parts of a composite key are concatenated. Each part has either a fixed size or a terminator that sorts before
 * any content, so earlier parts take precedence and no encoded part is a prefix of another. Equal values have equal
 * bytes: -0 is encoded as 0, and all NaNs are encoded as one NaN that sorts after every other value.
 *
 * A column of an index entry is the byte 1 followed by the value as above, or the byte 2 for NULL, which sorts after
 * every value. The encoding of the leading columns is therefore a prefix of the encoding of all columns.
 *
 * These are pure functions that can be called from any thread. */
#include "base/format.h"
#include "kv/key_decode.h"

static void put_float(struct kl_buf *out, double value) {
    float f = value == 0 ? 0.0f : (float)value;
    uint32_t bits = 0x7fc00000u;
    if (f == f) {
        memcpy(&bits, &f, sizeof(bits));
    }
    kl_buf_be32(out, (bits & 0x80000000u) ? ~bits : bits ^ 0x80000000u);
}

static void put_double(struct kl_buf *out, double value) {
    double d = value == 0 ? 0.0 : value;
    uint64_t bits = 0x7ff8000000000000u;
    if (d == d) {
        memcpy(&bits, &d, sizeof(bits));
    }
    kl_buf_be64(out, (bits >> 63) ? ~bits : bits ^ (1ull << 63));
}

static void put_int128(struct kl_buf *out, __int128 value) {
    kl_buf_be64(out, (uint64_t)(value >> 64) ^ (1ull << 63));
    kl_buf_be64(out, (uint64_t)value);
}

static void put_escaped(struct kl_buf *out, struct kl_slice s) {
    while (s.len > 0) {
        const char *zero = memchr(s.ptr, 0, s.len);
        size_t n = zero ? (size_t)(zero - s.ptr) : s.len;
        kl_buf_append(out, s.ptr, n);
        if (zero) {
            kl_buf_append(out, "\0\xff", 2);
            n++;
        }
        s = kl_slice_from(s, n);
    }
    kl_buf_append(out, "\0\0", 2);
}

/* Appends the order-preserving encoding of a non-NULL value whose type is allowed in keys. */
static void put_value(struct kl_buf *out, const struct kl_val *v) {
    switch (kl_type_repr(v->type)) {
    case KL_REPR_BOOL:
        kl_buf_u8(out, v->b ? 1 : 0);
        return;
    case KL_REPR_INT16:
        KL_ASSERT(v->i == (int16_t)v->i);
        kl_buf_be16(out, (uint16_t)((uint16_t)v->i ^ 0x8000u));
        return;
    case KL_REPR_INT32:
        KL_ASSERT(v->i == (int32_t)v->i);
        kl_buf_be32(out, (uint32_t)v->i ^ 0x80000000u);
        return;
    case KL_REPR_INT64:
        kl_buf_be64(out, (uint64_t)v->i ^ (1ull << 63));
        return;
    case KL_REPR_FLOAT32:
        put_float(out, v->d);
        return;
    case KL_REPR_FLOAT64:
        put_double(out, v->d);
        return;
    case KL_REPR_DECIMAL:
        put_int128(out, kl_val_dec(v));
        return;
    case KL_REPR_INTERVAL:
        put_int128(out, kl_interval_span(v->iv));
        return;
    case KL_REPR_UUID:
        KL_ASSERT(v->len == 16);
        kl_buf_append(out, v->s, 16);
        return;
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
        put_escaped(out, kl_val_slice(v));
        return;
    case KL_REPR_FLOATS: /* not allowed in keys */
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

/* The differences between primary keys and index entries: error wording, size limit and NULL handling. */
struct key_kind {
    const char *name, *type_error;
    size_t suffix_bytes; /* the space that follows the values in the key */
    bool nulls;          /* values may be NULL, and each starts with a tag byte */
};
static const struct key_kind primary_key = {"primary key", "cannot be part of a primary key", 0, false};
static const struct key_kind index_entry = {"index entry", "cannot be indexed", sizeof(int64_t), true};

enum { TAG_VALUE = 1, TAG_NULL = 2 };

static size_t max_bytes(const struct key_kind *p) {
    constexpr size_t max_of_format_28 = 1024;
    return (KL_WRITES(KL_FORMAT_0_4) ? KL_PK_MAX : max_of_format_28) - p->suffix_bytes;
}

static enum kl_rc too_long(const struct key_kind *p, struct kl_err *err) {
    return kl_fail(err, KL_E_TOO_LARGE, "%s is too long: the limit is %zu bytes", p->name, max_bytes(p));
}

static enum kl_rc check_type(const struct key_kind *p, const struct kl_val *v, struct kl_err *err) {
    if (kl_type_ops(v->type)->is_key) {
        return KL_OK;
    }
    struct kl_buf name = {0};
    kl_type_sql_name((struct kl_type){.id = v->type}, &name);
    enum kl_rc rc = kl_fail(err, KL_E_TYPE, "type %.*s %s", KL_FMT(kl_buf_view(&name)), p->type_error);
    kl_buf_deinit(&name);
    return rc;
}

/* Appends one key column, with a tag byte if NULLs are allowed. Fails if the value's type or length is not allowed. */
static enum kl_rc encode_value(
    const struct key_kind *p, const struct kl_val *v, bool has_any_scale, struct kl_buf *out, struct kl_err *err) {
    if (p->nulls) {
        kl_buf_u8(out, v->null ? TAG_NULL : TAG_VALUE);
    }
    if (v->null) { /* statements with a NULL key are rejected earlier, but a corrupt row can contain one */
        return p->nulls ? KL_OK : kl_fail(err, KL_E_CORRUPT, "a row has NULL in its primary key");
    }
    KL_TRY(check_type(p, v, err));
    /* Check the length first, so that a huge string does not grow the buffer only to be rejected. */
    if (kl_type_is_varlen(v->type) && v->len > max_bytes(p)) {
        return too_long(p, err);
    }
    if (has_any_scale) {
        char key[KL_DEC_KEY_BYTES];
        KL_ASSERT(v->type == KL_T_DECIMAL);
        kl_dec_key(kl_val_dec(v), v->scale, key);
        kl_buf_append(out, key, sizeof(key));
    } else {
        put_value(out, v);
    }
    return KL_OK;
}

/* Returns the error for a buffer that has failed. Many callers' buffers hold only the longest valid key, so this
 * measures the key in a buffer of its own to distinguish that from a lack of memory. */
static enum kl_rc explain_failed_buffer(
    const struct key_kind *p, const struct kl_val *vals, size_t n, uint32_t any_scale, struct kl_err *err) {
    char storage[KL_PK_MAX + 1];
    struct kl_buf key = kl_buf_on(storage, max_bytes(p) + 1);
    for (size_t i = 0; i < n; i++, any_scale >>= 1) {
        KL_TRY(encode_value(p, &vals[i], any_scale & 1, &key, err));
    }
    return key.failed ? too_long(p, err) : kl_fail(err, KL_E_NOMEM, "out of memory for a %s", p->name);
}

/* Appends the encoding of n key columns and enforces the size limit. On an error, `out` keeps its original length. */
static enum kl_rc encode_values(const struct key_kind *p, const struct kl_val *vals, size_t n, uint32_t any_scale,
    struct kl_buf *out, struct kl_err *err) {
    size_t start = out->len;
    uint32_t scales = any_scale;
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; i < n && rc == KL_OK; i++, scales >>= 1) {
        rc = encode_value(p, &vals[i], scales & 1, out, err);
        if (rc == KL_OK && out->failed) {
            rc = explain_failed_buffer(p, vals, n, any_scale, err);
        }
        if (rc == KL_OK && out->len - start > max_bytes(p)) {
            rc = too_long(p, err);
        }
    }
    if (rc != KL_OK) {
        out->len = start;
    }
    return rc;
}

enum kl_rc kl_pk_encode(
    const struct kl_val *vals, size_t n, uint32_t any_scale, struct kl_buf *out, struct kl_err *err) {
    return encode_values(&primary_key, vals, n, any_scale, out, err);
}

enum kl_rc kl_index_encode(
    const struct kl_val *vals, size_t n, uint32_t any_scale, struct kl_buf *out, struct kl_err *err) {
    return encode_values(&index_entry, vals, n, any_scale, out, err);
}

/* ---- decoding ---- */

bool kl_key_is_decodable(enum kl_type_id type) {
    enum kl_repr r = kl_type_repr(type);
    return r == KL_REPR_BOOL || r == KL_REPR_INT16 || r == KL_REPR_INT32 || r == KL_REPR_INT64 || r == KL_REPR_UUID ||
           r == KL_REPR_TEXT;
}

bool kl_key_decode(struct kl_reader *key, bool is_primary, enum kl_type_id type, struct kl_val *ret) {
    *ret = (struct kl_val){.type = type, .null = !is_primary && kl_read_u8(key) == TAG_NULL};
    if (ret->null) {
        return true;
    }
    switch (kl_type_repr(type)) {
    case KL_REPR_BOOL:
        ret->b = kl_read_u8(key) != 0;
        break;
    case KL_REPR_INT16:
        ret->i = (int16_t)(kl_read_be16(key) ^ 0x8000u);
        break;
    case KL_REPR_INT32:
        ret->i = (int32_t)(kl_read_be32(key) ^ 0x80000000u);
        break;
    case KL_REPR_INT64:
        ret->i = (int64_t)(kl_read_be64(key) ^ (1ull << 63));
        break;
    case KL_REPR_UUID:
        ret->len = 16;
        ret->s = kl_read_bytes(key, ret->len).ptr;
        break;
    case KL_REPR_TEXT:
        ret->len = (uint32_t)strnlen(key->ptr, (size_t)(key->end - key->ptr));
        ret->s = kl_read_bytes(key, ret->len).ptr;
        return kl_read_be16(key) == 0 && !key->failed;
    default:
        KL_UNREACHABLE();
    }
    return !key->failed;
}
