/* Decimal types that are declared with more than 38 digits, such as DECIMAL(65,30). Any thread.
 *
 * A *wide* type is stored like NUMERIC, and its modifier rounds each value to the declared scale, as far as 38
 * significant digits allow. A *narrowed* type has the same modifier, but one scale for all values, and rejects a value
 * that needs more. Formats 26 to 28 gave columns that type, and stored index keys depend on it. */
#ifndef KL_TYPES_WIDE_DECIMAL_H
#define KL_TYPES_WIDE_DECIMAL_H

#include "types/conform.h"

#define KL_DECIMAL_STORED_DIGITS 38

/* Returns the precision with which a decimal type was declared, or 0. */
static inline int kl_decimal_declared_precision(struct kl_type t) { return (int)(t.modifier >> 16); }
/* Returns the scale with which a decimal type was declared, or 0. */
static inline int kl_decimal_declared_scale(struct kl_type t) { return (int)(t.modifier & UINT16_MAX); }

/* Returns true for a wide type, but not for its array. */
static inline bool kl_decimal_is_wide(struct kl_type t) {
    return kl_type_has_any_scale(t) && kl_decimal_declared_precision(t) > KL_DECIMAL_STORED_DIGITS;
}
/* Returns true for a narrowed type that stores fewer fractional digits than were declared. */
static inline bool kl_decimal_lacks_digits(struct kl_type t) {
    return t.id == KL_T_DECIMAL && t.precision > 0 && kl_decimal_declared_scale(t) > t.scale;
}

/* Returns the narrowed type with the modifier of t. It has up to 20 digits before the point, and the others after. */
static inline struct kl_type kl_decimal_narrowed(struct kl_type t) {
    const int scale = kl_decimal_declared_scale(t), whole = KL_MIN(kl_decimal_declared_precision(t) - scale, 20);
    t.precision = KL_DECIMAL_STORED_DIGITS;
    t.scale = (uint8_t)KL_MIN(scale, KL_DECIMAL_STORED_DIGITS - whole);
    return t;
}
/* Returns the type for a modifier of over 38 digits. Without fractional digits, the faster narrowed type is exact. */
static inline struct kl_type kl_decimal_wide(uint32_t modifier) {
    struct kl_type t = KL_TYPE_NUMERIC;
    t.modifier = modifier;
    return kl_decimal_declared_scale(t) > 0 ? t : kl_decimal_narrowed(t);
}

#endif
