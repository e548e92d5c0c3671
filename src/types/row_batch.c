/* Stores values in the cells of column vectors. See row_batch.h. */
#include "types/row_batch.h"

enum kl_cell_form kl_cell_form_of(struct kl_type type) {
    switch (kl_type_repr(type.id)) {
    case KL_REPR_BOOL:
    case KL_REPR_INT16:
    case KL_REPR_INT32:
    case KL_REPR_INT64:
        return KL_CELL_INT;
    case KL_REPR_FLOAT32:
    case KL_REPR_FLOAT64:
        return KL_CELL_REAL;
    case KL_REPR_DECIMAL:
        return kl_type_has_any_scale(type) ? KL_CELL_VALUE : KL_CELL_DECIMAL;
    case KL_REPR_INTERVAL:
        return KL_CELL_VALUE;
    case KL_REPR_TEXT:
    case KL_REPR_BYTES:
    case KL_REPR_UUID:
    case KL_REPR_FLOATS:
        return KL_CELL_BYTES;
    case KL_REPR_NONE:
        break;
    }
    KL_UNREACHABLE();
}

union kl_bytes_cell kl_bytes_cell(struct kl_slice s) {
    union kl_bytes_cell c = {.len = (uint32_t)s.len};
    if (s.len > KL_CELL_INLINE) {
        memcpy(c.inlined, s.ptr, 4);
        c.ptr = s.ptr;
    } else if (s.len > 0) {
        memcpy(c.inlined, s.ptr, s.len);
    }
    return c;
}

bool kl_column_vector_set(struct kl_column_vector *v, size_t at, const struct kl_val *val) {
    if (val->type != v->type.id) {
        return false;
    }
    switch (v->form) {
    case KL_CELL_INT:
        v->ints[at] = val->type == KL_T_BOOLEAN ? val->b : val->i;
        return true;
    case KL_CELL_REAL:
        v->reals[at] = val->d;
        return true;
    case KL_CELL_DECIMAL:
        return kl_dec_rescale(kl_val_dec(val), val->scale, v->type.scale, &v->decimals[at]) == KL_OK;
    case KL_CELL_VALUE:
        v->values[at] = *val;
        return true;
    case KL_CELL_BYTES:
        v->bytes[at] = kl_bytes_cell(kl_val_slice(val));
        return kl_type_repr(val->type) != KL_REPR_TEXT || kl_utf8_valid(kl_val_slice(val));
    }
    KL_UNREACHABLE();
}
