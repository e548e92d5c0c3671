/* Follows the label of an enum through the schema versions of a column. Any thread. */
#include "catalog/internal.h"

/* Finds the label that was renamed between two consecutive versions of an enum type. They differ by at most one ALTER
 * TYPE, and only RENAME VALUE changes a label without changing the number of labels. */
int kl_catalog__renamed_label(const struct kl_user_type *before, const struct kl_user_type *after) {
    bool comparable = before && after && before != after && before->created_us == after->created_us &&
                      before->n_labels == after->n_labels;
    for (size_t i = 0; comparable && i < after->n_labels; i++) {
        if (strcmp(before->labels[i], after->labels[i]) != 0) {
            return (int)i;
        }
    }
    return -1;
}

void kl_catalog__apply_label_rename(
    const struct kl_user_type *before, const struct kl_user_type *after, struct kl_val *v) {
    int i = v->null || v->type != KL_T_TEXT ? -1 : kl_catalog__renamed_label(before, after);
    if (i >= 0 && kl_slice_eq_str(kl_val_slice(v), before->labels[i])) {
        *v = kl_val_text(kl_slice_str(after->labels[i]));
    }
}
