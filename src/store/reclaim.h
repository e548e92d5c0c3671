/* Removal of deleted data from the store's files. Any thread. */
#ifndef KL_STORE_RECLAIM_H
#define KL_STORE_RECLAIM_H

#include "store/store.h"

/* Records that committed deletions of single keys have removed about `bytes`. kl_store_poll_disk reclaims their space
 * like that of deleted ranges. */
void kl_store_count_deleted(struct kl_store *s, enum kl_cf cf, uint64_t bytes);

#endif
