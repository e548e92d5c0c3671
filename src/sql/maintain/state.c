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

/* An encoded value has the fields of struct kl_val before its union, followed by its payload, padded to 8 bytes. */
#define HEAD_BYTES offsetof(struct kl_val, i)

static bool is_borrowed(const struct kl_val *v) { return !v->null && kl_type_repr(v->type) >= KL_REPR_TEXT; }

static size_t payload_bytes(const struct kl_val *v) {
    if (v->null || is_borrowed(v)) {
        return kl_val_borrowed(v);
    }
    return kl_type_repr(v->type) >= KL_REPR_DECIMAL ? sizeof(*v) - HEAD_BYTES : sizeof(v->i);
}

static size_t encoded_bytes(const struct kl_val *v) { return HEAD_BYTES + ((payload_bytes(v) + 7) & ~(size_t)7); }

size_t kl_maintain__encode(const struct kl_val *vals, size_t n, char *block) {
    size_t at = 0;
    for (const struct kl_val *v = vals; v < vals + n; at += encoded_bytes(v++)) {
        if (block != NULL) {
            memcpy(block + at, v, HEAD_BYTES);
        }
        if (block != NULL && payload_bytes(v) > 0) {
            memcpy(block + at + HEAD_BYTES, is_borrowed(v) ? v->s : (const char *)v + HEAD_BYTES, payload_bytes(v));
        }
    }
    return at;
}

void kl_maintain__decode(const char *block, struct kl_val *ret_vals, size_t n) {
    for (struct kl_val *v = ret_vals; v < ret_vals + n; block += encoded_bytes(v++)) {
        *v = (struct kl_val){0};
        memcpy(v, block, HEAD_BYTES);
        if (is_borrowed(v)) {
            v->s = block + HEAD_BYTES;
        } else {
            memcpy((char *)v + HEAD_BYTES, block + HEAD_BYTES, payload_bytes(v));
        }
    }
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
