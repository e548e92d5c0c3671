/* Internal declarations of the partition cache. The lock order is: a partition's lock, then the latch of one of its
 * indexes, then the cache's lock. */
#ifndef KL_STORAGE_CACHE_INTERNAL_H
#define KL_STORAGE_CACHE_INTERNAL_H

#include "base/lru.h"
#include "storage/cache/column_cache.h"
#include "storage/cache/separate_rows.h"

#define KL__CHUNK_ROWS KL_BATCH_ROWS
#define KL__CACHE_BUCKETS 16384

struct kl__cached_partition_chunk {
    _Atomic uint32_t n;        /* number of rows; at least 1 once the chunk is visible to readers */
    _Atomic uint32_t n_dead;   /* number of rows that are marked as dead */
    _Atomic int64_t last_dead; /* the highest `dead` of the rows; written before n_dead */
    uint32_t cap, used;        /* capacity and used size of the `bytes` buffer */
    char *bytes;
    int64_t seq[KL__CHUNK_ROWS];
    struct {
        _Atomic int64_t dead; /* _seq of the change that replaced or deleted this row, or 0 if it is live */
        uint32_t at;          /* offset of the row in the `bytes` buffer */
        uint32_t len : 31;
        uint32_t is_separate : 1; /* the buffer holds only a pointer to a kl__separate_row */
    } rows[KL__CHUNK_ROWS];
};
/* Returns true if row i of the chunk was replaced or deleted at or before the _seq `stamp`. */
static inline bool kl__cached_row_is_dead(const struct kl__cached_partition_chunk *c, size_t i, int64_t stamp) {
    int64_t dead = atomic_load_explicit(&c->rows[i].dead, memory_order_acquire);
    return dead != 0 && dead <= stamp;
}

/* A change that arrived while the partition or one of its indexes was being loaded. */
struct kl__backlog {
    struct kl__backlog *next;
    int64_t seq, prev_seq;
    struct kl_slice row; /* the new row version, stored after this struct or in a chunk; empty for a deletion */
};

struct kl__cached_partition {
    _Atomic uint32_t refs;
    struct kl__partition_cache *cache;
    uint64_t hash;
    uint32_t table;
    struct kl_slice user;
    size_t owner; /* index in cache->owner_bytes of the user or shared table that owns the partition */
    /* The following fields are set before `ready` becomes true. */
    uint32_t version; /* table version at load time; no loaded row has a newer schema */
    int64_t since;    /* the shard's last _seq in the snapshot from which the partition was loaded */
    /* the _seq as of which a reader sees exactly the rows of the snapshot from which the partition was loaded */
    int64_t loaded;
    _Atomic bool ready;
    /* protected by the cache's lock */
    struct kl__cached_partition *next; /* next partition in the hash bucket */
    struct kl_lru_link lru;
    LIST_ENTRY(kl__cached_partition) in_unswept;
    bool is_unswept; /* the partition is in cache->unswept */
    int64_t used_ns;
    size_t bytes, expected_bytes;
    bool dropped; /* the partition was removed from the cache and no longer receives changes */
    /* The following fields are written by the loading thread until `ready` is set, and afterwards under `lock`. Readers
     * access them without a lock. */
    _Atomic(struct kl__cached_partition_chunk **) chunks;
    _Atomic size_t n_chunks, rows;
    _Atomic(struct kl__cached_index *) indexes; /* head of the list of cached indexes */
    /* The following fields are written by the loading thread until `ready` is set, and afterwards under `lock`. Readers
     * do not access them. */
    pthread_mutex_t lock;
    size_t cap_chunks, dead, row_bytes;
    struct kl__old_chunks *old;
    int64_t newest; /* _seq of the last loaded row or applied change */
    /* protected by `lock` */
    bool loading;  /* the rows or an index are being loaded, so changes are queued in `backlog` */
    bool overflow; /* the backlog exceeded its size limit, so the load will fail */
    struct kl__backlog *backlog, **backlog_end;
    size_t backlog_bytes;
    struct kl__separate_row *dying, *last_dying; /* dead separate rows, in the order of their removal */
    size_t dying_bytes;                          /* bytes added to `dying` since the last attempt to free rows */
    /* The latest commit that removed rows, and an earlier one that waits for older snapshots to end. */
    struct kl__commit_mark {
        int64_t seq;
        uint64_t position; /* snapshots from this store position on contain the changes up to `seq` */
    } committed, retired;
    pthread_mutex_t freed_lock; /* a leaf lock that protects `freed`, and is held while a separate row is copied */
    int64_t freed;              /* separate rows that were removed up to this _seq may have been freed */
    struct kl__column_cache columns;
};

struct kl__partition_cache {
    size_t max_bytes;
    pthread_mutex_t lock;
    _Atomic size_t count, bytes; /* number of partitions and their total size; written under the lock */
    /* protected by the lock */
    struct kl__cached_partition *buckets[KL__CACHE_BUCKETS];
    struct kl_lru lru; /* has only the order, because `count` and `bytes` are read without the lock */
    LIST_HEAD(, kl__cached_partition) unswept; /* the partitions that may have dead separate rows */
    size_t owner_bytes[KL__CACHE_BUCKETS]; /* bytes used per owner, indexed by the hash of a user or a shared table */
    size_t commits[2]; /* number of commits in progress, indexed by the value that `epoch` had when they began */
    unsigned epoch;
    pthread_cond_t commit_ended;
    /* Miss counters, indexed by hash. Each packs a hash tag (24 bits), the number of reads (8 bits) and their cost (32
     * bits). Concurrent updates may be lost. */
    _Atomic uint64_t missed[KL__CACHE_BUCKETS];
};

/* ---- partition_cache.c ---- */
/* Returns a reference to the partition even if it is still loading, or NULL if it is not in the cache. `user` is empty
 * for a shared table. */
struct kl__cached_partition *kl__cached_partition_hold(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user);
/* Adds an empty partition in the loading state, and returns a reference to it. Returns NULL if the partition already
 * exists or expected_bytes does not fit. */
struct kl__cached_partition *kl__cached_partition_insert(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes);
/* Removes the partition from the cache, if it is still there. The caller must hold a reference. Other holders can
 * continue to read it. */
void kl__cached_partition_drop(struct kl__cached_partition *p);
/* Charges `bytes` to the cache's budget before the memory is allocated, evicting other partitions if necessary. Returns
 * false if there is no space or the partition was dropped. */
bool kl__cached_partition_charge(struct kl__cached_partition *p, size_t bytes);
/* Returns previously charged bytes to the cache's budget. Does nothing if the partition was dropped. */
void kl__cached_partition_refund(struct kl__cached_partition *p, size_t bytes);
/* Makes the next kl__partition_cache_sweep visit the partition. */
void kl__cached_partition_request_sweep(struct kl__cached_partition *p);

/* ---- cached_rows.c ---- */
/* Appends a copy of the row and points *row at that copy. Returns false if there is no space. */
bool kl__cached_rows_append(struct kl__cached_partition *p, int64_t seq, bool is_update, struct kl_slice *row);
/* Marks the row version `seq` as dead from the _seq `by` onward, and returns its bytes in *ret. Returns false if there
 * is no such live version. */
bool kl__cached_rows_mark_dead(struct kl__cached_partition *p, int64_t seq, int64_t by, struct kl_slice *ret);
/* Frees dead separate rows that no snapshot of `store` can see. The caller holds the partition's lock. */
void kl__cached_rows_reclaim(struct kl__cached_partition *p, struct kl_kv *store);
/* Frees the partition's chunks and all of its chunk lists. */
void kl__cached_rows_free(struct kl__cached_partition *p);

/* ---- index_cache.c ---- */
/* A row change to apply to cached indexes. Both rows point into the partition's chunks. */
struct kl__index_change {
    const struct kl_table *table; /* a table version that can decode both rows */
    int64_t seq, prev_seq;
    struct kl_slice row, old_row; /* the new and the previous row version; each is empty if it does not exist */
    int64_t committed;            /* all changes up to this _seq have finished committing */
};
/* Builds an index over the rows that are live as of the _seq `stamp`. Readers cannot see the index yet. Returns NULL if
 * there is no space or a row cannot be decoded. */
struct kl__cached_index *kl__cached_index_new(
    struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, int64_t stamp);
/* Applies a change to one index. Returns false if that fails, in which case the index must be discarded. The caller
 * holds the partition's lock. */
bool kl__cached_index_change(struct kl__cached_index *x, const struct kl__index_change *c);
/* Applies a change to all indexes of the partition, and invalidates those that cannot apply it. The caller holds the
 * partition's lock. */
void kl__cached_indexes_change(struct kl__cached_partition *p, const struct kl__index_change *c);
/* Adds the index to its partition, which takes ownership and makes it visible to readers. The caller holds the
 * partition's lock. */
void kl__cached_index_publish(struct kl__cached_index *x);
/* Returns true if the partition has a valid cached index with this id that matches the table version. The caller holds
 * the partition's lock. */
bool kl__cached_index_exists(const struct kl__cached_partition *p, const struct kl_table *t, uint32_t id);
/* Frees the index and all that follow it in its list, and returns the bytes that were charged for them. Accepts
 * NULL. */
size_t kl__cached_index_free(struct kl__cached_index *x);

#endif
