/* Blocks, which hold rows of one row group in memory, and their cache. Blocks are immutable and reference-counted.
 * The cache has a size limit in bytes and evicts the least recently used block first.
 *
 * Blocks of wide rows are on probation, in a separate LRU list that is limited to a share of the cache. Reading a
 * user's large rows once therefore neither fills the cache nor evicts the rows of others. A block that is loaded
 * repeatedly in a short time joins the regular list.
 *
 * The cache key includes the segment's storage, path and checksum, so reusing a path for a different file cannot return
 * a stale block. A block stays in memory as long as it is referenced, even after eviction. */
#include "parquet/internal.h"

#include <stdlib.h>
#include <xxhash.h>

#define MAP_ENTRY_BYTES 128  /* approximate memory that a block needs in the hash table of the cache */
#define ADMISSION_INTERVAL 8 /* kl_parquet__cache_admits lets one in this many blocks into a full cache */
#define WIDE_ROW_BYTES 8000
#define PROBATION_SHARE 4
#define PROBATION_BYTES_MAX ((size_t)32 << 20)
#define FREQUENT_LOADS 8 /* this many loads within FREQUENT_MS end a block's probation */
#define FREQUENT_MS 10000

struct kl_block *kl_parquet__block_new(void) {
    struct kl_block *b = kl_xcalloc(1, sizeof(*b));
    atomic_init(&b->refs, 1);
    kl_buf_init(&b->rows, KL_PARQUET__BLOCK_BYTES_MAX);
    return b;
}

void kl_parquet__block_shrink(struct kl_block *b) {
    b->entries = kl_xrealloc(b->entries, b->n_rows * sizeof(*b->entries));
    if (b->rows.len > 0) {
        b->rows.data = kl_xrealloc(b->rows.data, b->rows.len);
        b->rows.cap = b->rows.len;
    }
}

void kl_block_ref(struct kl_block *b) {
    uint32_t before = atomic_fetch_add_explicit(&b->refs, 1, memory_order_relaxed);
    KL_ASSERT(before > 0);
}

void kl_block_release(struct kl_block *b) {
    if (!b || atomic_fetch_sub_explicit(&b->refs, 1, memory_order_acq_rel) != 1) {
        return;
    }
    kl_buf_deinit(&b->rows);
    ZSTD_freeDDict(b->dictionary);
    free(b->entries);
    free(b);
}

size_t kl_block_rows(const struct kl_block *b) { return b->n_rows; }

struct kl_slice kl_block_row(const struct kl_block *b, size_t i, int64_t *ret_seq) {
    KL_ASSERT(i < b->n_rows);
    size_t start = i > 0 ? b->entries[i - 1].end : 0;
    *ret_seq = b->entries[i].seq;
    return kl_slice(b->rows.data + start, b->entries[i].end - start);
}

size_t kl_block_find(const struct kl_block *b, int64_t seq) {
    size_t from = 0, to = b->n_rows;
    while (from < to) {
        size_t middle = from + (to - from) / 2;
        if (b->entries[middle].seq < seq) {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    return from;
}

size_t kl_block_bytes(const struct kl_block *b) {
    return sizeof(*b) + MAP_ENTRY_BYTES + b->rows.cap + b->n_rows * sizeof(*b->entries) +
           ZSTD_sizeof_DDict(b->dictionary);
}

/* ---- the cache ---- */

struct kl_parquet__key kl_parquet__key_of(const struct kl_segment *s, size_t group) {
    XXH128_hash_t path = XXH3_128bits_withSeed(s->path, strlen(s->path), kl_slice_hash(kl_slice_str(s->storage_id)));
    return (struct kl_parquet__key){{path.low64, path.high64}, s->checksum, group, 0};
}

static struct kl_slice key_view(const struct kl_parquet__key *k) { return kl_slice(k, sizeof(*k)); }

static void drop_block(struct kl_parquet__cache *c, struct kl_block *b) {
    kl_map_del(&c->blocks, key_view(&b->key));
    c->bytes -= b->lru.bytes;
    kl_lru_remove(b->list, &b->lru);
    kl_block_release(b);
}

/* Returns the block to evict next from a full cache, or NULL if it is empty. */
static struct kl_block *oldest_block(const struct kl_parquet__cache *c) {
    return KL_LRU_OLDEST(struct kl_block, c->regular.count > 0 ? &c->regular : &c->probation);
}

void kl_parquet__cache_init(struct kl_parquet__cache *c, size_t max_bytes) {
    *c = (struct kl_parquet__cache){.max_bytes = max_bytes};
    pthread_mutex_init(&c->lock, NULL);
    kl_map_init(&c->blocks);
    kl_lru_init(&c->regular, SIZE_MAX, SIZE_MAX);
    kl_lru_init(&c->probation, SIZE_MAX, KL_MIN(max_bytes / PROBATION_SHARE, PROBATION_BYTES_MAX));
}

void kl_parquet__cache_deinit(struct kl_parquet__cache *c) {
    for (struct kl_block *b; (b = oldest_block(c)) != NULL;) {
        KL_ASSERT(atomic_load(&b->refs) == 1); /* all other references must have been released */
        drop_block(c, b);
    }
    kl_map_deinit(&c->blocks);
    pthread_mutex_destroy(&c->lock);
}

/* Looks up a block and marks it as most recently used. Returns a new reference to it, or NULL. The caller holds the
 * lock. */
static struct kl_block *find(struct kl_parquet__cache *c, const struct kl_parquet__key *key) {
    struct kl_block *b = kl_map_get(&c->blocks, key_view(key));
    if (b) {
        kl_lru_touch(b->list, &b->lru);
        kl_block_ref(b);
    }
    return b;
}

/* The counters of hits and misses include only blocks of rows. */
static bool has_rows(const struct kl_parquet__key *key) { return key->piece < KL_PARQUET__DIRECTORY; }

struct kl_block *kl_parquet__cache_get(struct kl_parquet__cache *c, struct kl_parquet__key key) {
    pthread_mutex_lock(&c->lock);
    struct kl_block *b = find(c, &key);
    c->hits += b != NULL && has_rows(&key);
    pthread_mutex_unlock(&c->lock);
    return b;
}

struct kl_block *kl_parquet_cached(struct kl_parquet *cold, const struct kl_segment *s, size_t group) {
    return kl_parquet__cache_get(&cold->cache, kl_parquet__key_of(s, group));
}

bool kl_parquet__cache_has_space(struct kl_parquet__cache *c) {
    pthread_mutex_lock(&c->lock);
    bool has_space = c->bytes < c->max_bytes / 4 * 3;
    pthread_mutex_unlock(&c->lock);
    return has_space;
}

/* Most blocks of a table that exceeds the cache would be evicted before their next use, and would evict the directories
 * that every read needs. A block that is read frequently is offered frequently, so it is still admitted soon. */
bool kl_parquet__cache_admits(struct kl_parquet__cache *c, const struct kl_block *b) {
    size_t bytes = kl_block_bytes(b);
    pthread_mutex_lock(&c->lock);
    bool admits = c->bytes + bytes <= c->max_bytes || ++c->n_offered % ADMISSION_INTERVAL == 0;
    c->misses += !admits; /* kl_parquet__cache_put counts the others */
    pthread_mutex_unlock(&c->lock);
    return admits;
}

/* Counts the load of a block, and returns the list that it belongs in. The caller holds the lock. */
static struct kl_lru *choose_list(struct kl_parquet__cache *c, const struct kl_block *b) {
    if (!has_rows(&b->key) || b->rows.len < b->n_rows * WIDE_ROW_BYTES) {
        return &c->regular;
    }
    uint64_t hash = kl_slice_hash(key_view(&b->key));
    int64_t now_ms = kl_clock_mono_ms();
    struct kl_parquet__loads *loads = &c->loads[hash % KL_PARQUET__LOAD_COUNTERS];
    if (loads->hash != hash >> 32 || now_ms - loads->since_ms > FREQUENT_MS) {
        *loads = (struct kl_parquet__loads){.hash = (uint32_t)(hash >> 32), .since_ms = now_ms};
    }
    return ++loads->n >= FREQUENT_LOADS ? &c->regular : &c->probation;
}

struct kl_block *kl_parquet__cache_put(struct kl_parquet__cache *c, struct kl_parquet__key key, struct kl_block *b) {
    b->key = key;
    size_t bytes = kl_block_bytes(b);
    pthread_mutex_lock(&c->lock);
    c->misses += has_rows(&key);
    struct kl_block *existing = find(c, &b->key);
    if (!existing && bytes <= c->max_bytes) {
        b->list = choose_list(c, b);
        while (kl_lru_is_full(b->list, bytes)) {
            drop_block(c, KL_LRU_OLDEST(struct kl_block, b->list));
        }
        while (c->bytes + bytes > c->max_bytes) {
            drop_block(c, oldest_block(c));
        }
        kl_map_put(&c->blocks, key_view(&b->key), b);
        kl_lru_add(b->list, &b->lru, bytes);
        c->bytes += bytes;
        kl_block_ref(b);
    }
    pthread_mutex_unlock(&c->lock);
    if (existing) {
        kl_block_release(b);
        return existing;
    }
    return b;
}

void kl_parquet_stats(struct kl_parquet *cold, struct kl_parquet_stats *ret) {
    struct kl_parquet__cache *c = &cold->cache;
    pthread_mutex_lock(&c->lock);
    *ret = (struct kl_parquet_stats){.cache_bytes = c->bytes, .cache_hits = c->hits, .cache_misses = c->misses};
    pthread_mutex_unlock(&c->lock);
}
