/* The types and encoding of arrays. See array.h for the format, and array_text.c for the conversions. */
#include "types/array.h"
#include "types/internal.h"
#include "types/wide_decimal.h"

#define HEADER_BYTES(dimensions) (2 + 8 * (size_t)(dimensions))
/* A builder leaves this much space before its elements, so that it can add the header without moving them. */
#define MAX_HEADER_BYTES HEADER_BYTES(KL_ARRAY_MAX_DIMENSIONS)
#define MAX_FIXED_BYTES 18 /* the largest encoded element, not counting the bytes of a string */

/* ---- types ---- */

struct kl_type kl_array_type(struct kl_type element) {
    if (element.id != KL_T_ARRAY) {
        element.pg = kl_pg_type_id(element) | (kl_array_is_catalog_vector(element) ? 0 : KL_PG_ARRAY);
        element.id = KL_T_ARRAY;
    }
    return element;
}

struct kl_type kl_array_element(struct kl_type array) {
    uint8_t pg = array.pg & ~KL_PG_ARRAY;
    if (kl_array_is_catalog_vector(array)) {
        pg = pg == KL_PG_INT2VECTOR ? KL_PG_INT2 : KL_PG_OID;
    } else if (kl_pg_types[pg].array_oid == 0) {
        pg = KL_PG_TEXT;
    }
    struct kl_type t = array;
    t.id = kl_pg_types[pg].native_type;
    t.pg = pg == kl_pg_type_id((struct kl_type){.id = t.id}) ? KL_PG_DEFAULT : pg;
    if (t.id == KL_T_DECIMAL && t.precision == 0) {
        t.scale = KL_MAX(t.scale, (uint8_t)10); /* the scale of an index key or a column that stores an element */
    }
    return t;
}

struct kl_type kl_type_scalar(struct kl_type t) {
    if (t.id != KL_T_ARRAY) {
        return t;
    }
    struct kl_type element = kl_array_element(t);
    return kl_type_has_any_scale(element) && !kl_decimal_is_wide(element) ? KL_TYPE(DECIMAL) : element;
}

/* ---- elements ---- */

/* Returns the size of a type's payload in bytes, or 0 if it varies. */
static size_t payload_bytes(uint8_t type) {
    static const uint8_t sizes[KL_REPR_FLOATS + 1] = {[KL_REPR_INTERVAL] = 16,
        [KL_REPR_BOOL] = 1,
        [KL_REPR_INT16] = 2,
        [KL_REPR_INT32] = 4,
        [KL_REPR_INT64] = 8,
        [KL_REPR_FLOAT32] = 4,
        [KL_REPR_FLOAT64] = 8,
        [KL_REPR_DECIMAL] = 17,
        [KL_REPR_UUID] = 16};
    return sizes[kl_type_repr(type)];
}

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "payloads are copied from and to struct kl_val");

void kl_array_encode_element(const struct kl_val *v, struct kl_buf *out) {
    if (v->null) {
        kl_buf_u8(out, 0);
        return;
    }
    bool is_string = kl_type_repr(v->type) >= KL_REPR_TEXT;
    size_t size = is_string ? v->len : payload_bytes(v->type);
    kl_buf_varint(out, size + 1);
    if (is_string) {
        kl_buf_slice(out, kl_val_slice(v));
    } else if (v->type == KL_T_FLOAT) {
        kl_buf_append(out, &(float){(float)v->d}, size);
    } else if (v->type == KL_T_DECIMAL) {
        kl_buf_append(out, &v->dec, sizeof(v->dec));
        kl_buf_u8(out, v->scale);
    } else {
        kl_buf_append(out, &v->dec, size);
    }
}

/* Decodes a payload, which must have the size that its type requires. */
static struct kl_val decode_payload(uint8_t type, struct kl_slice payload) {
    enum kl_repr repr = kl_type_repr(type);
    if (repr >= KL_REPR_TEXT) {
        return kl_val_str(type, payload);
    }
    struct kl_val v = {.type = type, .dec = {0, 0}};
    memcpy(&v.dec, payload.ptr, KL_MIN(payload.len, sizeof(v.dec)));
    if (repr == KL_REPR_BOOL) {
        v.b = payload.ptr[0] != 0;
    } else if (repr == KL_REPR_INT16) {
        v.i = (int16_t)v.i;
    } else if (repr == KL_REPR_INT32) {
        v.i = (int32_t)v.i;
    } else if (repr == KL_REPR_FLOAT32) {
        float f;
        memcpy(&f, payload.ptr, sizeof(f));
        v.d = (double)f;
    } else if (repr == KL_REPR_DECIMAL) {
        v.scale = (uint8_t)payload.ptr[sizeof(v.dec)];
    }
    return v;
}

/* ---- reading ---- */

struct kl_array_reader kl_array_read(const struct kl_val *array) {
    struct kl_array_reader r = {0};
    if (array->null) {
        return r;
    }
    kl_reader_init(&r.rest, kl_val_slice(array));
    r.element = kl_read_u8(&r.rest);
    r.shape.n = kl_read_u8(&r.rest);
    r.count = r.shape.n > 0;
    r.rest.failed |= r.shape.n > KL_ARRAY_MAX_DIMENSIONS;
    for (unsigned i = 0; i < r.shape.n && !r.rest.failed; i++) {
        struct kl_array_dimension *d = &r.shape.dims[i];
        d->length = (int32_t)kl_read_le32(&r.rest);
        d->lower = (int32_t)kl_read_le32(&r.rest);
        r.count *= (uint32_t)d->length;
        r.rest.failed |= d->length <= 0 || r.count > array->len || (int64_t)d->lower + d->length > INT32_MAX;
    }
    return r.rest.failed ? (struct kl_array_reader){.rest.failed = true} : r;
}

bool kl_array_next(struct kl_array_reader *r, struct kl_val *ret) {
    if (r->rest.ptr == r->rest.end || r->rest.failed) {
        return false;
    }
    uint64_t tag = kl_read_varint(&r->rest);
    struct kl_slice payload = kl_read_bytes(&r->rest, tag > 0 ? tag - 1 : 0);
    size_t size = payload_bytes(r->element);
    r->rest.failed |= tag > 0 && size > 0 && payload.len != size;
    if (r->rest.failed) {
        return false;
    }
    *ret = tag > 0 ? decode_payload(r->element, payload) : kl_val_null(r->element);
    return true;
}

size_t kl_array_seek(struct kl_array_reader *r, size_t offset) {
    size_t stride = 1 + payload_bytes(r->element);
    if (stride > 1 && (size_t)(r->rest.end - r->rest.ptr) == r->count * stride) {
        r->rest.ptr += offset * stride;
        return 0;
    }
    struct kl_val skipped;
    for (size_t i = 0; i < offset; i++) {
        kl_array_next(r, &skipped);
    }
    return offset;
}

void kl_array_skip_identical(struct kl_array_reader *a, struct kl_array_reader *b) {
    const uint8_t *x = (const uint8_t *)a->rest.ptr, *y = (const uint8_t *)b->rest.ptr;
    size_t len = (size_t)KL_MIN(a->rest.end - a->rest.ptr, b->rest.end - b->rest.ptr), at = 0;

    /* A tag of one byte is also the size of its element, except for NULL. Longer elements are cheap to decode. */
    while (a->element == b->element && at < len && x[at] == y[at] && x[at] < 0x80) {
        size_t size = x[at];
        if (size > 1 && (size > len - at || memcmp(x + at, y + at, size) != 0)) {
            break;
        }
        at += KL_MAX(size, (size_t)1);
    }
    a->rest.ptr += at;
    b->rest.ptr += at;
}

bool kl_array_valid(struct kl_slice bytes, uint8_t element) {
    struct kl_val array = kl_val_str(KL_T_ARRAY, bytes), v;
    struct kl_array_reader r = kl_array_read(&array);
    size_t n = 0;
    for (; kl_array_next(&r, &v); n++) {
        if (v.scale > KL_DEC_DIGITS || (kl_type_repr(v.type) == KL_REPR_TEXT && !kl_utf8_valid(kl_val_slice(&v)))) {
            return false;
        }
    }
    return !r.rest.failed && r.element == element && n == r.count;
}

bool kl_array_shape_matches(const struct kl_array_shape *outer, unsigned skip, const struct kl_array_shape *inner) {
    return outer->n == inner->n + skip &&
           memcmp(outer->dims + skip, inner->dims, inner->n * sizeof(inner->dims[0])) == 0;
}

/* ---- building ---- */

/* Ensures that `more` bytes can be appended, or marks the builder as failed. */
static void reserve(struct kl_array_builder *b, size_t more) {
    struct kl_buf old = b->bytes;
    if (old.failed || (old.data != NULL && more <= old.cap - old.len)) {
        return;
    }
    size_t size = KL_MAX(old.len + more, 2 * old.cap) + 1;
    char *space = size < INT32_MAX ? kl_arena_alloc(b->arena, MAX_HEADER_BYTES + size) : NULL;
    if (space == NULL) {
        b->bytes = (struct kl_buf){.failed = true, .borrowed = true};
        return;
    }
    b->bytes = kl_buf_on(space + MAX_HEADER_BYTES, size);
    kl_buf_slice(&b->bytes, kl_buf_view(&old));
}

void kl_array_add(struct kl_array_builder *b, const struct kl_val *v) {
    reserve(b, MAX_FIXED_BYTES + (size_t)kl_val_borrowed(v));
    kl_array_encode_element(v, &b->bytes);
    b->count++;
}

void kl_array_add_all(struct kl_array_builder *b, const struct kl_val *array) {
    struct kl_array_reader r = kl_array_read(array);
    if (r.count > 0) {
        reserve(b, MAX_FIXED_BYTES + (size_t)array->len);
        kl_buf_slice(&b->bytes, kl_types__read_rest(&r.rest));
        b->count += r.count;
    }
}

enum kl_rc kl_array_add_subarray(
    struct kl_array_builder *b, struct kl_array_shape *shape, const struct kl_val *array, struct kl_err *err) {
    struct kl_array_shape own = kl_array_read(array).shape;
    if (own.n == KL_ARRAY_MAX_DIMENSIONS) {
        return kl_fail(err, KL_E_TYPE, "an array can have at most %d dimensions", KL_ARRAY_MAX_DIMENSIONS);
    }
    if (shape->n == 0) {
        *shape = (struct kl_array_shape){.n = own.n + 1, .dims = {{.lower = 1}}};
        memcpy(shape->dims + 1, own.dims, own.n * sizeof(own.dims[0]));
    }
    if (!kl_array_shape_matches(shape, 1, &own)) {
        return kl_fail_state(err, KL_E_TYPE, KL_STATE_ARRAY_SUBSCRIPT_ERROR,
            "multidimensional arrays must have sub-arrays with matching dimensions");
    }
    shape->dims[0].length++;
    kl_array_add_all(b, array);
    return KL_OK;
}

enum kl_rc kl_array_finish(
    struct kl_array_builder *b, const struct kl_array_shape *shape, struct kl_val *ret, struct kl_err *err) {
    const struct kl_array_shape flat = {.n = b->count > 0, .dims = {{(int32_t)b->count, 1}}};
    shape = shape != NULL && b->count > 0 ? shape : &flat;
    reserve(b, 0);
    KL_TRY_ALLOC(!b->bytes.failed, err);
    for (unsigned i = 0; i < shape->n; i++) {
        if ((int64_t)shape->dims[i].lower + shape->dims[i].length > INT32_MAX) {
            return kl_fail(err, KL_E_TOO_LARGE, "array upper bound must be less than %d", INT32_MAX);
        }
    }
    char *header = b->bytes.data - HEADER_BYTES(shape->n);
    header[0] = (char)b->element;
    header[1] = (char)shape->n;
    memcpy(header + 2, shape->dims, shape->n * sizeof(shape->dims[0]));
    *ret = kl_val_str(KL_T_ARRAY, kl_slice(header, HEADER_BYTES(shape->n) + b->bytes.len));
    return KL_OK;
}
