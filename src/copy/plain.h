/* Finds the bytes of a value that a writer of text or CSV can copy without escaping them (text.c). */
#ifndef KL_COPY_PLAIN_H
#define KL_COPY_PLAIN_H

#include "base/slice.h"

/* Returns the number of leading bytes that are above \r and differ from `a` and `b`, which are the special characters
 * of the caller's format. Thread-safe. */
size_t kl_copy_plain_bytes(struct kl_slice text, char a, char b);

#endif
