/* The cost of operations on whole values. See cost.h. */
#include "types/cost.h"

#define SCALAR_STEPS 24
#define TSVECTOR_BYTE_STEPS 16

uint64_t kl_row_copy_steps(const struct kl_val *vals, size_t n) {
    uint64_t steps = 0;
    for (size_t i = 0; i < n; i++) {
        steps += SCALAR_STEPS + kl_val_borrowed(&vals[i]);
    }
    return steps;
}

uint64_t kl_val_cast_steps(const struct kl_val *v, uint8_t to) {
    return SCALAR_STEPS + (uint64_t)kl_val_borrowed(v) * (to == KL_T_TSVECTOR ? TSVECTOR_BYTE_STEPS : 1);
}
