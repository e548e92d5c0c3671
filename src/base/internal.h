/* Declarations that are private to base/. */
#ifndef KL_BASE_INTERNAL_H
#define KL_BASE_INTERNAL_H

#include "base/slice.h"

/* Returns the length of s, excluding a truncated UTF-8 character at its end. */
size_t kl_base__whole_chars(struct kl_slice s);

#endif
