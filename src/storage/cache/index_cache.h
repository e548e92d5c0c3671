/* In-memory primary keys and indexes of cached partitions. */
#ifndef KL_STORAGE_CACHE_INDEX_CACHE_H
#define KL_STORAGE_CACHE_INDEX_CACHE_H

#include "storage/cache/cache.h"

/* The half-open key range [from, to). Each bound is either the encoding of some leading columns, or the smallest byte
 * string above all keys with such a prefix (kl_key_next_prefix). An empty `from` means no lower bound, and a NULL
 * to.ptr means no upper bound. */
struct kl__key_range {
    struct kl_slice from, to;
};
struct kl__entry {
    struct kl_slice key; /* the encoded key columns */
    int64_t seq;
    /* the row's bytes, valid while the index is open; ptr is NULL if the row must be fetched separately */
    struct kl_slice row;
};

/* Reads a cached index as of a given _seq (the stamp). A reader belongs to one thread, and must not be moved in memory
 * while it is open. */
struct kl__index_reader {
    struct kl__cached_index *index;
    int64_t stamp;
    struct kl__index_reader *next, **from; /* links in the index's list of open readers */
};
/* Opens the cached index `id`, or the primary key if `id` is 0. The caller must hold the partition until the reader is
 * closed. Returns false if the index is not cached, does not match this table version, or cannot be read as of the _seq
 * `stamp`. */
bool kl__index_reader_open(
    struct kl__index_reader *r, struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, int64_t stamp);
/* Closes the reader. Does nothing if it is not open. */
void kl__index_reader_close(struct kl__index_reader *r);
/* Reads up to `max` live entries of the range that follow `last` in the given direction, or from the start if `last` is
 * NULL. Returns their number, which is less than `max` only at the end of the range. The keys are valid while the
 * reader is open. */
size_t kl__index_read(const struct kl__index_reader *r, struct kl__key_range range, bool backward,
    const struct kl__entry *last, size_t max, struct kl__entry *ret);
/* Finds the live entry with this key in a unique index or the primary key. Returns false if there is none. */
bool kl__index_read_key(const struct kl__index_reader *r, struct kl_slice key, struct kl__entry *ret);
/* Returns the number of live entries in the range, capped at `max`. */
uint64_t kl__index_count(const struct kl__index_reader *r, struct kl__key_range range, uint64_t max);

/* Builds an index from the partition's cached rows, on the loading thread. `t` must be the newest table version. If
 * `speculative` is set, no statement has needed the index yet, so it is built only if the cache stays at most half
 * full. Returns false if there is no space or the table has changed in the meantime. */
bool kl__index_cache_build(struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, bool speculative);

#endif
