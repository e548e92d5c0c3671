/* The cost of operations on whole values. See cost.h. */
#include "types/cost.h"
#include "base/steps_scope.h"
#include "types/composite.h"

#define SCALAR_STEPS 24
#define TSVECTOR_BYTE_STEPS 16

static uint64_t scalar_steps(uint8_t type) { return kl_type_is_float(type) ? KL_PRINTF_STEPS : SCALAR_STEPS; }

uint64_t kl_row_output_steps(const struct kl_val *vals, size_t n) {
    uint64_t steps = 0;
    for (const struct kl_val *v = vals; v < vals + n; v++) {
        steps += scalar_steps(v->type) + kl_val_borrowed(v);
        if (v->type == KL_T_ARRAY) {
            struct kl_array_reader r = kl_array_read(v);
            steps += (kl_type_is_vector(r.element) ? v->len / sizeof(float) * KL_PRINTF_STEPS : 0) +
                     r.count * scalar_steps(r.element);
            for (struct kl_val element; r.element == KL_T_RECORD && kl_array_next(&r, &element);) {
                steps += kl_row_output_steps(&element, 1);
            }
        } else if (v->type == KL_T_RECORD) {
            struct kl_reader r = kl_record_read(v);
            struct kl_field field;
            for (struct kl_val part; kl_record_next(&r, &field, &part);) {
                steps += (part.type == KL_T_RECORD ? 2 : 1) * kl_row_output_steps(&part, 1); /* quotes are doubled */
            }
        } else if (kl_type_is_vector(v->type)) {
            steps += kl_val_borrowed(v) / sizeof(float) * KL_PRINTF_STEPS;
        }
    }
    return steps;
}

uint64_t kl_val_cast_steps(const struct kl_val *v, uint8_t to) {
    return SCALAR_STEPS + (uint64_t)kl_val_borrowed(v) * (to == KL_T_TSVECTOR ? TSVECTOR_BYTE_STEPS : 1);
}
