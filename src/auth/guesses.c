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

#define WAYS 4
#define SETS 8192
#define SECOND_NS 1000000000LL

struct place {
    uint64_t key;    /* hash of the address and account; 0 marks a free slot */
    int64_t paid_ns; /* time at which the bucket will be empty */
    bool known;      /* true after a successful login */
};

/* A rate limit: a burst of failures is allowed, and after that one failure per interval. */
struct rate {
    int64_t free, each_ns;
};
static const struct rate of_account = {5, 20 * SECOND_NS}, of_address = {100, 2 * SECOND_NS};

struct kl_guesses {
    uint64_t seed;
    pthread_mutex_t lock; /* protects the slots */
    struct place places[SETS * WAYS];
};

struct kl_guesses *kl_guesses_new(void) {
    struct kl_guesses *g = kl_xcalloc(1, sizeof *g);
    kl_random_bytes(&g->seed, sizeof g->seed);
    pthread_mutex_init(&g->lock, NULL);
    return g;
}

void kl_guesses_free(struct kl_guesses *g) {
    if (g) {
        pthread_mutex_destroy(&g->lock);
        free(g);
    }
}

static uint64_t hash(struct kl_slice s, uint64_t seed) {
    return s.len ? XXH3_64bits_withSeed(s.ptr, s.len, seed) : seed;
}

static uint64_t key_of(const struct kl_guesses *g, struct kl_slice address, struct kl_slice account) {
    uint64_t key = hash(account, hash(address, g->seed));
    return key ? key : 1;
}

uint64_t kl_guesses_address(const struct kl_guesses *g, struct kl_slice address) {
    return key_of(g, address, KL_SLICE_NONE);
}

static struct place *find(struct kl_guesses *g, uint64_t key) {
    struct place *set = &g->places[key % SETS * WAYS];
    for (int i = 0; i < WAYS; i++) {
        if (set[i].key == key) {
            return &set[i];
        }
    }
    return NULL;
}

static struct place *make(struct kl_guesses *g, uint64_t key) {
    struct place *p = find(g, key), *set = &g->places[key % SETS * WAYS];
    if (p) {
        return p;
    }
    p = set;
    for (int i = 1; i < WAYS; i++) {
        bool less = set[i].known == p->known ? set[i].paid_ns < p->paid_ns : p->known;
        p = less ? &set[i] : p;
    }
    *p = (struct place){.key = key};
    return p;
}

static int64_t wait_of(const struct place *p, const struct rate *r, int64_t now_ns) {
    return p ? p->paid_ns - now_ns - (r->free - 1) * r->each_ns : 0;
}

unsigned kl_guesses_wait(struct kl_guesses *g, struct kl_slice address, struct kl_slice account, int64_t now_ns) {
    pthread_mutex_lock(&g->lock);
    int64_t a = wait_of(find(g, key_of(g, address, account)), &of_account, now_ns);
    int64_t b = address.len ? wait_of(find(g, key_of(g, address, KL_SLICE_NONE)), &of_address, now_ns) : 0;
    pthread_mutex_unlock(&g->lock);
    int64_t wait = KL_MAX(a, b);
    return wait > 0 ? (unsigned)((wait + SECOND_NS - 1) / SECOND_NS) : 0;
}

static void owe(struct place *p, const struct rate *r, int64_t now_ns) {
    p->paid_ns = KL_MAX(p->paid_ns, now_ns) + r->each_ns;
}

void kl_guesses_wrong(struct kl_guesses *g, struct kl_slice address, struct kl_slice account, int64_t now_ns) {
    pthread_mutex_lock(&g->lock);
    owe(make(g, key_of(g, address, account)), &of_account, now_ns);
    if (address.len) {
        owe(make(g, key_of(g, address, KL_SLICE_NONE)), &of_address, now_ns);
    }
    pthread_mutex_unlock(&g->lock);
}

void kl_guesses_right(struct kl_guesses *g, struct kl_slice address, struct kl_slice account) {
    pthread_mutex_lock(&g->lock);
    struct place *p = make(g, key_of(g, address, account));
    p->paid_ns = 0;
    p->known = true;
    pthread_mutex_unlock(&g->lock);
}

bool kl_guesses_known(struct kl_guesses *g, struct kl_slice address, struct kl_slice account) {
    pthread_mutex_lock(&g->lock);
    const struct place *p = find(g, key_of(g, address, account));
    bool known = p && p->known;
    pthread_mutex_unlock(&g->lock);
    return known;
}
