/* Rows in memory, beside the store. Nothing here is needed to answer a statement; it only answers faster than the store
 * does. row_cache.c keeps rows that were read by key, partition_cache.c whole partitions that are read again and again,
 * index_cache.h their keys and indexes. */
#ifndef KL_ENGINE_CACHE_CACHE_H
#define KL_ENGINE_CACHE_CACHE_H

#include "catalog/catalog.h"
#include "os/os.h"

/* ---- rows by primary key, cached (row_cache.c) ---- */
/* Which keys have changed, for all caches of an engine; zeros at first. */
#define KL__KEY_STAMPS (1u << 16)
struct kl__key_stamps {
    _Atomic uint64_t of[KL__KEY_STAMPS]; /* by hash; any thread */
};
/* Around each commit that changes what a key names; hash: kl_slice_hash of it. */
void kl__key_change_begin(struct kl__key_stamps *s, uint64_t hash);
void kl__key_change_end(struct kl__key_stamps *s, uint64_t hash);
/* No row that was read before is the newest any more, as far as caches go. After rows were removed beside the
 * writers. */
void kl__keys_forget(struct kl__key_stamps *s);

struct kl__row_cache;
struct kl__row_cache *kl__row_cache_new(size_t max_bytes);
void kl__row_cache_free(struct kl__row_cache *c);
/* A cached row is the newest one if its stamp is what kl__key_stamp says now. key: of the pk family; hash:
 * kl_slice_hash of it. */
uint64_t kl__key_stamp(struct kl__key_stamps *s, uint64_t hash);
/* A row of such a key is too large to be read on a loop. It stays marked until the server ends: reading a row elsewhere
 * is never wrong. Any thread. */
void kl__key_mark_large(struct kl__key_stamps *s, uint64_t hash);
static inline bool kl__key_is_large(uint64_t stamp) { return stamp >> 63; }
/* The row of the key, until the next put; false: not known, or not known to be the newest. */
bool kl__row_cache_get(struct kl__row_cache *c, uint64_t hash, struct kl_slice key, uint64_t stamp, int64_t *ret_seq,
    struct kl_slice *ret);
/* stamp: taken before the store was read. */
void kl__row_cache_put(
    struct kl__row_cache *c, uint64_t hash, struct kl_slice key, uint64_t stamp, int64_t seq, struct kl_slice row);
struct kl__row_cache_stats {
    uint64_t bytes, hits, misses;
};
void kl__row_cache_stats(const struct kl__row_cache *c, struct kl__row_cache_stats *ret); /* any thread */

/* ---- partitions (partition_cache.c) ---- */
struct kl__partition_cache;  /* of an engine; any thread */
struct kl__cached_partition; /* all rows of one partition, archived ones too; counted */
struct kl__partition_cache *kl__partition_cache_new(size_t max_bytes);
void kl__partition_cache_free(struct kl__partition_cache *r);
void kl__partition_cache_stats(struct kl__partition_cache *r, uint64_t *ret_partitions, uint64_t *ret_bytes);
/* The table is gone (user NULL), or the rows of one user's partition were removed without a change for each. */
void kl__partition_cache_drop(struct kl__partition_cache *r, uint32_t table, const struct kl_slice *user);

/* NULL: it is not in memory, or in a form that this version of the table cannot read. */
struct kl__cached_partition *kl__cached_partition_find(
    struct kl__partition_cache *r, const struct kl_table *t, struct kl_slice user);
void kl__cached_partition_release(struct kl__cached_partition *p); /* accepts NULL */
/* Rows, dead ones too, when it is cached; else 0. */
size_t kl__cached_partition_size(struct kl__partition_cache *r, const struct kl_table *t, struct kl_slice user);
/* A stamp is a moment of a partition: it sees the versions and deletions whose _seq is not above it. This is the stamp
 * of a snapshot in which the partition's shard has committed up to last_seq; 0: the partition was loaded after that. */
int64_t kl__cached_partition_stamp(const struct kl__cached_partition *p, int64_t last_seq);

/* Adds up what it has cost to read a partition (id: its table's) or one of its indexes without the cache, in rows of a
 * scan of the store. Returns the sum when it is time to think of loading, which is whenever it has doubled; else 0. */
uint64_t kl__partition_cache_missed(struct kl__partition_cache *r, uint32_t id, struct kl_slice user, uint64_t cost);
void kl__partition_cache_forget_misses(struct kl__partition_cache *r, uint32_t id, struct kl_slice user);

/* ---- their rows (cached_rows.c); bytes stay as long as the partition is held ---- */
/* Walks rows that were live at a stamp, in the order of _seq. */
struct kl__cached_partition_pos {
    int64_t stamp;
    const struct kl__cached_partition_chunk *at; /* NULL before the first */
    size_t i, end;           /* in it: the next row (backward: one above it), and the first that is not to be read */
    size_t chunk;            /* the chunk after it in the direction of the walk (backward: one above it) */
    size_t n_chunks, last_n; /* how many there were at the stamp, and rows in the last of them */
    bool backward;
};
/* after, upto: bounds of _seq as in struct kl_scan, 0 none. */
void kl__cached_partition_start(const struct kl__cached_partition *p, int64_t stamp, int64_t after, int64_t upto,
    bool backward, struct kl__cached_partition_pos *ret);
/* The next row; false at the end. `after` is the caller's to check at the far end of a walk backward. */
bool kl__cached_partition_next(
    const struct kl__cached_partition *p, struct kl__cached_partition_pos *pos, int64_t *ret_seq, struct kl_slice *ret);
/* The row with this _seq, if it was live at the stamp. Stamp 0: whether it lives or not, for a caller who has the _seq
 * from an entry; a version never changes. */
bool kl__cached_partition_row(const struct kl__cached_partition *p, int64_t stamp, int64_t seq, struct kl_slice *ret);

/* ---- loading and keeping up (cache_changes.c) ---- */
/* Loading, by one thread at a time: begin, take a snapshot, add its live rows in the order of _seq, end. */
/* Waits for commits that are under way. NULL: it is there already, or there is no room for expected_bytes. */
struct kl__cached_partition *kl__cache_load_begin(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes);
bool kl__cache_load_row(struct kl__cached_partition *p, int64_t seq, struct kl_slice row); /* false: no room */
/* t: a version that can read all those rows; NULL: loading has failed. last_seq: of the shard, in the snapshot. Returns
 * whether the partition is in memory now; the caller releases it in either case. */
bool kl__cache_load_end(struct kl__cached_partition *p, const struct kl_table *t, int64_t last_seq);

/* Around a commit, with the same changes: from before anybody can see it until its outcome is known. */
struct kl__cache_commit {
    const struct kl_change *changes;
    size_t n;
    unsigned epoch; /* set by begin */
};
void kl__cache_commit_begin(struct kl__partition_cache *r, struct kl__cache_commit *c);
void kl__cache_commit_end(struct kl__partition_cache *r, const struct kl__cache_commit *c, bool committed);

#endif
