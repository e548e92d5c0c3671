/* A per-thread cache of compiled patterns, with least-recently-used eviction. */
#include "sql/regex/regex.h"

#include "base/lru.h"

#include <pthread.h>
#include <stdlib.h>

#define CACHED_PATTERNS 16
#define CACHE_BYTES (2u << 20) /* limit on the cache size, not counting the most recently compiled pattern */

struct cached_pattern {
    struct kl_lru_link lru;
    struct kl_regex *re;
    unsigned flags;
    size_t len;
    char text[];
};

static pthread_key_t cache_key;

static void drop_pattern(struct kl_lru *cache, struct cached_pattern *k) {
    kl_lru_remove(cache, &k->lru);
    kl_regex_free(k->re);
    free(k);
}

static void drop_patterns(void *p) {
    struct kl_lru *cache = p;
    KL_LRU_EACH (struct cached_pattern, k, cache) {
        drop_pattern(cache, k);
    }
    free(cache);
}

static void create_key(void) { KL_MUST(pthread_key_create(&cache_key, drop_patterns) == 0); }

static struct kl_lru *thread_cache(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, create_key);
    struct kl_lru *cache = pthread_getspecific(cache_key);
    if (!cache) {
        cache = kl_xmalloc(sizeof(*cache));
        kl_lru_init(cache, CACHED_PATTERNS, CACHE_BYTES);
        KL_MUST(pthread_setspecific(cache_key, cache) == 0);
    }
    return cache;
}

enum kl_rc kl_regex_get(
    struct kl_steps *budget, struct kl_slice pattern, unsigned flags, struct kl_regex **ret, struct kl_err *err) {
    struct kl_lru *cache = thread_cache();
    KL_LRU_EACH_RECENT (struct cached_pattern, k, cache) {
        if (k->flags == flags && kl_slice_eq(kl_slice(k->text, k->len), pattern)) {
            kl_lru_touch(cache, &k->lru);
            *ret = k->re;
            return KL_OK;
        }
    }

    /* The sizes are measured here, because a pattern grows when it is matched. */
    KL_LRU_EACH (struct cached_pattern, k, cache) {
        kl_lru_resize(cache, &k->lru, k->len + kl_regex_memory(k->re));
    }
    while (kl_lru_is_full(cache, 0)) {
        drop_pattern(cache, KL_LRU_OLDEST(struct cached_pattern, cache));
    }
    KL_TRY(kl_regex_new(pattern, flags, budget, ret, err));
    struct cached_pattern *k = kl_xmalloc(sizeof(*k) + pattern.len);
    *k = (struct cached_pattern){.re = *ret, .flags = flags, .len = pattern.len};
    memcpy(k->text, pattern.len > 0 ? pattern.ptr : "", pattern.len);
    kl_lru_add(cache, &k->lru, 0);
    return KL_OK;
}

enum kl_rc kl_regex_match(struct kl_steps *budget, struct kl_slice text, struct kl_slice pattern, unsigned flags,
    bool *ret, struct kl_err *err) {
    struct kl_regex *re;
    KL_TRY(kl_regex_get(budget, pattern, flags, &re, err));
    return kl_regex_search(re, budget, text, 0, NULL, 0, ret, err);
}
