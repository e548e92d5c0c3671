/* Keys with parts of the caller's own behind `scope | id` (kl_key_partition). The part has to fit. Any thread. */
#ifndef KL_STORE_KEY_H
#define KL_STORE_KEY_H

#include "store/store.h"

void kl_key_append(struct kl_key *k, struct kl_slice bytes);
void kl_key_append_be32(struct kl_key *k, uint32_t n);
void kl_key_append_be64(struct kl_key *k, uint64_t n);

#endif
