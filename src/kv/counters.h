/* Counters of the work that the store has done since it was opened. Any thread. */
#ifndef KL_KV_COUNTERS_H
#define KL_KV_COUNTERS_H

#include "kv/kv.h"

/* Returns the number of lookups by key, plus the number of seeks and steps of all iterators that have been freed.
 * The deleted index entries that their seeks and first steps have passed also count. */
uint64_t kl_kv_keys_visited(struct kl_kv *s);

#endif
