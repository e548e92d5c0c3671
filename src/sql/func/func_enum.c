/* Functions that list the labels of an enum. They read the type of their first argument, whose value may be NULL. */
#include "sql/func/family.h"
#include "types/array.h"

#define LABEL_STEPS 50 /* CPU steps charged for each label of the type */

static const struct kl_user_type *enum_of(const struct kl_expr *e) { return kl_type_enum(e->type); }

static struct kl_val label_at(const struct kl_expr *e, size_t i) {
    return kl_val_text(kl_slice_str(enum_of(e)->labels[i]));
}

static enum kl_rc return_end(
    const struct kl_expr *e, struct kl_eval *ev, bool is_last, struct kl_val *ret, struct kl_err *err) {
    size_t n = enum_of(e)->n_labels;
    if (n == 0) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, "enum %s contains no values", enum_of(e)->name);
    }
    const struct kl_val label = label_at(e, is_last ? n - 1 : 0);
    return kl_val_dup(ev->arena, &label, ret) ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_func__enum_first(KL_FUNC_ARGS) { return return_end(e, ev, false, ret, err); }

enum kl_rc kl_func__enum_last(KL_FUNC_ARGS) { return return_end(e, ev, true, ret, err); }

enum kl_rc kl_func__enum_range(KL_FUNC_ARGS) {
    const struct kl_user_type *type = enum_of(e);
    int bounds[] = {0, (int)type->n_labels - 1};
    KL_TRY(kl_eval_charge(ev, LABEL_STEPS * type->n_labels, err));
    for (size_t i = 0; e->n_args == 2 && i < 2; i++) {
        if (!args[i].null && (bounds[i] = kl_enum_position(type, kl_val_slice(&args[i]))) < 0) {
            return kl_enum_fail(kl_slice_str(type->name), kl_val_slice(&args[i]), err);
        }
    }

    struct kl_array_builder labels = {.arena = ev->arena, .element = KL_T_TEXT};
    for (int i = bounds[0]; i <= bounds[1]; i++) {
        const struct kl_val label = label_at(e, (size_t)i);
        kl_array_add(&labels, &label);
    }
    return kl_array_finish(&labels, NULL, ret, err);
}
