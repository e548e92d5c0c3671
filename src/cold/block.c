/* Blocks, which hold the rows of one row group in memory, and their cache. Blocks are immutable and reference-counted.
 * The cache has a size limit in bytes and evicts the least recently used block first.
 *
 * The cache key includes the segment's storage, path and checksum, so reusing a path for a different file cannot return
 * a stale block. A block stays in memory as long as it is referenced, even after eviction. */
#include "cold/internal.h"

#include <stdlib.h>
#include <xxhash.h>

void kl_block_ref(struct kl_block *b) {
    uint32_t before = atomic_fetch_add_explicit(&b->refs, 1, memory_order_relaxed);
    KL_ASSERT(before > 0);
}

void kl_block_release(struct kl_block *b) {
    if (!b || atomic_fetch_sub_explicit(&b->refs, 1, memory_order_acq_rel) != 1) {
        return;
    }
    kl_buf_deinit(&b->rows);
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

size_t kl_block_bytes(const struct kl_block *b) { return sizeof(*b) + b->rows.cap + b->n_rows * sizeof(*b->entries); }

/* ---- the cache ---- */

static struct kl_cold__key key_of(const struct kl_segment *s, size_t group) {
    XXH128_hash_t path = XXH3_128bits_withSeed(s->path, strlen(s->path), kl_slice_hash(kl_slice_str(s->storage_id)));
    return (struct kl_cold__key){{path.low64, path.high64}, s->checksum, group};
}

static struct kl_slice key_view(const struct kl_cold__key *k) { return kl_slice(k, sizeof(*k)); }

static void unlink_block(struct kl_cold__cache *c, struct kl_block *b) {
    *(b->newer ? &b->newer->older : &c->newest) = b->older;
    *(b->older ? &b->older->newer : &c->oldest) = b->newer;
    b->newer = b->older = NULL;
}

static void push_newest(struct kl_cold__cache *c, struct kl_block *b) {
    b->older = c->newest;
    b->newer = NULL;
    *(c->newest ? &c->newest->newer : &c->oldest) = b;
    c->newest = b;
}

static void drop_oldest(struct kl_cold__cache *c) {
    struct kl_block *b = c->oldest;
    kl_map_del(&c->blocks, key_view(&b->key));
    unlink_block(c, b);
    c->bytes -= kl_block_bytes(b);
    kl_block_release(b);
}

void kl_cold__cache_init(struct kl_cold__cache *c, size_t max_bytes) {
    *c = (struct kl_cold__cache){.max_bytes = max_bytes};
    pthread_mutex_init(&c->lock, NULL);
    kl_map_init(&c->blocks);
}

void kl_cold__cache_deinit(struct kl_cold__cache *c) {
    while (c->oldest) {
        KL_ASSERT(atomic_load(&c->oldest->refs) == 1); /* all other references must have been released */
        drop_oldest(c);
    }
    kl_map_deinit(&c->blocks);
    pthread_mutex_destroy(&c->lock);
}

/* Looks up a block and marks it as most recently used. Returns a new reference to it, or NULL. The caller holds the
 * lock. */
static struct kl_block *find(struct kl_cold__cache *c, const struct kl_cold__key *key) {
    struct kl_block *b = kl_map_get(&c->blocks, key_view(key));
    if (b) {
        unlink_block(c, b);
        push_newest(c, b);
        kl_block_ref(b);
    }
    return b;
}

struct kl_block *kl_cold_cached(struct kl_cold *cold, const struct kl_segment *s, size_t group) {
    struct kl_cold__cache *c = &cold->cache;
    struct kl_cold__key key = key_of(s, group);
    pthread_mutex_lock(&c->lock);
    struct kl_block *b = find(c, &key);
    c->hits += b != NULL;
    pthread_mutex_unlock(&c->lock);
    return b;
}

struct kl_block *kl_cold__cache_put(
    struct kl_cold__cache *c, const struct kl_segment *s, size_t group, struct kl_block *b) {
    b->key = key_of(s, group);
    size_t bytes = kl_block_bytes(b);
    pthread_mutex_lock(&c->lock);
    c->misses++;
    struct kl_block *existing = find(c, &b->key);
    if (!existing && bytes <= c->max_bytes) {
        while (c->bytes + bytes > c->max_bytes) {
            drop_oldest(c);
        }
        kl_map_put(&c->blocks, key_view(&b->key), b);
        push_newest(c, b);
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

void kl_cold_stats(struct kl_cold *cold, struct kl_cold_stats *ret) {
    struct kl_cold__cache *c = &cold->cache;
    pthread_mutex_lock(&c->lock);
    *ret = (struct kl_cold_stats){.cache_bytes = c->bytes, .cache_hits = c->hits, .cache_misses = c->misses};
    pthread_mutex_unlock(&c->lock);
}
