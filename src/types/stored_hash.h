/* Hashes that are the same in every process and release, so that they can be stored. They have no secret, and must not
 * address a hash table. Any thread. */
#ifndef KL_TYPES_STORED_HASH_H
#define KL_TYPES_STORED_HASH_H

#include "types/types.h"

/* Works like kl_val_hash for a value that can be an array element, and is not NULL. Integers of different widths have
 * the same hash if they are equal. */
uint64_t kl_val_stored_hash(const struct kl_val *v);

#endif
