/* A cache of rows that were read by primary key. Each event loop has its own, so a point read of a cached row touches
 * only memory.
 *
 * Entries are validated on lookup instead of being invalidated by writers. The engine has an array of stamps, each
 * shared by all keys that hash to it. A stamp's low bits count the finished commits that changed one of its keys, and
 * its high bits count the commits in progress. The low count would take years to overflow into the high bits. A writer
 * increments the high count before a commit can become visible. After the commit, it decrements the high count and
 * increments the low count.
 *
 * A reader loads the stamp, reads the store, and caches the row with that stamp. The row is used only while the stamp
 * is unchanged and no commit is in progress, so the cache always returns the same row as the store.
 *
 * Each bucket has four entries, and a clock hand evicts entries when the byte budget is exhausted. A cache belongs to
 * one thread, whereas all threads share the stamps. */
#include "storage/cache/cache.h"

#include <stdlib.h>

#define BUCKET_SLOTS 4
#define BYTES_PER_SLOT 128
#define MAX_ROW_BYTES 4096
#define IN_PROGRESS (1ull << 40)
#define LARGE (1ull << 63)

struct slot {
    uint64_t hash; /* hash of the key, or 0 if the slot is free */
    uint64_t stamp;
    int64_t seq;
    uint32_t key_len, row_len, cap;
    char *data; /* the key followed by the row */
};
struct kl__row_cache {
    struct slot *slots;
    size_t n_buckets; /* number of buckets; a power of two */
    size_t bytes, max_bytes;
    size_t hand;
    /* statistics, written only by the owning thread; `held` is the size in bytes */
    _Atomic uint64_t hits, misses, held;
};

/* ---- stamps ---- */

static _Atomic uint64_t *stamp_of(struct kl__key_stamps *s, uint64_t hash) {
    return &s->stamps[hash >> 8 & (KL__KEY_STAMPS - 1)];
}

uint64_t kl__key_stamp(struct kl__key_stamps *s, uint64_t hash) {
    return atomic_load_explicit(stamp_of(s, hash), memory_order_acquire);
}

void kl__key_change_begin(struct kl__key_stamps *s, uint64_t hash) { atomic_fetch_add(stamp_of(s, hash), IN_PROGRESS); }

void kl__key_change_end(struct kl__key_stamps *s, uint64_t hash) {
    atomic_fetch_add(stamp_of(s, hash), 1 - IN_PROGRESS);
}

void kl__key_mark_large(struct kl__key_stamps *s, uint64_t hash) { atomic_fetch_or(stamp_of(s, hash), LARGE); }

void kl__keys_invalidate_all(struct kl__key_stamps *s) {
    for (size_t i = 0; i < KL__KEY_STAMPS; i++) {
        atomic_fetch_add(&s->stamps[i], 1);
    }
}

/* ---- the cache ---- */

struct kl__row_cache *kl__row_cache_new(size_t max_bytes) {
    struct kl__row_cache *c = kl_xcalloc(1, sizeof(*c));
    c->max_bytes = max_bytes;
    c->n_buckets = 64;
    while (c->n_buckets * BUCKET_SLOTS * BYTES_PER_SLOT < max_bytes) {
        c->n_buckets *= 2;
    }
    /* the memory pages of the slots become resident only as they are used */
    c->slots = kl_xcalloc(c->n_buckets * BUCKET_SLOTS, sizeof(*c->slots));
    return c;
}

void kl__row_cache_free(struct kl__row_cache *c) {
    if (c == NULL) {
        return;
    }
    for (size_t i = 0; c->bytes > 0 && i < c->n_buckets * BUCKET_SLOTS; i++) {
        free(c->slots[i].data);
    }
    free(c->slots);
    free(c);
}

void kl__row_cache_stats(const struct kl__row_cache *c, struct kl__row_cache_stats *ret) {
    *ret = (struct kl__row_cache_stats){
        .bytes = atomic_load(&c->held), .hits = atomic_load(&c->hits), .misses = atomic_load(&c->misses)};
}

static struct slot *bucket_of(struct kl__row_cache *c, uint64_t hash) {
    return &c->slots[(hash >> 32 & (c->n_buckets - 1)) * BUCKET_SLOTS];
}

static bool slot_holds(const struct slot *s, uint64_t hash, struct kl_slice key) {
    return s->hash == hash && s->key_len == key.len && memcmp(s->data, key.ptr, key.len) == 0;
}

bool kl__row_cache_get(struct kl__row_cache *c, uint64_t hash, struct kl_slice key, uint64_t stamp, int64_t *ret_seq,
    struct kl_slice *ret) {
    struct slot *b = bucket_of(c, hash |= 1);
    for (int i = 0; i < BUCKET_SLOTS; i++) {
        if (slot_holds(&b[i], hash, key)) {
            *ret_seq = b[i].seq;
            *ret = kl_slice(b[i].data + b[i].key_len, b[i].row_len);
            bool newest = b[i].stamp == stamp && stamp < IN_PROGRESS;
            kl_count(newest ? &c->hits : &c->misses, 1);
            return newest;
        }
    }
    kl_count(&c->misses, 1);
    return false;
}

static void clear_slot(struct kl__row_cache *c, struct slot *s) {
    c->bytes -= s->cap;
    free(s->data);
    *s = (struct slot){0};
}

/* Returns the slot that already holds this key, or else a free slot in its bucket, or else a slot to overwrite. */
static struct slot *choose_slot(struct kl__row_cache *c, uint64_t hash, struct kl_slice key) {
    struct slot *b = bucket_of(c, hash), *best = &b[hash >> 60 & (BUCKET_SLOTS - 1)];
    for (int i = 0; i < BUCKET_SLOTS; i++) {
        if (slot_holds(&b[i], hash, key)) {
            return &b[i];
        }
        best = b[i].hash == 0 ? &b[i] : best;
    }
    return best;
}

void kl__row_cache_put(
    struct kl__row_cache *c, uint64_t hash, struct kl_slice key, uint64_t stamp, int64_t seq, struct kl_slice row) {
    size_t need = key.len + row.len;
    if (stamp >= IN_PROGRESS || need > MAX_ROW_BYTES || need > c->max_bytes) {
        return;
    }
    struct slot *s = choose_slot(c, hash |= 1, key);
    if (s->cap < need) {
        clear_slot(c, s);
        /* Evict rows in round-robin order until the new one fits. */
        for (size_t n_checked = 0; c->bytes + need > c->max_bytes && n_checked < c->n_buckets * BUCKET_SLOTS;
             n_checked++) {
            clear_slot(c, &c->slots[c->hand]);
            c->hand = (c->hand + 1) % (c->n_buckets * BUCKET_SLOTS);
        }
        s->data = kl_xmalloc(need);
        s->cap = (uint32_t)need;
        c->bytes += need;
    }
    s->hash = hash;
    s->stamp = stamp;
    s->seq = seq;
    s->key_len = (uint32_t)key.len;
    s->row_len = (uint32_t)row.len;
    memcpy(s->data, key.ptr, key.len);
    memcpy(s->data + key.len, row.ptr, row.len);
    atomic_store_explicit(&c->held, c->bytes, memory_order_relaxed);
}
