/* Encodes and decodes values in stored records, according to their physical representation. */
#include "types/array.h"
#include "types/internal.h"

void kl_val_encode(const struct kl_val *v, struct kl_type t, struct kl_buf *out) {
    uint64_t bits;
    switch (kl_type_repr(v->type)) {
    case KL_REPR_NONE:
        KL_UNREACHABLE();
    case KL_REPR_BOOL:
        kl_buf_u8(out, v->b);
        return;
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        kl_buf_le64(out, (uint64_t)v->i);
        return;
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOAT64:
        memcpy(&bits, &v->d, sizeof(bits));
        kl_buf_le64(out, bits);
        return;
    case KL_REPR_DECIMAL:
        kl_buf_le64(out, v->dec.lo);
        kl_buf_le64(out, (uint64_t)v->dec.hi);
        if (t.precision == 0) {
            kl_buf_u8(out, v->scale);
        }
        return;
    case KL_REPR_INTERVAL:
        kl_buf_le64(out, (uint64_t)v->iv.us);
        kl_buf_le32(out, (uint32_t)v->iv.days);
        kl_buf_le32(out, (uint32_t)v->iv.months);
        return;
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
    case KL_REPR_UUID:
    case KL_REPR_FLOATS:
        kl_buf_lstr(out, kl_val_slice(v));
        return;
    }
}

static bool string_fits(enum kl_repr repr, struct kl_type t, struct kl_slice s) {
    if (t.id == KL_T_ARRAY) {
        return kl_array_valid(s, kl_array_element(t).id);
    }
    if (repr == KL_REPR_UUID) {
        return s.len == 16;
    }
    if (repr == KL_REPR_FLOATS) {
        return s.len == t.dim * sizeof(float);
    }
    return repr == KL_REPR_BYTES || kl_utf8_valid(s);
}

bool kl_val_decode(struct kl_reader *r, struct kl_type t, struct kl_val *ret) {
    enum kl_repr repr = kl_type_repr(t.id);
    uint64_t bits;
    struct kl_slice s;
    *ret = (struct kl_val){.type = t.id, .scale = t.id == KL_T_ARRAY ? 0 : t.scale};
    switch (repr) {
    case KL_REPR_NONE:
        return false;
    case KL_REPR_BOOL:
        bits = kl_read_u8(r);
        ret->b = bits == 1;
        return !r->failed && bits <= 1;
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        ret->i = (int64_t)kl_read_le64(r);
        return !r->failed && (repr != KL_REPR_INT16 || ret->i == (int16_t)ret->i) &&
               (repr != KL_REPR_INT32 || ret->i == (int32_t)ret->i);
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOAT64:
        bits = kl_read_le64(r);
        memcpy(&ret->d, &bits, sizeof(bits));
        return !r->failed;
    case KL_REPR_DECIMAL:
        ret->dec.lo = kl_read_le64(r);
        ret->dec.hi = (int64_t)kl_read_le64(r);
        ret->scale = t.precision == 0 ? kl_read_u8(r) : t.scale;
        return !r->failed && ret->scale <= KL_DEC_DIGITS &&
               (t.precision == 0 || kl_types__dec_fits(kl_val_dec(ret), t.precision));
    case KL_REPR_INTERVAL:
        ret->iv.us = (int64_t)kl_read_le64(r);
        ret->iv.days = (int32_t)kl_read_le32(r);
        ret->iv.months = (int32_t)kl_read_le32(r);
        return !r->failed;
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
    case KL_REPR_UUID:
    case KL_REPR_FLOATS:
        s = kl_read_lstr(r);
        ret->s = s.ptr;
        ret->len = (uint32_t)s.len;
        return !r->failed && s.len <= UINT32_MAX && string_fits(repr, t, s);
    }
    return false;
}

void kl_type_encode(struct kl_type t, struct kl_buf *out) {
    kl_buf_append(out, (uint8_t[]){t.id, t.precision, t.scale, t.pg}, 4);
    kl_buf_varint(out, t.modifier);
}

struct kl_type kl_type_decode(struct kl_reader *r) {
    struct kl_type t = {.id = kl_read_u8(r)};
    t.precision = kl_read_u8(r);
    t.scale = kl_read_u8(r);
    t.pg = kl_read_u8(r);
    uint64_t modifier = kl_read_varint(r);
    r->failed |= modifier > INT32_MAX / 2;
    t.modifier = (uint32_t)modifier;
    return t;
}
