/* Corruption of the store's files. The functions can be called from any thread. */
#ifndef KL_KV_CORRUPTION_H
#define KL_KV_CORRUPTION_H

#include "kv/kv.h"

struct kl_kv_corruption {
    int64_t since_us;
    char error[400];
};
/* Returns the first corruption that has been found, or NULL. The result is valid until the store is closed. Never
 * blocks. */
const struct kl_kv_corruption *kl_kv_corruption(const struct kl_kv *s);

#endif
