/* Preserves the digits of a constant default that its column's type rounds. Implemented in change.c. Any thread. */
#ifndef KL_CATALOG_DEFAULT_DIGITS_H
#define KL_CATALOG_DEFAULT_DIGITS_H

#include "catalog/catalog.h"

/* Turns a literal default into an expression in `arena` if its value is a rounded form of the number `written`. The
 * column may get a larger scale later. */
enum kl_rc kl_default_keep_digits(
    const struct kl_val *written, struct kl_arena *arena, struct kl_default *def, struct kl_err *err);

#endif
