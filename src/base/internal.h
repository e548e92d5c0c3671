/* Declarations that are private to base/. */
#ifndef KL_BASE_INTERNAL_H
#define KL_BASE_INTERNAL_H

#include "base/slice.h"

/* Returns the length of s, excluding a truncated UTF-8 character at its end. */
size_t kl_base__whole_chars(struct kl_slice s);

/* If set, kl_panic calls it after printing its message. It must take no lock and allocate no memory. */
extern void (*_Atomic kl_base__before_abort)(void);

#endif
