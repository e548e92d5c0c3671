/* Tests the partition cache: eviction, and the rows that are visible while a commit is in progress or after it has
 * failed. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "storage/cache/cache.h"

#define BUDGET ((size_t)4 << 20)

static struct kl__partition_cache *cache;
static struct kl_table tables[8];
static const char bytes[200];

/* Loads a partition whose rows have _seq 1 to n, and returns whether the cache accepted it. */
static bool load(size_t table, const char *user, int64_t n) {
    struct kl__cached_partition *p = kl__cache_load_begin(cache, tables[table].id, kl_slice_str(user), 0);
    uint64_t partitions, held;
    bool ok = p != NULL;
    for (int64_t seq = 1; ok && seq <= n; seq++) {
        ok = kl__cache_load_row(p, seq, kl_slice(bytes, sizeof(bytes)));
        kl__partition_cache_stats(cache, &partitions, &held);
        assert_true(held <= BUDGET);
    }
    ok = p != NULL && kl__cache_load_end(p, ok ? &tables[table] : NULL, n);
    kl__cached_partition_release(p);
    return ok;
}

static size_t size_of(size_t table, const char *user) {
    return kl__cached_partition_size(cache, &tables[table], kl_slice_str(user));
}

/* Checks that a user who loads many partitions cannot evict another user's partition or prevent later loads. */
static void test_one_user_cannot_fill_the_cache(void **state) {
    size_t loaded = 0;
    (void)state;
    assert_true(load(0, "small", 1000));
    while (loaded < KL_LEN(tables) && load(loaded, "greedy", 3000)) {
        loaded++;
    }
    assert_in_range(loaded, 2, KL_LEN(tables) - 1);
    assert_int_equal(size_of(0, "small"), 1000);
    /* The greedy user's later loads have not evicted that user's own first partition. */
    assert_int_equal(size_of(0, "greedy"), 3000);

    assert_true(load(0, "late", 4000));
    assert_int_equal(size_of(0, "small"), 1000);
    assert_int_equal(size_of(1, "greedy"), 0); /* this user's least recently read partition was evicted */
}

static void test_too_large(void **state) {
    uint64_t partitions, held;
    (void)state;
    assert_null(kl__cache_load_begin(cache, tables[0].id, KL_S("ann"), BUDGET + 1));
    assert_false(load(0, "ann", 30000));
    kl__partition_cache_stats(cache, &partitions, &held);
    assert_int_equal(partitions + held, 0);
}

/* Checks that a pending update is visible only from its _seq on, and that a failed commit evicts the partition. */
static void test_commits(void **state) {
    const struct kl_change change = {.op = KL_CHANGE_UPDATE,
        .table = &tables[0],
        .user = KL_S("ann"),
        .seq = 20,
        .prev_seq = 3,
        .new_row = KL_S("new")};
    struct kl__cache_commit commit = {.changes = &change, .n = 1};
    struct kl_slice row;
    (void)state;
    assert_true(load(0, "ann", 10));
    kl__cache_commit_begin(cache, &commit);
    struct kl__cached_partition *p = kl__cached_partition_find(cache, &tables[0], KL_S("ann"));
    assert_int_equal(kl__cached_partition_stamp(p, 9), 0);
    assert_true(kl__cached_partition_row(p, kl__cached_partition_stamp(p, 19), 3, &row));
    assert_false(kl__cached_partition_row(p, kl__cached_partition_stamp(p, 19), 20, &row));
    assert_false(kl__cached_partition_row(p, kl__cached_partition_stamp(p, 20), 3, &row));
    assert_true(kl__cached_partition_row(p, kl__cached_partition_stamp(p, 20), 20, &row));
    kl__cache_commit_end(cache, &commit, false);
    assert_int_equal(size_of(0, "ann"), 0);
    /* a reader that holds the evicted partition can still read it */
    assert_true(kl__cached_partition_row(p, 10, 3, &row));
    kl__cached_partition_release(p);
}

static int setup(void **state) {
    (void)state;
    for (uint32_t i = 0; i < KL_LEN(tables); i++) {
        tables[i].id = 100 + i;
        tables[i].type = KL_TABLE_USER;
    }
    cache = kl__partition_cache_new(BUDGET);
    return 0;
}

static int teardown(void **state) {
    (void)state;
    kl__partition_cache_free(cache);
    return 0;
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(test_one_user_cannot_fill_the_cache, setup, teardown),
        cmocka_unit_test_setup_teardown(test_too_large, setup, teardown),
        cmocka_unit_test_setup_teardown(test_commits, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
