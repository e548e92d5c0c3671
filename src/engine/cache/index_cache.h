/* Keys and indexes of cached partitions, in memory. */
#ifndef KL_ENGINE_CACHE_INDEX_CACHE_H
#define KL_ENGINE_CACHE_INDEX_CACHE_H

#include "engine/cache/cache.h"

/* Keys in [from, to). A bound is the encoding of some leading columns, or the first byte string above all that begin
 * with one (kl_key_next_prefix). from empty: from the first key. to.ptr NULL: to the last. */
struct kl__key_range {
    struct kl_slice from, to;
};
struct kl__entry {
    struct kl_slice key; /* encoded columns */
    int64_t seq;
    struct kl_slice row; /* its bytes, which stay while the index is open; ptr NULL: they have to be fetched */
};

#endif
