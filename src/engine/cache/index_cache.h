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

/* A cached index as it was at a stamp. It belongs to one thread, and must not move while it is open. */
struct kl__index_reader {
    struct kl__cached_index *index;
    int64_t stamp;
    struct kl__index_reader *next, **from; /* among the readers of the index */
};
/* id: 0 for the primary key. The partition is held until it is closed. False: the index is not in memory, or not as
 * this version of the table has it, or not at that stamp. */
bool kl__index_reader_open(
    struct kl__index_reader *r, struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, int64_t stamp);
void kl__index_reader_close(struct kl__index_reader *r);
/* Up to `most` live entries of the range that come after `last` in that direction (NULL: from its beginning); fewer
 * only at its end. Their keys stay while it is open. */
size_t kl__index_read(const struct kl__index_reader *r, struct kl__key_range range, bool backward,
    const struct kl__entry *last, size_t most, struct kl__entry *ret);
/* The live entry with this key, of which there is at most one. */
bool kl__index_read_key(const struct kl__index_reader *r, struct kl_slice key, struct kl__entry *ret);
/* Live entries of the range, or `most` if there are more. */
uint64_t kl__index_count(const struct kl__index_reader *r, struct kl__key_range range, uint64_t most);

/* Builds it from the rows of the partition; on the thread that loads. t: the newest version. unasked: nobody has read
 * it so far, so it takes only room that is plentiful. False: no room, or the table has changed meanwhile. */
bool kl__index_cache_build(struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, bool unasked);

#endif
