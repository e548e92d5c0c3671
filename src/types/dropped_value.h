/* The flag that distinguishes a value that a deleted row has lost from a real NULL. */
#ifndef KL_TYPES_DROPPED_VALUE_H
#define KL_TYPES_DROPPED_VALUE_H

#include "types/types.h"

/* Marks a NULL whose real value is unknown. Only the scan of a tombstone returns one. It must never reach a client. */
#define KL_VAL_DROPPED 64

/* Returns the placeholder for a dropped value. It borrows the column's name, which errors report, as `s`. */
static inline struct kl_val kl_val_dropped(uint8_t type, const char *column) {
    return (struct kl_val){.type = type, .null = true, .flags = KL_VAL_DROPPED, .s = column};
}
/* Returns true if the value is such a placeholder. */
static inline bool kl_val_is_dropped(const struct kl_val *v) { return v->null && v->flags & KL_VAL_DROPPED; }

#endif
