/* Functions that append caller-defined parts to a key after `scope | id` (see kl_key_partition). The part must fit into
 * the key. They can be called from any thread. */
#ifndef KL_KV_KEY_H
#define KL_KV_KEY_H

#include "kv/kv.h"

/* Appends bytes to the key. */
void kl_key_append(struct kl_key *k, struct kl_slice bytes);
/* Appends a 32-bit integer to the key in big-endian order. */
void kl_key_append_be32(struct kl_key *k, uint32_t n);
/* Appends a 64-bit integer to the key in big-endian order. */
void kl_key_append_be64(struct kl_key *k, uint64_t n);

#endif
