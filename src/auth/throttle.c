/* Throttles failed logins, so that password guessing is slowed down without locking out the account's owner.
 *
 * Failures are counted per pair of address and account, and per address across all accounts. Each counter is a leaky
 * bucket that drains over time. A client whose bucket is full must wait, while clients at other addresses are
 * unaffected. Nonexistent accounts are counted like any other, so the response does not reveal which accounts exist. A
 * correct password empties the bucket of that address and account and marks the pair as known, which gives its later
 * logins priority over unknown clients.
 *
 * Memory use is fixed, because the table is 4-way set-associative. A new key evicts the emptiest bucket of its set,
 * preferring entries without a successful login. All functions may be called from any thread. */
#include "auth/auth.h"

#include <pthread.h>
#include <stdlib.h>
#include <xxhash.h>

#define SET_SIZE 4
#define SETS 8192
#define SECOND_NS 1000000000LL

struct slot {
    uint64_t key;        /* hash of the address and account; 0 marks a free entry of the table */
    int64_t empty_at_ns; /* time at which this entry's leaky bucket of failed logins will have drained */
    bool known;          /* true if a login to this account from this address has succeeded */
};

/* A rate limit: a burst of failures is allowed, and after that one failure per interval. */
struct rate {
    int64_t burst, interval_ns;
};
static const struct rate account_rate = {5, 20 * SECOND_NS}, address_rate = {100, 2 * SECOND_NS};

struct kl_throttle {
    uint64_t seed;
    pthread_mutex_t lock; /* protects the table of failure counters */
    struct slot slots[SETS * SET_SIZE];
};

struct kl_throttle *kl_throttle_new(void) {
    struct kl_throttle *g = kl_xcalloc(1, sizeof *g);
    kl_random_bytes(&g->seed, sizeof g->seed);
    pthread_mutex_init(&g->lock, NULL);
    return g;
}

void kl_throttle_free(struct kl_throttle *g) {
    if (g) {
        pthread_mutex_destroy(&g->lock);
        free(g);
    }
}

static uint64_t hash(struct kl_slice s, uint64_t seed) {
    return s.len ? XXH3_64bits_withSeed(s.ptr, s.len, seed) : seed;
}

static uint64_t key_of(const struct kl_throttle *g, struct kl_slice address, struct kl_slice account) {
    uint64_t key = hash(account, hash(address, g->seed));
    return key ? key : 1;
}

uint64_t kl_throttle_address_key(const struct kl_throttle *g, struct kl_slice address) {
    return key_of(g, address, KL_SLICE_NONE);
}

static struct slot *find(struct kl_throttle *g, uint64_t key) {
    struct slot *set = &g->slots[key % SETS * SET_SIZE];
    for (int i = 0; i < SET_SIZE; i++) {
        if (set[i].key == key) {
            return &set[i];
        }
    }
    return NULL;
}

static struct slot *find_or_insert(struct kl_throttle *g, uint64_t key) {
    struct slot *p = find(g, key), *set = &g->slots[key % SETS * SET_SIZE];
    if (p) {
        return p;
    }
    p = set;
    for (int i = 1; i < SET_SIZE; i++) {
        bool less = set[i].known == p->known ? set[i].empty_at_ns < p->empty_at_ns : p->known;
        p = less ? &set[i] : p;
    }
    *p = (struct slot){.key = key};
    return p;
}

static int64_t delay_ns(const struct slot *p, const struct rate *r, int64_t now_ns) {
    return p ? p->empty_at_ns - now_ns - (r->burst - 1) * r->interval_ns : 0;
}

unsigned kl_throttle_delay(struct kl_throttle *g, struct kl_slice address, struct kl_slice account, int64_t now_ns) {
    pthread_mutex_lock(&g->lock);
    int64_t a = delay_ns(find(g, key_of(g, address, account)), &account_rate, now_ns);
    int64_t b = address.len ? delay_ns(find(g, key_of(g, address, KL_SLICE_NONE)), &address_rate, now_ns) : 0;
    pthread_mutex_unlock(&g->lock);
    int64_t wait = KL_MAX(a, b);
    return wait > 0 ? (unsigned)((wait + SECOND_NS - 1) / SECOND_NS) : 0;
}

static void add_failure(struct slot *p, const struct rate *r, int64_t now_ns) {
    p->empty_at_ns = KL_MAX(p->empty_at_ns, now_ns) + r->interval_ns;
}

void kl_throttle_record_failure(
    struct kl_throttle *g, struct kl_slice address, struct kl_slice account, int64_t now_ns) {
    pthread_mutex_lock(&g->lock);
    add_failure(find_or_insert(g, key_of(g, address, account)), &account_rate, now_ns);
    if (address.len) {
        add_failure(find_or_insert(g, key_of(g, address, KL_SLICE_NONE)), &address_rate, now_ns);
    }
    pthread_mutex_unlock(&g->lock);
}

void kl_throttle_record_success(struct kl_throttle *g, struct kl_slice address, struct kl_slice account) {
    pthread_mutex_lock(&g->lock);
    struct slot *p = find_or_insert(g, key_of(g, address, account));
    p->empty_at_ns = 0;
    p->known = true;
    pthread_mutex_unlock(&g->lock);
}

bool kl_throttle_is_known(struct kl_throttle *g, struct kl_slice address, struct kl_slice account) {
    pthread_mutex_lock(&g->lock);
    const struct slot *p = find(g, key_of(g, address, account));
    bool known = p && p->known;
    pthread_mutex_unlock(&g->lock);
    return known;
}
