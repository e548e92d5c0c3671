/* The table of all types, and the error messages that they share. Quoted values are truncated, so that a long value
 * does not push out the rest of the message. */
#include "types/internal.h"

#define EXCERPT_BYTES 120

const struct kl_type_ops *const kl_types__all[KL_T_LIMIT] = {
    [KL_T_NULL] = &kl_types__NULL,
#define KL_COLUMN_TYPE(name, number, repr, json) [number] = &kl_types__##name,
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
    [KL_T_RECORD] = &kl_types__RECORD,
};

const uint8_t kl_types__repr[] = {
#define KL_COLUMN_TYPE(name, number, repr, json) [number] = KL_REPR_##repr,
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
    [KL_T_RECORD] = KL_REPR_BYTES,
    [UINT8_MAX] = KL_REPR_NONE,
};

static bool is_datetime(uint8_t id) { return kl_type_is_temporal(id) || id == KL_T_INTERVAL; }

/* Returns true if PostgreSQL accepts a string that the type's parser has rejected. */
static bool is_unsupported_input(uint8_t id, struct kl_slice text) {
    return id == KL_T_DECIMAL &&
           (kl_slice_ieq_str(text, "infinity") || kl_slice_ieq_str(text, "-infinity") || kl_slice_ieq_str(text, "nan"));
}

enum kl_rc kl_types__bad_syntax(uint8_t id, struct kl_slice text, struct kl_err *err) {
    struct kl_slice cut = kl_utf8_cut(text, EXCERPT_BYTES);
    enum kl_sqlstate state = is_datetime(id) ? KL_STATE_INVALID_DATETIME_FORMAT : KL_STATE_INVALID_TEXT_REPRESENTATION;
    if (is_unsupported_input(id, kl_slice_trim(cut))) {
        state = KL_STATE_FEATURE_NOT_SUPPORTED; /* a handler for invalid input must not discard a valid value */
    }
    return kl_fail_state(err, KL_E_TYPE, state, "invalid input syntax for type %s: \"%.*s%s\"", kl_type_ops(id)->name,
        KL_FMT(cut), cut.len < text.len ? "..." : "");
}

enum kl_rc kl_types__bad_range(uint8_t id, struct kl_slice text, struct kl_err *err) {
    struct kl_slice cut = kl_utf8_cut(text, EXCERPT_BYTES);
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE,
        "value \"%.*s%s\" is out of range for type %s", KL_FMT(cut), cut.len < text.len ? "..." : "",
        kl_type_ops(id)->name);
}

enum kl_rc kl_types__bad_binary(uint8_t id, struct kl_err *err) {
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_BINARY_REPRESENTATION,
        "incorrect binary data format for type %s", kl_type_ops(id)->name);
}

enum kl_rc kl_types__out_of_range(uint8_t id, struct kl_err *err) {
    enum kl_sqlstate state = is_datetime(id) ? KL_STATE_DATETIME_FIELD_OVERFLOW : KL_STATE_NUMERIC_VALUE_OUT_OF_RANGE;
    return kl_fail_state(err, KL_E_TYPE, state, "%s out of range", kl_type_ops(id)->name);
}
