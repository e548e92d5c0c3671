/* A per-thread cache of compiled patterns, with least-recently-used eviction. */
#include "sql/regex/regex.h"

#include <pthread.h>
#include <stdlib.h>

#define KEPT_PATTERNS 16
#define KEPT_BYTES (2u << 20) /* limit on the cache size, not counting the most recently compiled pattern */

struct kept_pattern {
    char *text;
    size_t len;
    uint64_t used;
    unsigned flags;
    struct kl_regex *re;
};
struct kept_patterns {
    struct kept_pattern slots[KEPT_PATTERNS];
    uint64_t clock;
};

static pthread_key_t kept_key;

static void drop_pattern(struct kept_pattern *k) {
    if (k->text) {
        kl_regex_free(k->re);
        free(k->text);
        k->text = NULL;
    }
}

static void drop_patterns(void *p) {
    struct kept_patterns *all = p;
    for (size_t i = 0; i < KEPT_PATTERNS; i++) {
        drop_pattern(&all->slots[i]);
    }
    free(all);
}

/* Evicts the least recently used patterns until the cache is within CACHE_BYTES. Called before a new pattern is
 * added. */
static void make_room(struct kept_patterns *all) {
    for (;;) {
        struct kept_pattern *oldest = NULL;
        size_t bytes = 0;
        for (struct kept_pattern *k = all->slots; k < all->slots + KEPT_PATTERNS; k++) {
            bytes += k->text ? k->len + kl_regex_memory(k->re) : 0;
            oldest = k->text && (!oldest || k->used < oldest->used) ? k : oldest;
        }
        if (bytes <= KEPT_BYTES) {
            return;
        }
        drop_pattern(oldest);
    }
}

static void make_key(void) { KL_ASSERT(pthread_key_create(&kept_key, drop_patterns) == 0); }

static struct kept_patterns *kept_of_thread(void) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, make_key);
    struct kept_patterns *all = pthread_getspecific(kept_key);
    if (!all) {
        all = kl_xcalloc(1, sizeof(*all));
        KL_ASSERT(pthread_setspecific(kept_key, all) == 0);
    }
    return all;
}

enum kl_rc kl_regex_get(
    struct kl_steps *budget, struct kl_slice pattern, unsigned flags, struct kl_regex **ret, struct kl_err *err) {
    struct kept_patterns *all = kept_of_thread();
    struct kept_pattern *victim = &all->slots[0];
    for (size_t i = 0; i < KEPT_PATTERNS; i++) {
        struct kept_pattern *k = &all->slots[i];
        if (k->text && k->flags == flags && kl_slice_eq(kl_slice(k->text, k->len), pattern)) {
            k->used = ++all->clock;
            *ret = k->re;
            return KL_OK;
        }
        if (!k->text ? victim->text != NULL : victim->text && k->used < victim->used) {
            victim = k;
        }
    }
    if (!kl_utf8_locale()) {
        return kl_fail(err, KL_E_UNSUPPORTED, "regular expressions require the locale C.UTF-8 on the server");
    }
    struct kl_regex *re;
    make_room(all);
    KL_TRY(kl_regex_new(pattern, flags, budget, &re, err));
    drop_pattern(victim);
    victim->text = kl_xmalloc(pattern.len + 1);
    if (pattern.len) {
        memcpy(victim->text, pattern.ptr, pattern.len);
    }
    victim->len = pattern.len;
    victim->flags = flags;
    victim->re = re;
    victim->used = ++all->clock;
    *ret = victim->re;
    return KL_OK;
}

enum kl_rc kl_regex_match(struct kl_steps *budget, struct kl_slice text, struct kl_slice pattern, unsigned flags,
    bool *ret, struct kl_err *err) {
    struct kl_regex *re;
    KL_TRY(kl_regex_get(budget, pattern, flags, &re, err));
    return kl_regex_search(re, budget, text, 0, NULL, 0, ret, err);
}
