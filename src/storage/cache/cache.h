/* In-memory caches of stored rows. They only speed up reads, and no statement depends on them for its result.
 * row_cache.c caches rows that were read by primary key, partition_cache.c caches whole partitions that are read
 * frequently, and index_cache.h caches their primary keys and indexes. */
#ifndef KL_STORAGE_CACHE_CACHE_H
#define KL_STORAGE_CACHE_CACHE_H

#include "catalog/catalog.h"
#include "os/os.h"

/* ---- cache of rows by primary key (row_cache.c) ---- */
/* Number of change counters (stamps) for primary keys. All row caches of an engine share them, and they start at
 * zero. */
#define KL__KEY_STAMPS (1u << 16)
struct kl__key_stamps {
    _Atomic uint64_t stamps[KL__KEY_STAMPS]; /* change counters indexed by key hash; accessible from any thread */
};
/* Marks the start of a commit that changes the row of a key. `hash` is the key's kl_slice_hash. Call it before the
 * commit can become visible. */
void kl__key_change_begin(struct kl__key_stamps *s, uint64_t hash);
/* Marks the end of a commit that kl__key_change_begin announced, which invalidates the cached rows for that key. */
void kl__key_change_end(struct kl__key_stamps *s, uint64_t hash);
/* Invalidates all rows in all row caches. Call it after rows were removed without going through the writer threads. */
void kl__keys_invalidate_all(struct kl__key_stamps *s);

struct kl__row_cache;
/* Creates a row cache that holds up to max_bytes of keys and rows. Only one thread may use it. */
struct kl__row_cache *kl__row_cache_new(size_t max_bytes);
/* Frees the row cache. Accepts NULL. */
void kl__row_cache_free(struct kl__row_cache *c);
/* Returns the current value of a key's change counter (its stamp). A cached row is valid only while its stamp equals
 * this value. `hash` is the kl_slice_hash of the KL_CF_PK key. */
uint64_t kl__key_stamp(struct kl__key_stamps *s, uint64_t hash);
/* Marks a key's row as too large to read on an event loop. The mark is never cleared, because reading a row on another
 * thread is always correct. May be called from any thread. */
void kl__key_mark_large(struct kl__key_stamps *s, uint64_t hash);
/* Returns true if kl__key_mark_large was called for this key, or for another key that hashes to the same change
 * counter. */
static inline bool kl__key_is_large(uint64_t stamp) { return stamp >> 63; }
/* Looks up the row of a key. The bytes are valid until the next kl__row_cache_put. Returns false if the row is not
 * cached or may be stale. */
bool kl__row_cache_get(struct kl__row_cache *c, uint64_t hash, struct kl_slice key, uint64_t stamp, int64_t *ret_seq,
    struct kl_slice *ret);
/* Caches a row, unless it is too large or a commit on its key is in progress. `stamp` is the result of kl__key_stamp,
 * which must have been called before the row was read from the store. */
void kl__row_cache_put(
    struct kl__row_cache *c, uint64_t hash, struct kl_slice key, uint64_t stamp, int64_t seq, struct kl_slice row);
struct kl__row_cache_stats {
    uint64_t bytes, hits, misses;
};
/* Returns the cache's size and its hit and miss counts. May be called from any thread. */
void kl__row_cache_stats(const struct kl__row_cache *c, struct kl__row_cache_stats *ret);

/* ---- partitions (partition_cache.c) ---- */
struct kl__partition_cache;  /* an engine's partition cache; thread-safe */
struct kl__cached_partition; /* all rows of one partition, including archived rows; reference-counted */
/* Creates a partition cache with a memory budget of max_bytes. A budget of 0 disables caching. */
struct kl__partition_cache *kl__partition_cache_new(size_t max_bytes);
/* Drops all partitions and frees the cache. Accepts NULL. */
void kl__partition_cache_free(struct kl__partition_cache *r);
/* Returns the number of cached partitions and the bytes charged for them. */
void kl__partition_cache_stats(struct kl__partition_cache *r, uint64_t *ret_partitions, uint64_t *ret_bytes);
/* Drops one user's partition from the cache, or all partitions of the table if `user` is NULL. Call it when a table is
 * dropped, or when rows were removed without individual change records. */
void kl__partition_cache_drop(struct kl__partition_cache *r, uint32_t table, const struct kl_slice *user);

/* Returns a reference to the cached partition, which the caller releases. Returns NULL if the partition is not loaded,
 * or was loaded with a newer table version than `t`. */
struct kl__cached_partition *kl__cached_partition_find(
    struct kl__partition_cache *r, const struct kl_table *t, struct kl_slice user);
/* Releases a reference, and frees the partition after the last one. Accepts NULL. */
void kl__cached_partition_release(struct kl__cached_partition *p);
/* Returns the number of rows in the cached partition, including dead rows, or 0 if it is not cached. */
size_t kl__cached_partition_size(struct kl__partition_cache *r, const struct kl_table *t, struct kl_slice user);
/* Returns the stamp for a snapshot in which the partition's shard has committed up to last_seq. A stamp is a point in
 * the partition's history: a reader sees the row versions and deletions whose _seq is at most the stamp. Returns 0 if
 * the partition was loaded from a later snapshot. The snapshot must stay open while its rows are in use. */
int64_t kl__cached_partition_stamp(const struct kl__cached_partition *p, int64_t last_seq);

/* Adds to the accumulated cost of uncached reads of a partition (`id` is the table id) or of one of its indexes. The
 * unit is one row of a store scan. Returns the total each time it has doubled, which is when the caller should consider
 * loading, and otherwise returns 0. */
uint64_t kl__partition_cache_missed(struct kl__partition_cache *r, uint32_t id, struct kl_slice user, uint64_t cost);
/* Resets the cost that kl__partition_cache_missed has accumulated for this id and user. */
void kl__partition_cache_reset_misses(struct kl__partition_cache *r, uint32_t id, struct kl_slice user);

/* ---- cached rows (cached_rows.c); row bytes are valid while a reference to the partition is held ---- */
/* Iterator over the rows of a cached partition that are live as of a given _seq (the stamp), in _seq order. */
struct kl__cached_partition_pos {
    int64_t stamp;
    const struct kl__cached_partition_chunk *at; /* current chunk of rows, or NULL before the first one */
    /* index of the next row in the chunk (plus 1 when going backward), and the number of readable rows */
    size_t i, end;
    size_t chunk; /* index of the next chunk to read (plus 1 when going backward) */
    /* number of row chunks that the iterator can see, and number of rows in the last of them */
    size_t n_chunks, last_n;
    bool backward;
};
/* Initializes an iterator over the rows with after < _seq <= upto that are live as of the _seq `stamp`. A bound of 0
 * means no bound. */
void kl__cached_partition_start(const struct kl__cached_partition *p, int64_t stamp, int64_t after, int64_t upto,
    bool backward, struct kl__cached_partition_pos *ret);
/* Returns the next live row, or false at the end. When iterating backward, the caller must check the `after` bound
 * itself. */
bool kl__cached_partition_next(
    const struct kl__cached_partition *p, struct kl__cached_partition_pos *pos, int64_t *ret_seq, struct kl_slice *ret);
/* Finds the row with this _seq, and returns true if it is live as of the _seq `stamp`. A stamp of 0 skips the
 * visibility check. That is safe if the _seq came from an index entry, because row versions are immutable. The stamps 0
 * and INT64_MAX need no snapshot, and therefore do not find rows that can be freed before their partition. */
bool kl__cached_partition_row(const struct kl__cached_partition *p, int64_t stamp, int64_t seq, struct kl_slice *ret);

/* ---- loading partitions and applying changes (cache_changes.c) ---- */
/* Only one thread may load a partition into the cache at a time. It calls kl__cache_load_begin, takes a snapshot, adds
 * the snapshot's live rows in _seq order, and calls kl__cache_load_end. */
/* Adds an empty partition to the cache and waits for the commits in progress. Returns a reference to it, or NULL if the
 * partition is already cached or expected_bytes does not fit. */
struct kl__cached_partition *kl__cache_load_begin(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes);
/* Appends a copy of a row. Returns false if the cache is full or _seq does not increase. */
bool kl__cache_load_row(struct kl__cached_partition *p, int64_t seq, struct kl_slice row);
/* Finishes a load, and returns true if the partition is now cached. The caller releases it in either case. `t` is a
 * table version that can read all loaded rows, or NULL if loading failed. last_seq is the shard's last _seq in the
 * snapshot. */
bool kl__cache_load_end(struct kl__cached_partition *p, const struct kl_table *t, int64_t last_seq);

/* The changes of one commit, as passed to both kl__cache_commit_begin and kl__cache_commit_end. */
struct kl__cache_commit {
    struct kl_kv *store; /* its open snapshots decide which replaced rows can be freed */
    const struct kl_change *changes;
    size_t n;
    unsigned epoch; /* set by kl__cache_commit_begin */
};
/* Applies a commit's changes to the cached partitions. Call it before the commit can become visible to any reader. */
void kl__cache_commit_begin(struct kl__partition_cache *r, struct kl__cache_commit *c);
/* Ends a commit once its outcome is known. If it failed, drops the partitions that it changed. */
void kl__cache_commit_end(struct kl__partition_cache *r, const struct kl__cache_commit *c, bool committed);

#endif
