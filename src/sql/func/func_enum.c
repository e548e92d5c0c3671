/* Internal functions that enum expressions are bound to (bind/bind_enum.c). The second argument encodes the enum type
 * as a string: the type name followed by the labels, each preceded by one character that encodes its length. */
#include "sql/func/family.h"
#include "types/array.h"

/* Reads the next length-prefixed type name or label of an encoded enum type from *rest. Returns false at the end of the
 * string or if the encoding is invalid. */
static bool next_word(struct kl_slice *rest, struct kl_slice *ret) {
    size_t len = rest->len > 0 ? (size_t)((unsigned char)rest->ptr[0] - KL_ENUM_LENGTH_BASE) : 0;
    if (len >= rest->len) {
        return false;
    }
    *ret = kl_slice(rest->ptr + 1, len);
    *rest = kl_slice_from(*rest, len + 1);
    return true;
}

enum kl_rc kl_func__enum_position(KL_FUNC_ARGS) {
    struct kl_slice rest = kl_val_slice(&args[1]), name = KL_S(""), label;
    next_word(&rest, &name);
    for (int64_t i = 0; next_word(&rest, &label); i++) {
        if (kl_slice_eq(label, kl_val_slice(&args[0]))) {
            *ret = kl_val_int(KL_T_INT, i);
            return KL_OK;
        }
    }
    return kl_enum_fail(kl_utf8_valid(name) ? name : KL_S(""), kl_val_slice(&args[0]), err);
}

/* Returns the first argument unchanged if it is a label of the enum, and fails otherwise. */
enum kl_rc kl_func__enum_value(KL_FUNC_ARGS) {
    KL_TRY(kl_func__enum_position(e, ev, args, ret, err));
    *ret = kl_val_text(kl_val_slice(&args[0]));
    return KL_OK;
}

/* Returns an array unchanged if all its elements are NULL or labels of the enum, and fails otherwise. */
enum kl_rc kl_func__enum_values(KL_FUNC_ARGS) {
    struct kl_val pair[2] = {[1] = args[1]};
    for (struct kl_array_reader r = kl_array_read(&args[0]); kl_array_next(&r, &pair[0]);) {
        KL_TRY(kl_eval_charge(ev, args[1].len, err));
        KL_TRY(pair[0].null ? KL_OK : kl_func__enum_position(e, ev, pair, ret, err));
    }
    *ret = args[0];
    return KL_OK;
}

enum kl_rc kl_func__enum_label(KL_FUNC_ARGS) {
    struct kl_slice rest = kl_val_slice(&args[1]), label;
    for (int64_t i = -1; args[0].i >= 0 && next_word(&rest, &label); i++) {
        if (i == args[0].i && kl_utf8_valid(label)) {
            *ret = kl_val_text(label);
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_TYPE, "the enum has no label at position %lld", (long long)args[0].i);
}

/* Converts an array of labels to an array of their positions, or the reverse. */
enum kl_rc kl_func__enum_convert_array(KL_FUNC_ARGS) {
    struct kl_array_reader r = kl_array_read(&args[0]);
    struct kl_array_builder out = {.arena = ev->arena, .element = kl_array_element(e->type).id};
    kl_func_fn *convert = out.element == KL_T_INT ? kl_func__enum_position : kl_func__enum_label;
    struct kl_val pair[2] = {[1] = args[1]};
    if (r.element != (out.element == KL_T_INT ? KL_T_TEXT : KL_T_INT)) {
        return kl_fail(err, KL_E_TYPE, "expected an array of an enum type");
    }
    while (kl_array_next(&r, &pair[0])) {
        struct kl_val v = kl_val_null(out.element);
        KL_TRY(kl_eval_charge(ev, args[1].len, err));
        KL_TRY(pair[0].null ? KL_OK : convert(e, ev, pair, &v, err));
        kl_array_add(&out, &v);
    }
    return kl_array_finish(&out, &r.shape, ret, err);
}
