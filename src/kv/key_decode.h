/* Decodes the columns of primary keys and index entries (pk.c). The functions can be called from any thread. */
#ifndef KL_KV_KEY_DECODE_H
#define KL_KV_KEY_DECODE_H

#include "kv/kv.h"

/* Returns true if kl_key_decode accepts this type. It excludes the types whose equal values can differ, such as -0. */
bool kl_key_is_decodable(enum kl_type_id type);
/* Reads the next column of an index entry, or of a primary key if is_primary is set. The value borrows the key's bytes.
 * Returns false if the key is malformed, or if a string contains a zero byte and therefore cannot be borrowed. */
bool kl_key_decode(struct kl_reader *key, bool is_primary, enum kl_type_id type, struct kl_val *ret);

#endif
