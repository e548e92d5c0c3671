/* The flag by which a cast recognizes a numeric literal that has already lost digits. */
#ifndef KL_TYPES_ROUNDED_LITERAL_H
#define KL_TYPES_ROUNDED_LITERAL_H

#include "types/types.h"

/* Marks a DECIMAL literal that was rounded to 38 digits. It is the highest bit of kl_val.flags. */
#define KL_VAL_ROUNDED 128

#endif
