/* Tests the row cache against a model. A lookup may return only the row that was stored last, and only if the key's
 * change counter (its stamp) has not changed since. It returns nothing while a commit is in progress. The cache must
 * stay within its memory limit and distinguish keys with equal hashes. */
#include "../seed.h"
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "storage/cache/cache.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define KEYS 300
#define ROW_MAX 5000
#define IN_PROGRESS (1ull << 40)

struct known {
    uint64_t stamp;  /* current value of the key's change counter */
    uint64_t put_at; /* value of `stamp` when the row was cached, or 0 if it never was */
    unsigned len;
    unsigned char fill;
};

static uint64_t state;
static size_t budget;

static unsigned below(unsigned n) {
    state = state * 6364136223846793005ull + 1442695040888963407ull;
    return (unsigned)(state >> 33) % n;
}

static struct kl_slice key_of(unsigned i, char bytes[16]) {
    int n = snprintf(bytes, 16, "key-%u", i);
    return kl_slice(bytes, (size_t)n);
}

static void put(struct kl__row_cache *c, struct known *k, uint64_t hash, struct kl_slice key) {
    static char row[ROW_MAX];
    unsigned len = below(10) == 0 ? below(ROW_MAX) : below(300);
    bool committing = below(8) == 0;
    unsigned char fill = (unsigned char)below(256);
    memset(row, fill, len);
    kl__row_cache_put(c, hash, key, k->stamp + (committing ? IN_PROGRESS : 0), (int64_t)k->stamp, kl_slice(row, len));
    if (!committing && len + key.len <= KL_MIN(budget, 4096)) {
        /* a row above this size limit is not cached, and the existing entry stays */
        k->put_at = k->stamp;
        k->len = len;
        k->fill = fill;
    }
}

/* Looks up a key and checks any cached row against the model. Returns whether the row was cached. */
static bool check(struct kl__row_cache *c, const struct known *k, uint64_t hash, struct kl_slice key) {
    struct kl_slice row;
    int64_t seq;
    assert_false(kl__row_cache_get(c, hash, key, k->stamp + IN_PROGRESS, &seq, &row));
    if (!kl__row_cache_get(c, hash, key, k->stamp, &seq, &row)) {
        return false;
    }
    assert_int_equal(k->put_at, k->stamp);
    assert_int_equal(seq, k->stamp);
    assert_int_equal(row.len, k->len);
    for (size_t i = 0; i < row.len; i++) {
        assert_int_equal((unsigned char)row.ptr[i], k->fill);
    }
    return true;
}

/* Runs random operations on a cache of `max_bytes` and returns the number of hits. If `hashes` is nonzero, the keys
 * share that many distinct hash values. */
static size_t run(size_t max_bytes, unsigned hashes) {
    struct known known[KEYS] = {0};
    struct kl__row_cache *c = kl__row_cache_new(max_bytes);
    budget = max_bytes;
    struct kl__row_cache_stats stats;
    size_t found = 0;
    for (unsigned i = 0; i < KEYS; i++) {
        known[i].stamp = 1;
    }
    for (int step = 0; step < 40000; step++) {
        char bytes[16];
        unsigned i = below(KEYS);
        struct kl_slice key = key_of(i, bytes);
        uint64_t hash = hashes > 0 ? (uint64_t)(i % hashes) << 8 : kl_slice_hash(key);
        switch (below(5)) {
        case 0:
            known[i].stamp++;
            break;
        case 1:
        case 2:
            put(c, &known[i], hash, key);
            break;
        default:
            found += check(c, &known[i], hash, key);
        }
        kl__row_cache_stats(c, &stats);
        assert_true(stats.bytes <= max_bytes);
    }
    kl__row_cache_free(c);
    return found;
}

static void test_against_model(void **unused) {
    (void)unused;
    assert_true(run((size_t)1 << 20, 0) > 2000);
    assert_true(run(20000, 0) > 100);
    assert_int_equal(run(0, 0), 0);
}

static void test_equal_hashes(void **unused) {
    (void)unused;
    assert_true(run((size_t)1 << 20, 3) > 100);
    run(3000, 1);
}

int main(void) {
    state = unit_seed();
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_against_model),
        cmocka_unit_test(test_equal_hashes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
