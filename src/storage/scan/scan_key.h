/* Lets the key lookups of a transaction use the row cache of the event loop on which its statement runs. */
#ifndef KL_STORAGE_SCAN_KEY_H
#define KL_STORAGE_SCAN_KEY_H

struct kl__row_cache;

/* Sets the cache for this thread's lookups in a snapshot. Pass NULL when the statement ends. */
void kl__set_transaction_row_cache(struct kl__row_cache *cache);

#endif
