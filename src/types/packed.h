/* Copies values into one block of memory, in which the bytes that they borrow follow the array. */
#ifndef KL_TYPES_PACKED_H
#define KL_TYPES_PACKED_H

#include "types/types.h"

/* Returns the size of the block, which is a multiple of 8. */
static inline size_t kl_vals_packed_bytes(const struct kl_val *vals, size_t n) {
    size_t bytes = n * sizeof(*vals);
    for (size_t i = 0; i < n; i++) {
        bytes += (kl_val_borrowed(&vals[i]) + (size_t)7) & ~(size_t)7;
    }
    return bytes;
}

/* Fills a block of kl_vals_packed_bytes() bytes. */
static inline void kl_vals_pack(const struct kl_val *vals, size_t n, struct kl_val *block) {
    char *at = (char *)(block + n);
    for (size_t i = 0; i < n; i++) {
        size_t len = kl_val_borrowed(&vals[i]);
        block[i] = vals[i];
        if (len > 0) {
            block[i].s = memcpy(at, vals[i].s, len);
            at += (len + 7) & ~(size_t)7;
        }
    }
}

#endif
