/* Looks up the labels of enum types. See enum.h. */
#include "types/enum.h"

int kl_enum_position(const struct kl_user_type *e, struct kl_slice label) {
    for (size_t i = 0; i < e->n_labels; i++) {
        if (kl_slice_eq_str(label, e->labels[i])) {
            return (int)i;
        }
    }
    return -1;
}

enum kl_rc kl_enum_fail(struct kl_slice type, struct kl_slice text, struct kl_err *err) {
    bool quoted = false;
    for (size_t i = 0; i < type.len; i++) {
        quoted |= type.ptr[i] >= 'A' && type.ptr[i] <= 'Z';
    }
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
        "invalid input value for enum %s%.*s%s: \"%.*s\"", quoted ? "\"" : "", KL_FMT(type), quoted ? "\"" : "",
        KL_FMT(kl_utf8_cut(text, 100)));
}
