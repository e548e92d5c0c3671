/* Detects rows of a TSV file that two stray quotes have joined. Defined in import.c. Any thread. */
#ifndef KL_COPY_JOINED_H
#define KL_COPY_JOINED_H

#include "copy/copy.h"

#define KL_COPY_JOINED "each line of a quoted field is a full row, so the quotes may be text"

/* Returns true if a record of a TSV file has several lines, each of which has from n_min to n_max fields. Many programs
 * write TSV without quoting, so the quotes that join such lines may be text. */
bool kl_copy_is_joined(const struct kl_copy_reader *r, struct kl_slice record, size_t n_min, size_t n_max);

#endif
