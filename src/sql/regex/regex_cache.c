/* A per-thread cache of compiled patterns, with least-recently-used eviction. */
#include "sql/regex/regex.h"

#include <pthread.h>
#include <stdlib.h>

#define CACHE_SLOTS 16
#define CACHE_BYTES (2u << 20) /* limit on the cache size, not counting the most recently compiled pattern */

struct cached_pattern {
    char *text;
    size_t len;
    uint64_t used;
    unsigned flags;
    struct kl_regex *re;
};
struct pattern_cache {
    struct cached_pattern slots[CACHE_SLOTS];
    uint64_t clock;
};

static pthread_key_t cache_key;

static void drop_pattern(struct cached_pattern *k) {
    if (k->text) {
        kl_regex_free(k->re);
        free(k->text);
        k->text = NULL;
    }
}

static void drop_patterns(void *p) {
    struct pattern_cache *cache = p;
    for (size_t i = 0; i < CACHE_SLOTS; i++) {
        drop_pattern(&cache->slots[i]);
    }
    free(cache);
}

/* Evicts the least recently used patterns until the cache is within CACHE_BYTES. Called before a new pattern is
 * added. */
static void evict_to_limit(struct pattern_cache *cache) {
    for (;;) {
        struct cached_pattern *oldest = NULL;
        size_t bytes = 0;
        for (struct cached_pattern *k = cache->slots; k < cache->slots + CACHE_SLOTS; k++) {
            bytes += k->text ? k->len + kl_regex_memory(k->re) : 0;
            oldest = k->text && (!oldest || k->used < oldest->used) ? k : oldest;
        }
        if (bytes <= CACHE_BYTES) {
            return;
        }
        drop_pattern(oldest);
    }
}

static void create_key(void) { KL_MUST(pthread_key_create(&cache_key, drop_patterns) == 0); }

static struct pattern_cache *thread_cache(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_key);
    struct pattern_cache *cache = pthread_getspecific(cache_key);
    if (!cache) {
        cache = kl_xcalloc(1, sizeof(*cache));
        KL_MUST(pthread_setspecific(cache_key, cache) == 0);
    }
    return cache;
}

enum kl_rc kl_regex_get(
    struct kl_steps *budget, struct kl_slice pattern, unsigned flags, struct kl_regex **ret, struct kl_err *err) {
    struct pattern_cache *cache = thread_cache();
    struct cached_pattern *victim = &cache->slots[0];
    for (size_t i = 0; i < CACHE_SLOTS; i++) {
        struct cached_pattern *k = &cache->slots[i];
        if (k->text && k->flags == flags && kl_slice_eq(kl_slice(k->text, k->len), pattern)) {
            k->used = ++cache->clock;
            *ret = k->re;
            return KL_OK;
        }
        if (!k->text ? victim->text != NULL : victim->text && k->used < victim->used) {
            victim = k;
        }
    }
    struct kl_regex *re;
    evict_to_limit(cache);
    KL_TRY(kl_regex_new(pattern, flags, budget, &re, err));
    drop_pattern(victim);
    victim->text = kl_xmalloc(pattern.len + 1);
    if (pattern.len) {
        memcpy(victim->text, pattern.ptr, pattern.len);
    }
    victim->len = pattern.len;
    victim->flags = flags;
    victim->re = re;
    victim->used = ++cache->clock;
    *ret = victim->re;
    return KL_OK;
}

enum kl_rc kl_regex_match(struct kl_steps *budget, struct kl_slice text, struct kl_slice pattern, unsigned flags,
    bool *ret, struct kl_err *err) {
    struct kl_regex *re;
    KL_TRY(kl_regex_get(budget, pattern, flags, &re, err));
    return kl_regex_search(re, budget, text, 0, NULL, 0, ret, err);
}
