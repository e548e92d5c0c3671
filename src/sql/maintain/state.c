/* Counts the memory of a maintained result, and admits changed rows into it. */
#include "sql/maintain/internal.h"
#include "types/packed.h"

#include <malloc.h>

void *kl_maintain__resize(struct kl_maintained *m, void *memory, size_t bytes) {
    m->bytes -= malloc_usable_size(memory);
    memory = kl_xrealloc(memory, KL_MAX(bytes, (size_t)1));
    m->bytes += malloc_usable_size(memory);
    return memory;
}

void kl_maintain__free(struct kl_maintained *m, void *memory) {
    m->bytes -= malloc_usable_size(memory);
    free(memory);
}

void *kl_maintain__copy(struct kl_maintained *m, size_t header_bytes, const struct kl_val *vals, size_t n) {
    size_t bytes = header_bytes + kl_vals_packed_bytes(vals, n);
    if (m->bytes + bytes > m->max_bytes) {
        return NULL;
    }
    char *copy = kl_maintain__resize(m, NULL, bytes);
    kl_vals_pack(vals, n, (struct kl_val *)(copy + header_bytes));
    return copy;
}

enum kl_rc kl_maintain__read_version(const struct kl_step *step, const struct kl_row_version *row,
    const struct kl_eval *ev, struct kl_val *ret_slots, bool *ret_visible, struct kl_err *err) {
    struct kl_eval policy = *ev;
    policy.row = row->vals;
    policy.sets = NULL;
    *ret_visible = false;
    if (row->vals != NULL) {
        KL_TRY(kl_policy_filter_test(step->policy_filter, &policy, ret_visible, err));
    }
    for (size_t i = 0; *ret_visible && i < step->n_slots; i++) {
        int col = step->slots[i];
        if (col >= 0) {
            ret_slots[i] = row->vals[col];
        } else {
            KL_ASSERT(col == KL_COL_SEQ || col == KL_COL_DELETED);
            ret_slots[i] = col == KL_COL_SEQ ? kl_val_i64(row->seq) : kl_val_bool(false);
        }
    }
    return KL_OK;
}
