/* Declarations that are private to base/. */
#ifndef KL_BASE_INTERNAL_H
#define KL_BASE_INTERNAL_H

#include "base/slice.h"

/* Returns the length of s, excluding a truncated UTF-8 character at its end. */
size_t kl_base__whole_chars(struct kl_slice s);

/* Why an arena or a buffer has refused an allocation. A charge records the details if its budget was the cause. */
enum kl_base__refusal : uint8_t { KL_BASE__OVER_LIMIT, KL_BASE__NO_SYSTEM_MEMORY };
/* The cause of this thread's last refused allocation. Like errno, it has a meaning only right after a failure. */
extern thread_local enum kl_base__refusal kl_base__last_refusal;

/* If set, kl_panic calls it after printing its message. It must take no lock and allocate no memory. */
extern void (*_Atomic kl_base__before_abort)(void);

#endif
