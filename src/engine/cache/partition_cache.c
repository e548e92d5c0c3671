/* Which partitions are in memory.
 *
 * A partition that is read again and again is loaded, archived rows too (scan/load_cache.c), and the writer of its
 * shard keeps it up from then on (cache_changes.c).
 *
 * Memory. One budget is for all partitions with their indexes, and is charged before memory is taken. When it is used
 * up, partitions give way that nobody has read for some seconds, the oldest first. Those in use give way only to an
 * owner who has less than theirs; an owner is a user or a shared table. So one user cannot take the cache from the
 * others, and when more is in use than fits, some of it stays, instead of all being loaded in turn. */
#include "engine/cache/internal.h"

#include <stdlib.h>

#define IDLE_NS (5 * INT64_C(1000000000))
#define FIRST_MISSES 1024 /* less costs too little to think of loading */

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
    free(p);
}

/* ---- with the lock held ---- */

static struct kl__cached_partition *find_partition(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user) {
    uint64_t hash = hash_of(table, user);
    struct kl__cached_partition *p = r->buckets[bucket_of(hash)];
    while (p != NULL && !(p->hash == hash && p->table == table && kl_slice_eq(p->user, user))) {
        p = p->next;
    }
    return p;
}

static void unlink_use(struct kl__partition_cache *r, struct kl__cached_partition *p) {
    *(p->older != NULL ? &p->older->newer : &r->oldest) = p->newer;
    *(p->newer != NULL ? &p->newer->older : &r->newest) = p->older;
}

static void link_use(struct kl__partition_cache *r, struct kl__cached_partition *p, int64_t now_ns) {
    p->used_ns = now_ns;
    p->older = r->newest;
    p->newer = NULL;
    *(r->newest != NULL ? &r->newest->newer : &r->oldest) = p;
    r->newest = p;
}

/* Out of the cache and onto the list `gone`, which unlock_cache releases. */
static void remove_partition(
    struct kl__partition_cache *r, struct kl__cached_partition *p, struct kl__cached_partition **gone) {
    struct kl__cached_partition **at = &r->buckets[bucket_of(p->hash)];
    while (*at != p) {
        at = &(*at)->next;
    }
    *at = p->next;
    unlink_use(r, p);
    r->count--;
    r->bytes -= p->bytes;
    r->of_owner[p->owner] -= p->bytes;
    p->dropped = true;
    p->next = *gone;
    *gone = p;
}

/* Giving back the memory of a large partition takes milliseconds, for which no reader should wait. */
static void unlock_cache(struct kl__partition_cache *r, struct kl__cached_partition *gone) {
    pthread_mutex_unlock(&r->lock);
    for (struct kl__cached_partition *next; gone != NULL; gone = next) {
        next = gone->next;
        kl__cached_partition_release(gone);
    }
}

/* The partition that gives way to p, whose owner is about to have `wanted` bytes; NULL: none does. */
static struct kl__cached_partition *choose_victim(
    struct kl__partition_cache *r, const struct kl__cached_partition *p, size_t wanted, int64_t now_ns) {
    struct kl__cached_partition *victim = NULL;
    for (struct kl__cached_partition *v = r->oldest; v != NULL; v = v->newer) {
        if (v == p || !v->ready) {
            continue;
        }
        if (now_ns - v->used_ns > IDLE_NS) {
            return v;
        }
        if (v->owner != p->owner && r->of_owner[v->owner] > (victim != NULL ? r->of_owner[victim->owner] : wanted)) {
            victim = v;
        }
    }
    return victim;
}

static bool make_room(struct kl__cached_partition *p, size_t bytes, struct kl__cached_partition **gone) {
    struct kl__partition_cache *r = p->cache;
    size_t to_come = KL_MAX(bytes, p->expected_bytes - KL_MIN(p->expected_bytes, p->bytes));
    if (p->bytes + to_come > r->max_bytes) {
        return false;
    }
    while (r->bytes + bytes > r->max_bytes) {
        int64_t now_ns = kl_clock_mono_ns();
        bool only_written = p->ready && now_ns - p->used_ns > IDLE_NS;
        struct kl__cached_partition *victim =
            only_written ? NULL : choose_victim(r, p, r->of_owner[p->owner] + to_come, now_ns);
        if (victim == NULL) {
            return false;
        }
        remove_partition(r, victim, gone);
    }
    return true;
}

/* ---- memory ---- */

bool kl__cached_partition_charge(struct kl__cached_partition *p, size_t bytes) {
    struct kl__partition_cache *r = p->cache;
    struct kl__cached_partition *gone = NULL;
    pthread_mutex_lock(&r->lock);
    bool fits = !p->dropped && make_room(p, bytes, &gone);
    if (fits) {
        p->bytes += bytes;
        r->bytes += bytes;
        r->of_owner[p->owner] += bytes;
    }
    unlock_cache(r, gone);
    return fits;
}

void kl__cached_partition_refund(struct kl__cached_partition *p, size_t bytes) {
    struct kl__partition_cache *r = p->cache;
    pthread_mutex_lock(&r->lock);
    if (!p->dropped) {
        p->bytes -= bytes;
        r->bytes -= bytes;
        r->of_owner[p->owner] -= bytes;
    }
    pthread_mutex_unlock(&r->lock);
}

/* ---- coming and going ---- */

struct kl__cached_partition *kl__cached_partition_enter(
    struct kl__partition_cache *r, uint32_t table, struct kl_slice user, size_t expected_bytes) {
    struct kl__cached_partition *p = kl_xcalloc(1, sizeof(*p) + user.len), *gone = NULL;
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
    pthread_mutex_lock(&r->lock);
    bool enters = find_partition(r, table, user) == NULL && make_room(p, expected_bytes, &gone);
    if (enters) {
        p->refs++;
        p->next = r->buckets[bucket_of(p->hash)];
        r->buckets[bucket_of(p->hash)] = p;
        link_use(r, p, kl_clock_mono_ns());
        r->count++;
    }
    unlock_cache(r, gone);
    if (!enters || !kl__cached_partition_charge(p, sizeof(*p) + user.len)) {
        if (enters) {
            kl__cached_partition_drop(p);
        }
        kl__cached_partition_release(p);
        return NULL;
    }
    return p;
}

void kl__cached_partition_drop(struct kl__cached_partition *p) {
    struct kl__cached_partition *gone = NULL;
    pthread_mutex_lock(&p->cache->lock);
    if (!p->dropped) {
        remove_partition(p->cache, p, &gone);
    }
    unlock_cache(p->cache, gone);
}

void kl__partition_cache_drop(struct kl__partition_cache *r, uint32_t table, const struct kl_slice *user) {
    struct kl__cached_partition *gone = NULL;
    pthread_mutex_lock(&r->lock);
    struct kl__cached_partition *p = user != NULL ? find_partition(r, table, *user) : r->oldest;
    for (struct kl__cached_partition *next; p != NULL; p = next) {
        next = user != NULL ? NULL : p->newer;
        if (p->table == table) {
            remove_partition(r, p, &gone);
        }
    }
    unlock_cache(r, gone);
}

/* ---- finding ---- */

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
        unlink_use(r, p);
        link_use(r, p, now_ns);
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

/* Restored rows may have numbers above their shard's last one. Every later change has a higher one than they. */
int64_t kl__cached_partition_stamp(const struct kl__cached_partition *p, int64_t last_seq) {
    return last_seq >= p->since ? KL_MAX(last_seq, p->loaded) : 0;
}

/* ---- what is worth loading ---- */

uint64_t kl__partition_cache_missed(struct kl__partition_cache *r, uint32_t id, struct kl_slice user, uint64_t cost) {
    if (r->max_bytes == 0) {
        return 0;
    }
    uint64_t hash = hash_of(id, user), tag = hash >> 8 & 0xFFFFFF;
    _Atomic uint64_t *at = &r->missed[bucket_of(hash)];
    uint64_t was = atomic_load_explicit(at, memory_order_relaxed);
    was = was >> 40 == tag ? was : 0;
    uint64_t uses = KL_MIN((was >> 32 & 0xFF) + 1, (uint64_t)3), before = (uint32_t)was;
    uint64_t sum = before + KL_MIN(cost, (uint64_t)1 << 30);
    bool doubled = (sum ^ before) > before; /* its highest bit is a new one */
    atomic_store_explicit(at, tag << 40 | uses << 32 | (sum >> 31 ? sum >> 2 : sum), memory_order_relaxed);
    return sum >= FIRST_MISSES && (uses == 2 || (uses > 2 && doubled)) ? sum : 0;
}

void kl__partition_cache_forget_misses(struct kl__partition_cache *r, uint32_t id, struct kl_slice user) {
    r->missed[bucket_of(hash_of(id, user))] = 0;
}

/* ---- the whole ---- */

struct kl__partition_cache *kl__partition_cache_new(size_t max_bytes) {
    struct kl__partition_cache *r = kl_xcalloc(1, sizeof(*r));
    r->max_bytes = max_bytes;
    pthread_mutex_init(&r->lock, NULL);
    pthread_cond_init(&r->commit_ended, NULL);
    return r;
}

void kl__partition_cache_free(struct kl__partition_cache *r) {
    if (r == NULL) {
        return;
    }
    struct kl__cached_partition *gone = NULL;
    pthread_mutex_lock(&r->lock);
    while (r->oldest != NULL) {
        remove_partition(r, r->oldest, &gone);
    }
    unlock_cache(r, gone);
    pthread_cond_destroy(&r->commit_ended);
    pthread_mutex_destroy(&r->lock);
    free(r);
}

void kl__partition_cache_stats(struct kl__partition_cache *r, uint64_t *ret_partitions, uint64_t *ret_bytes) {
    *ret_partitions = r->count;
    *ret_bytes = r->bytes;
}
