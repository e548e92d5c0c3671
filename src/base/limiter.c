/* A leaky bucket per key, which is stored as the time at which it will be empty. A client that exceeds the rate is
 * throttled to it, but is never locked out.
 *
 * Keys are stored as 64-bit hashes with a random seed, in a set-associative table, so memory is fixed. A new key evicts
 * the emptiest bucket of its set. A peer that can use arbitrary addresses can therefore evict other keys, which only
 * forgives their events. The sets share 16 locks. */
#include "base/limiter.h"

#include <pthread.h>
#include <stdlib.h>
#include <xxhash.h>

#define SET_SIZE 4
#define STRIPES 16
#define DEFAULT_KEYS 4096

struct bucket {
    uint64_t key; /* hash of the key; 0 marks a free entry */
    int64_t empty_ns;
    bool is_trusted;
};

struct kl_limiter {
    struct kl_rate rate;
    int64_t event_ns; /* time in which one event leaks out */
    uint64_t seed;
    size_t sets; /* a power of two */
    struct bucket *buckets;
    pthread_mutex_t locks[STRIPES]; /* lock i protects the sets whose index modulo STRIPES is i */
};

struct kl_limiter *kl_limiter_new(struct kl_rate rate) {
    struct kl_limiter *l = kl_xcalloc(1, sizeof *l);
    l->rate = rate;
    l->rate.period_ns = rate.period_ns > 0 ? rate.period_ns : KL_SECOND_NS;
    l->rate.debt_ns = rate.debt_ns > 0 ? rate.debt_ns : KL_SECOND_NS;
    l->event_ns = rate.count > 0 ? l->rate.period_ns / rate.count : 0;
    kl_random_bytes(&l->seed, sizeof l->seed);
    for (int i = 0; i < STRIPES; i++) {
        pthread_mutex_init(&l->locks[i], NULL);
    }
    for (l->sets = 1; l->sets * SET_SIZE < (rate.keys > 0 ? rate.keys : DEFAULT_KEYS);) {
        l->sets *= 2;
    }
    l->buckets = kl_xcalloc(l->sets * SET_SIZE, sizeof *l->buckets);
    return l;
}

void kl_limiter_free(struct kl_limiter *l) {
    if (!l) {
        return;
    }
    for (int i = 0; i < STRIPES; i++) {
        pthread_mutex_destroy(&l->locks[i]);
    }
    free(l->buckets);
    free(l);
}

/* A key whose set is locked. */
struct slot {
    pthread_mutex_t *lock;
    struct bucket *at;    /* the key's bucket, or the one that it would evict */
    struct bucket bucket; /* a copy of the key's bucket, or an empty one */
};

static void unlock(struct slot *s) { pthread_mutex_unlock(s->lock); }
#define auto_slot __attribute__((cleanup(unlock))) struct slot

/* Locks the set of a key, and finds its bucket. Assigning s.bucket to *s.at stores the key. */
static struct slot lock_slot(struct kl_limiter *l, struct kl_slice key) {
    const uint64_t hash = XXH3_64bits_withSeed(key.ptr, key.len, l->seed);
    const size_t index = hash & (l->sets - 1);
    struct bucket *set = l->buckets + index * SET_SIZE;
    struct slot s = {&l->locks[index % STRIPES], set, {.key = hash ? hash : 1}};
    pthread_mutex_lock(s.lock);
    for (struct bucket *b = set; b < set + SET_SIZE; b++) {
        if (b->key == s.bucket.key) {
            return (struct slot){s.lock, b, *b};
        }
        const bool is_cheaper = b->is_trusted == s.at->is_trusted ? b->empty_ns < s.at->empty_ns : s.at->is_trusted;
        s.at = is_cheaper ? b : s.at;
    }
    return s;
}

static int64_t ready_ns(const struct kl_limiter *l, const struct bucket *b) {
    return b->empty_ns - l->rate.period_ns + l->event_ns;
}

bool kl_limiter_take(struct kl_limiter *l, struct kl_slice key, int64_t now_ns) {
    if (l->rate.count == 0) {
        return true;
    }
    auto_slot s = lock_slot(l, key);
    if (now_ns < ready_ns(l, &s.bucket)) {
        return false;
    }
    s.bucket.empty_ns = KL_MAX(s.bucket.empty_ns, now_ns) + l->event_ns;
    *s.at = s.bucket;
    return true;
}

void kl_limiter_charge(struct kl_limiter *l, struct kl_slice key, int64_t n, int64_t now_ns) {
    if (l->rate.count == 0) {
        return;
    }
    auto_slot s = lock_slot(l, key);
    const int64_t latest_ns = now_ns + l->rate.debt_ns + l->rate.period_ns - l->event_ns;
    s.bucket.empty_ns = KL_MIN(KL_MAX(s.bucket.empty_ns, now_ns) + n * l->event_ns, latest_ns);
    *s.at = s.bucket;
}

int64_t kl_limiter_ready_ns(struct kl_limiter *l, struct kl_slice key) {
    auto_slot s = lock_slot(l, key);
    return ready_ns(l, &s.bucket);
}

void kl_limiter_trust(struct kl_limiter *l, struct kl_slice key) {
    auto_slot s = lock_slot(l, key);
    *s.at = (struct bucket){.key = s.bucket.key, .is_trusted = true};
}

bool kl_limiter_is_trusted(struct kl_limiter *l, struct kl_slice key) {
    auto_slot s = lock_slot(l, key);
    return s.bucket.is_trusted;
}
