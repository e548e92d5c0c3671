/* Tests the cache of verified credentials: hits, that different credentials are never confused, and invalidation. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "net/parts/parts.h"

#include <stdio.h>

static void put(struct kl_session_cache *c, const char *key, const char *user, uint64_t generation) {
    kl_session_cache_put(c, kl_slice_str(key),
        &(struct kl_cached_session){.user = kl_slice_str(user),
            .grant = {.role = KL_ROLE_SERVICE, .epoch = 5},
            .expires_s = 1000,
            .generation = generation});
}

static bool found(struct kl_session_cache *c, const char *key, const char *user, uint64_t generation, int64_t now) {
    struct kl_cached_session s;
    if (!kl_session_cache_get(c, kl_slice_str(key), now, &s) || s.generation != generation) {
        return false;
    }
    assert_true(kl_slice_eq_str(s.user, user));
    assert_int_equal(s.grant.role, KL_ROLE_SERVICE);
    assert_int_equal(s.grant.epoch, 5);
    assert_int_equal(s.expires_s, 1000);
    return true;
}

/* Checks that a cached session is found only with its own token and generation, and only until it expires. */
static void caches_and_invalidates(void **state) {
    struct kl_session_cache *c = kl_session_cache_new();
    assert_false(found(c, "t", "u", 1, 0));
    put(c, "t", "u", 1);
    assert_true(found(c, "t", "u", 1, 999));
    assert_false(found(c, "t", "u", 1, 1000)); /* the entry has expired */
    /* The entry reports the generation at which it was verified. */
    assert_false(found(c, "t", "u", 2, 999));
    assert_false(found(c, "t2", "u", 1, 999));
    assert_false(found(c, "", "u", 1, 999));
    put(c, "t", "other", 2);
    assert_true(found(c, "t", "other", 2, 0));
    assert_false(found(c, "t", "other", 1, 0));
    kl_session_cache_free(c);
    kl_session_cache_free(NULL);
}

/* Overfills the cache, and checks that its size is bounded and that every hit returns the right user. */
static void distinguishes_credentials(void **state) {
    struct kl_session_cache *c = kl_session_cache_new();
    unsigned hits = 0;
    char key[2048], user[32];
    put(c, "active", "ann", 7);
    for (int i = 0; i < 20000; i++) {
        snprintf(key, sizeof key, "token-%01500d", i);
        snprintf(user, sizeof user, "user-%d", i);
        put(c, key, user, 7);
        assert_true(found(c, key, user, 7, 0)); /* the newest entry is always cached */
        assert_true(found(c, "active", "ann", 7, 0));
    }
    for (int i = 0; i < 20000; i++) {
        snprintf(key, sizeof key, "token-%01500d", i);
        snprintf(user, sizeof user, "user-%d", i);
        hits += found(c, key, user, 7, 0);
    }
    assert_in_range(hits, 9000, (16 << 20) / 1500); /* the cache has 16 MiB */
    kl_session_cache_free(c);
}

static void long_keys_are_not_cached(void **state) {
    struct kl_session_cache *c = kl_session_cache_new();
    char key[5001];
    memset(key, 'a', sizeof key - 1);
    key[sizeof key - 1] = '\0';
    put(c, key, "u", 1);
    assert_false(found(c, key, "u", 1, 0));
    kl_session_cache_free(c);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(caches_and_invalidates),
        cmocka_unit_test(distinguishes_credentials),
        cmocka_unit_test(long_keys_are_not_cached),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
