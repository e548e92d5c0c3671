/* A token bucket per key. Each bucket holds at most `per_sec` tokens and gains that many per second. A client that
 * exceeds the rate is throttled to it, but is never locked out.
 *
 * Keys are stored as 64-bit hashes with a random seed, in a four-way set-associative table that evicts the least
 * recently used entry, so memory is fixed. A peer that can use arbitrary addresses can evict other keys, which only
 * gives those keys a full bucket. The sets share 16 locks. */
#include "base/limiter.h"

#include <pthread.h>
#include <stdlib.h>
#include <xxhash.h>

#define SET_SIZE 4
#define STRIPES 16
#define SECOND_NS 1000000000LL

struct entry {
    uint64_t key; /* hash of the key; 0 marks a free entry */
    int64_t last_ns;
    int64_t tokens_ns; /* token bucket level in nanoseconds; one token equals SECOND_NS / per_sec */
};

struct kl_limiter {
    struct kl_limiter_options options;
    uint64_t seed;
    size_t sets; /* number of four-entry sets in the hash table; a power of two */
    struct entry *entries;
    pthread_mutex_t locks[STRIPES]; /* lock i protects the hash table's sets whose index modulo STRIPES is i */
};

struct kl_limiter *kl_limiter_new(const struct kl_limiter_options *o) {
    struct kl_limiter *l = kl_xcalloc(1, sizeof *l);
    l->options = *o;
    kl_random_bytes(&l->seed, sizeof l->seed);
    for (int i = 0; i < STRIPES; i++) {
        pthread_mutex_init(&l->locks[i], NULL);
    }
    size_t want = o->keys ? o->keys : 4096;
    for (l->sets = 1; l->sets * SET_SIZE < want;) {
        l->sets *= 2;
    }
    if (o->per_sec) {
        l->entries = kl_xcalloc(l->sets * SET_SIZE, sizeof *l->entries);
    }
    return l;
}

void kl_limiter_free(struct kl_limiter *l) {
    if (!l) {
        return;
    }
    for (int i = 0; i < STRIPES; i++) {
        pthread_mutex_destroy(&l->locks[i]);
    }
    free(l->entries);
    free(l);
}

static struct entry *find(struct entry *set, uint64_t key, int64_t now_ns) {
    struct entry *oldest = set;
    for (int i = 0; i < SET_SIZE; i++) {
        if (set[i].key == key) {
            return &set[i];
        }
        if (set[i].key == 0 || (oldest->key != 0 && set[i].last_ns < oldest->last_ns)) {
            oldest = &set[i];
        }
    }
    *oldest = (struct entry){.key = key, .last_ns = now_ns, .tokens_ns = SECOND_NS};
    return oldest;
}

/* Takes `n` tokens. If the bucket has fewer, returns false, unless `may_overdraw` allows a debt, which has a limit.
 * If `n` is 0, only tests whether the bucket has a token. */
static bool take(struct kl_limiter *l, struct kl_slice key, uint32_t n, bool may_overdraw, int64_t now_ns) {
    if (!l->options.per_sec) {
        return true;
    }
    uint64_t hash = XXH3_64bits_withSeed(key.ptr, key.len, l->seed);
    size_t set = hash & (l->sets - 1);
    int64_t token_ns = SECOND_NS / l->options.per_sec;
    pthread_mutex_t *lock = &l->locks[set % STRIPES];

    pthread_mutex_lock(lock);
    struct entry *e = find(l->entries + set * SET_SIZE, hash ? hash : 1, now_ns);
    e->tokens_ns = KL_MIN(e->tokens_ns + KL_MAX(now_ns - e->last_ns, (int64_t)0), SECOND_NS);
    e->last_ns = now_ns;
    bool ok = may_overdraw || e->tokens_ns >= KL_MAX(n, 1u) * token_ns;
    if (ok) {
        e->tokens_ns = KL_MAX(e->tokens_ns - n * token_ns, token_ns - KL_MAX(l->options.debt_s, 1u) * SECOND_NS);
    }
    pthread_mutex_unlock(lock);
    return ok;
}

bool kl_limiter_take(struct kl_limiter *l, struct kl_slice key, int64_t now_ns) {
    return take(l, key, 1, false, now_ns);
}

void kl_limiter_charge(struct kl_limiter *l, struct kl_slice key, uint32_t n, int64_t now_ns) {
    take(l, key, n, true, now_ns);
}

bool kl_limiter_is_exhausted(struct kl_limiter *l, struct kl_slice key, int64_t now_ns) {
    return !take(l, key, 0, false, now_ns);
}
