/* Tracks which partitions are cached, and evicts them.
 *
 * A frequently read partition is loaded together with its archived rows (scan/load_cache.c). From then on, its shard's
 * writer thread keeps it up to date (cache_changes.c).
 *
 * All partitions and their indexes share one memory budget, which is charged before memory is allocated. When the
 * budget is exhausted, partitions that have not been read for a few seconds are evicted, least recently used first. An
 * active partition is evicted only for an owner (a user or a shared table) that uses less of the cache than its own
 * owner. One user therefore cannot monopolize the cache, and if the working set does not fit, part of it stays cached
 * instead of thrashing. */
#include "storage/cache/internal.h"
#include "storage/cache/shard_cache.h"

#include <stdlib.h>

#define IDLE_NS (5 * INT64_C(1000000000))
/* minimum accumulated cost of uncached reads before a partition or index is considered for loading */
#define MIN_MISS_COST 1024

static uint64_t hash_of(uint32_t id, struct kl_slice user) {
    return kl_slice_hash(user) * 0x9E3779B97F4A7C15ull + id * 0xD1B54A32D192ED03ull;
}

static size_t bucket_of(uint64_t hash) { return hash >> 32 & (KL__CACHE_BUCKETS - 1); }

void kl__cached_partition_release(struct kl__cached_partition *p) {
    if (p == NULL || atomic_fetch_sub(&p->refs, 1) > 1) {
        return;
    }
    kl__cached_index_free(p->indexes);
    kl__column_cache_deinit(&p->columns);
    kl__cached_rows_free(p);
    for (struct kl__backlog *b = p->backlog, *next; b != NULL; b = next) {
        next = b->next;
        free(b);
    }
    pthread_mutex_destroy(&p->lock);
    pthread_mutex_destroy(&p->freed_lock);
    free(p);
}

/* ---- helpers; the caller holds the cache's lock ---- */

static struct kl__cached_partition *find_partition(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user) {
    uint64_t hash = hash_of(table, user);
    struct kl__cached_partition *p = r->buckets[bucket_of(hash)];
    while (p != NULL && !(p->hash == hash && p->table == table && kl_slice_eq(p->user, user))) {
        p = p->next;
    }
    return p;
}

static void unswept_unlink(struct kl__cached_partition *p) {
    if (p->is_unswept) {
        LIST_REMOVE(p, in_unswept);
        p->is_unswept = false;
    }
}

/* Removes a partition from the cache and adds it to the list `evicted`, which unlock_cache releases. */
static void remove_partition(
    struct kl__partition_cache *r, struct kl__cached_partition *p, struct kl__cached_partition **evicted) {
    struct kl__cached_partition **at = &r->buckets[bucket_of(p->hash)];
    while (*at != p) {
        at = &(*at)->next;
    }
    *at = p->next;
    kl_lru_remove(&r->lru, &p->lru);
    unswept_unlink(p);
    r->count--;
    r->bytes -= p->bytes;
    r->owner_bytes[p->owner] -= p->bytes;
    p->dropped = true;
    p->next = *evicted;
    *evicted = p;
}

/* Unlocks the cache and then releases the evicted partitions. Freeing a large partition takes milliseconds, and must
 * not delay readers. */
static void unlock_cache(struct kl__partition_cache *r, struct kl__cached_partition *evicted) {
    pthread_mutex_unlock(&r->lock);
    for (struct kl__cached_partition *next; evicted != NULL; evicted = next) {
        next = evicted->next;
        kl__cached_partition_release(evicted);
    }
}

/* Chooses a partition to evict in favor of `p`, whose owner (a user or a shared table) is about to use `wanted` bytes.
 * Returns NULL if none may be evicted. */
static struct kl__cached_partition *choose_victim(
    struct kl__partition_cache *r, const struct kl__cached_partition *p, size_t wanted, int64_t now_ns) {
    struct kl__cached_partition *victim = NULL;
    KL_LRU_EACH (struct kl__cached_partition, v, &r->lru) {
        if (v == p || !v->ready) {
            continue;
        }
        if (now_ns - v->used_ns > IDLE_NS) {
            return v;
        }
        if (v->owner != p->owner &&
            r->owner_bytes[v->owner] > (victim != NULL ? r->owner_bytes[victim->owner] : wanted)) {
            victim = v;
        }
    }
    return victim;
}

/* Evicts partitions until `bytes` more fit into the budget, and returns false if that is not possible. A partition that
 * is written but no longer read may not evict others. */
static bool make_space(struct kl__cached_partition *p, size_t bytes, struct kl__cached_partition **evicted) {
    struct kl__partition_cache *r = p->cache;
    size_t pending_bytes = KL_MAX(bytes, p->expected_bytes - KL_MIN(p->expected_bytes, p->bytes));
    if (p->bytes + pending_bytes > r->max_bytes) {
        return false;
    }
    while (r->bytes + bytes > r->max_bytes) {
        int64_t now_ns = kl_clock_mono_ns();
        bool only_written = p->ready && now_ns - p->used_ns > IDLE_NS;
        struct kl__cached_partition *victim =
            only_written ? NULL : choose_victim(r, p, r->owner_bytes[p->owner] + pending_bytes, now_ns);
        if (victim == NULL) {
            return false;
        }
        remove_partition(r, victim, evicted);
    }
    return true;
}

/* ---- memory accounting ---- */

bool kl__cached_partition_charge(struct kl__cached_partition *p, size_t bytes) {
    struct kl__partition_cache *r = p->cache;
    struct kl__cached_partition *evicted = NULL;
    pthread_mutex_lock(&r->lock);
    bool fits = !p->dropped && make_space(p, bytes, &evicted);
    if (fits) {
        p->bytes += bytes;
        r->bytes += bytes;
        r->owner_bytes[p->owner] += bytes;
    }
    unlock_cache(r, evicted);
    return fits;
}

void kl__cached_partition_refund(struct kl__cached_partition *p, size_t bytes) {
    struct kl__partition_cache *r = p->cache;
    pthread_mutex_lock(&r->lock);
    if (!p->dropped) {
        p->bytes -= bytes;
        r->bytes -= bytes;
        r->owner_bytes[p->owner] -= bytes;
    }
    pthread_mutex_unlock(&r->lock);
}

void kl__cached_partition_request_sweep(struct kl__cached_partition *p) {
    struct kl__partition_cache *r = p->cache;
    pthread_mutex_lock(&r->lock);
    if (!p->dropped && !p->is_unswept) {
        LIST_INSERT_HEAD(&r->unswept, p, in_unswept);
        p->is_unswept = true;
    }
    pthread_mutex_unlock(&r->lock);
}

void kl__partition_cache_sweep(struct kl__partition_cache *r, struct kl_kv *store) {
    struct kl__cached_partition **due = NULL;
    size_t n = 0, cap = 0;
    pthread_mutex_lock(&r->lock);
    for (struct kl__cached_partition *p; (p = LIST_FIRST(&r->unswept)) != NULL;) {
        KL_GROW(due, cap, n + 1);
        due[n++] = p;
        p->refs++;
        unswept_unlink(p);
    }
    pthread_mutex_unlock(&r->lock);

    for (size_t i = 0; i < n; i++) {
        struct kl__cached_partition *p = due[i];
        pthread_mutex_lock(&p->lock);
        kl__cached_rows_reclaim(p, store);
        if (p->dying != NULL) {
            kl__cached_partition_request_sweep(p);
        }
        pthread_mutex_unlock(&p->lock);
        kl__cached_partition_release(p);
    }
    free(due);
}

/* ---- adding and removing partitions ---- */

struct kl__cached_partition *kl__cached_partition_insert(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes) {
    struct kl__cached_partition *p = kl_xcalloc(1, sizeof(*p) + user.len), *evicted = NULL;
    p->refs = 1;
    p->cache = r;
    kl__column_cache_init(&p->columns);
    p->hash = hash_of(table, user);
    p->table = table;
    if (user.len > 0) {
        memcpy(p + 1, user.ptr, user.len);
    }
    p->user = kl_slice((const char *)(p + 1), user.len);
    p->owner = bucket_of(hash_of(user.len > 0 ? 0 : table, user));
    p->expected_bytes = expected_bytes;
    p->loading = true;
    p->backlog_end = &p->backlog;
    pthread_mutex_init(&p->lock, NULL);
    pthread_mutex_init(&p->freed_lock, NULL);
    pthread_mutex_lock(&r->lock);
    bool inserted = find_partition(r, table, user) == NULL && make_space(p, expected_bytes, &evicted);
    if (inserted) {
        p->refs++;
        p->next = r->buckets[bucket_of(p->hash)];
        r->buckets[bucket_of(p->hash)] = p;
        p->used_ns = kl_clock_mono_ns();
        kl_lru_add(&r->lru, &p->lru, 0);
        r->count++;
    }
    unlock_cache(r, evicted);
    if (!inserted || !kl__cached_partition_charge(p, sizeof(*p) + user.len)) {
        if (inserted) {
            kl__cached_partition_drop(p);
        }
        kl__cached_partition_release(p);
        return NULL;
    }
    return p;
}

void kl__cached_partition_drop(struct kl__cached_partition *p) {
    struct kl__cached_partition *evicted = NULL;
    pthread_mutex_lock(&p->cache->lock);
    if (!p->dropped) {
        remove_partition(p->cache, p, &evicted);
    }
    unlock_cache(p->cache, evicted);
}

void kl__partition_cache_drop(struct kl__partition_cache *r, uint32_t table, const struct kl_slice *user) {
    struct kl__cached_partition *evicted = NULL;
    pthread_mutex_lock(&r->lock);
    struct kl__cached_partition *found = user != NULL ? find_partition(r, table, *user) : NULL;
    if (found != NULL) {
        remove_partition(r, found, &evicted);
    } else if (user == NULL) {
        KL_LRU_EACH (struct kl__cached_partition, p, &r->lru) {
            if (p->table == table) {
                remove_partition(r, p, &evicted);
            }
        }
    }
    unlock_cache(r, evicted);
}

void kl__partition_cache_drop_shard(struct kl__partition_cache *r, uint16_t shard, unsigned user_shards) {
    struct kl__cached_partition *evicted = NULL;
    pthread_mutex_lock(&r->lock);
    KL_LRU_EACH (struct kl__cached_partition, p, &r->lru) {
        if (p->user.len > 0 && kl_shard_of_user(p->user, user_shards) == shard) {
            remove_partition(r, p, &evicted);
        }
    }
    unlock_cache(r, evicted);
}

/* ---- lookup ---- */

struct kl__cached_partition *kl__cached_partition_hold(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user) {
    pthread_mutex_lock(&r->lock);
    struct kl__cached_partition *p = find_partition(r, table, user);
    if (p != NULL) {
        p->refs++;
    }
    pthread_mutex_unlock(&r->lock);
    return p;
}

struct kl__cached_partition *kl__cached_partition_find(
    struct kl__partition_cache *r, const struct kl_table *t, struct kl_slice user) {
    if (r->count == 0) {
        return NULL;
    }
    int64_t now_ns = kl_clock_mono_ns();
    pthread_mutex_lock(&r->lock);
    struct kl__cached_partition *p = find_partition(r, t->id, t->type == KL_TABLE_USER ? user : KL_SLICE_NONE);
    if (p != NULL && p->ready && p->version <= t->version) {
        p->refs++;
        p->used_ns = now_ns;
        kl_lru_touch(&r->lru, &p->lru);
    } else {
        p = NULL;
    }
    pthread_mutex_unlock(&r->lock);
    return p;
}

size_t kl__cached_partition_size(struct kl__partition_cache *r, const struct kl_table *t, struct kl_slice user) {
    struct kl__cached_partition *p = kl__cached_partition_find(r, t, user);
    size_t rows = p != NULL ? p->rows : 0;
    kl__cached_partition_release(p);
    return rows;
}

/* Restored rows can have a _seq above their shard's last one, so the result is at least p->loaded, which covers all
 * loaded rows. Every later change has a higher _seq than those rows. */
int64_t kl__cached_partition_stamp(const struct kl__cached_partition *p, int64_t last_seq) {
    return last_seq >= p->since ? KL_MAX(last_seq, p->loaded) : 0;
}

/* ---- miss accounting ---- */

uint64_t kl__partition_cache_missed(struct kl__partition_cache *r, uint32_t id, struct kl_slice user, uint64_t cost) {
    if (r->max_bytes == 0) {
        return 0;
    }
    uint64_t hash = hash_of(id, user), tag = hash >> 8 & 0xFFFFFF;
    _Atomic uint64_t *at = &r->missed[bucket_of(hash)];
    uint64_t counter = atomic_load_explicit(at, memory_order_relaxed);
    counter = counter >> 40 == tag ? counter : 0;
    uint64_t uses = KL_MIN((counter >> 32 & 0xFF) + 1, (uint64_t)3), before = (uint32_t)counter;
    uint64_t sum = before + KL_MIN(cost, (uint64_t)1 << 30);
    bool doubled = (sum ^ before) > before; /* true if adding the cost made the sum reach the next power of two */
    atomic_store_explicit(at, tag << 40 | uses << 32 | (sum >> 31 ? sum >> 2 : sum), memory_order_relaxed);
    return sum >= MIN_MISS_COST && (uses == 2 || (uses > 2 && doubled)) ? sum : 0;
}

void kl__partition_cache_reset_misses(struct kl__partition_cache *r, uint32_t id, struct kl_slice user) {
    r->missed[bucket_of(hash_of(id, user))] = 0;
}

/* ---- cache lifecycle and statistics ---- */

struct kl__partition_cache *kl__partition_cache_new(size_t max_bytes) {
    struct kl__partition_cache *r = kl_xcalloc(1, sizeof(*r));
    r->max_bytes = max_bytes;
    kl_lru_init(&r->lru, SIZE_MAX, SIZE_MAX);
    pthread_mutex_init(&r->lock, NULL);
    pthread_cond_init(&r->commit_ended, NULL);
    return r;
}

void kl__partition_cache_free(struct kl__partition_cache *r) {
    if (r == NULL) {
        return;
    }
    struct kl__cached_partition *evicted = NULL;
    pthread_mutex_lock(&r->lock);
    KL_LRU_EACH (struct kl__cached_partition, p, &r->lru) {
        remove_partition(r, p, &evicted);
    }
    unlock_cache(r, evicted);
    pthread_cond_destroy(&r->commit_ended);
    pthread_mutex_destroy(&r->lock);
    free(r);
}

void kl__partition_cache_stats(struct kl__partition_cache *r, uint64_t *ret_partitions, uint64_t *ret_bytes) {
    *ret_partitions = r->count;
    *ret_bytes = r->bytes;
}
