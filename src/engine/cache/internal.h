/* Shared by the files that keep partitions in memory. Locks, in this order: a partition's, the latch of one of its
 * indexes, the cache's. */
#ifndef KL_ENGINE_CACHE_INTERNAL_H
#define KL_ENGINE_CACHE_INTERNAL_H

#include "engine/cache/column_cache.h"

#define KL__CHUNK_ROWS KL_BATCH_ROWS
#define KL__CACHE_BUCKETS 16384

struct kl__cached_partition_chunk {
    _Atomic uint32_t n;    /* at least 1 */
    _Atomic bool has_dead; /* some row has */
    uint32_t cap, used;    /* of bytes */
    char *bytes;
    int64_t seq[KL__CHUNK_ROWS];
    struct {
        _Atomic int64_t dead; /* the _seq of the change that replaced or removed it; 0: none */
        uint32_t at, len;     /* in bytes */
    } rows[KL__CHUNK_ROWS];
};
static inline bool kl__cached_row_is_dead(const struct kl__cached_partition_chunk *c, size_t i, int64_t stamp) {
    int64_t dead = atomic_load_explicit(&c->rows[i].dead, memory_order_acquire);
    return dead != 0 && dead <= stamp;
}

/* A change that came while the partition or one of its indexes was being loaded. */
struct kl__backlog {
    struct kl__backlog *next;
    int64_t seq, prev_seq;
    struct kl_slice row; /* the new version, behind the struct or in a chunk; empty: there is none */
};

struct kl__cached_partition {
    _Atomic uint32_t refs;
    struct kl__partition_cache *cache;
    uint64_t hash;
    uint32_t table;
    struct kl_slice user;
    size_t owner; /* place in cache->of_owner */
    /* set before `ready` */
    uint32_t version; /* of the table: no loaded row is of a later one */
    int64_t since;    /* the shard's last _seq in the snapshot that it was loaded from */
    int64_t loaded;   /* the stamp of that snapshot */
    _Atomic bool ready;
    /* guarded by the cache's lock */
    struct kl__cached_partition *next;          /* in its bucket */
    struct kl__cached_partition *older, *newer; /* by their last use */
    int64_t used_ns;
    size_t bytes, expected_bytes;
    bool dropped; /* it is in the cache no more, and nobody keeps it up */
    /* written by the loader until it is ready, then under `lock`; read by anybody */
    _Atomic(struct kl__cached_partition_chunk **) chunks;
    _Atomic size_t n_chunks, rows;
    _Atomic(struct kl__cached_index *) indexes; /* a list */
    /* the same, but not for readers */
    pthread_mutex_t lock;
    size_t cap_chunks, dead, row_bytes;
    struct kl__old_chunks *old;
    int64_t newest; /* _seq of the last row or change */
    /* guarded by `lock` */
    bool loading;  /* its rows, or an index: changes go to the backlog */
    bool overflow; /* too many did */
    struct kl__backlog *backlog, **backlog_end;
    size_t backlog_bytes;
    struct kl__column_cache columns;
};

struct kl__partition_cache {
    size_t max_bytes;
    pthread_mutex_t lock;
    _Atomic size_t count, bytes; /* written under the lock */
    /* guarded by the lock */
    struct kl__cached_partition *buckets[KL__CACHE_BUCKETS], *oldest, *newest;
    size_t of_owner[KL__CACHE_BUCKETS]; /* bytes, by the hash of a user or of a shared table */
    size_t commits[2];                  /* under way, by the epoch in which they began */
    unsigned epoch;
    pthread_cond_t commit_ended;
    /* by hash: some more of its bits (24), uses (8), their cost (32). Threads may lose each other's sums */
    _Atomic uint64_t missed[KL__CACHE_BUCKETS];
};

/* ---- partition_cache.c ---- */
/* Counted, ready or not; NULL: none. user: empty for a shared table. */
struct kl__cached_partition *kl__cached_partition_hold(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user);
/* A new one that is loading, counted. NULL: there is one, or no room for so many bytes. */
struct kl__cached_partition *kl__cached_partition_enter(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes);
/* Out of the cache, if it is still there; the caller holds it, and whoever else does may go on reading. */
void kl__cached_partition_drop(struct kl__cached_partition *p);
/* Before memory is taken for the partition; others may have to give way. False: no room, or it was dropped. */
bool kl__cached_partition_charge(struct kl__cached_partition *p, size_t bytes);
void kl__cached_partition_refund(struct kl__cached_partition *p, size_t bytes);

/* ---- cached_rows.c ---- */
/* *row becomes the copy. False: no room. */
bool kl__cached_rows_append(struct kl__cached_partition *p, int64_t seq, struct kl_slice *row);
/* Marks a version as dead from the _seq `by` on. False: it has no such live one. */
bool kl__cached_rows_kill(struct kl__cached_partition *p, int64_t seq, int64_t by, struct kl_slice *ret);
void kl__cached_rows_free(struct kl__cached_partition *p);

/* ---- index_cache.c ---- */
/* A change for indexes: rows are in the partition's chunks. */
struct kl__index_change {
    const struct kl_table *table; /* can read both rows */
    int64_t seq, prev_seq;
    struct kl_slice row, old_row; /* empty: there is none */
    int64_t committed;            /* no change up to this _seq is still under way */
};
/* Of the rows that are live at the stamp; nobody else knows of it yet. NULL: no room, or a row cannot be read. */
struct kl__cached_index *kl__cached_index_new(
    struct kl__cached_partition *p, const struct kl_table *t, uint32_t id, int64_t stamp);
/* The partition's lock is held for these. An index that cannot take a change is given up: false. */
bool kl__cached_index_change(struct kl__cached_index *x, const struct kl__index_change *c);
void kl__cached_indexes_change(struct kl__cached_partition *p, const struct kl__index_change *c);
void kl__cached_index_publish(struct kl__cached_index *x);
bool kl__cached_index_exists(const struct kl__cached_partition *p, const struct kl_table *t, uint32_t id);
/* With those behind it in its list; accepts NULL. Returns the bytes that were charged for them. */
size_t kl__cached_index_free(struct kl__cached_index *x);

#endif
