/* Tests the store: commits, reopening, point reads, snapshots, iterators, range deletion and failures. */
#include "store_test.h"
#include <rocksdb/c.h>
#include <sys/time.h>
#include <unistd.h>

static const char *store_dir;
static struct kl_kv *store;

static int setup(void **state) {
    store_dir = clean_test_dir("db");
    store = open_store(store_dir);
    return 0;
}

static int teardown(void **state) {
    kl_fault_set(NULL);
    kl_kv_close(store);
    store = NULL;
    return kl_dir_remove(store_dir) == KL_OK ? 0 : -1;
}

static void reopen(void) {
    kl_kv_close(store);
    store = open_store(store_dir);
}

static void put(enum kl_cf cf, const char *key, const char *value) {
    struct kl_batch *b = kl_batch_new(store);
    kl_batch_put(b, cf, kl_slice_str(key), kl_slice_str(value));
    commit_one(store, b);
    kl_batch_free(b);
}

/* Asserts that `key` has `value` in the snapshot, or is absent if `value` is NULL. */
static void expect_at(struct kl_snapshot *snap, enum kl_cf cf, const char *key, const char *value) {
    struct kl_pinned p = {0};
    struct kl_err err = {0};
    enum kl_rc rc = kl_kv_get(store, snap, cf, kl_slice_str(key), &p, &err);
    assert_int_equal(rc, value ? KL_OK : KL_E_NOT_FOUND);
    if (value) {
        assert_true(kl_slice_eq_str(p.value, value));
    }
    kl_pinned_release(&p);
    assert_null(p.handle);
}

static void expect(enum kl_cf cf, const char *key, const char *value) { expect_at(NULL, cf, key, value); }

static void test_commit_get_reopen(void **state) {
    expect(KL_CF_ROW, "a", NULL);
    put(KL_CF_ROW, "a", "1");
    put(KL_CF_PK, "a", "2");
    put(KL_CF_META, "empty", "");
    for (int i = 0; i < 3; i++) {
        expect(KL_CF_ROW, "a", "1");
        expect(KL_CF_PK, "a", "2");
        expect(KL_CF_META, "a", NULL);
        expect(KL_CF_META, "empty", "");
        reopen();
    }
}

/* Commits three 30 MiB batches together, as happens when many clients send large INSERTs concurrently. */
static void test_large_batches_together(void **state) {
    struct kl_batch *b[3];
    size_t n = 30u << 20;
    char *big = malloc(n);
    memset(big, 'x', n);
    for (int i = 0; i < 3; i++) {
        b[i] = kl_batch_new(store);
        kl_batch_put(b[i], KL_CF_ROW, kl_slice(&"abc"[i], 1), kl_slice(big, n));
    }
    assert_ok(kl_kv_commit(store, b, 3, false, NULL));
    for (int i = 0; i < 3; i++) {
        struct kl_pinned p;
        assert_ok(kl_kv_get(store, NULL, KL_CF_ROW, kl_slice(&"abc"[i], 1), &p, NULL));
        assert_int_equal(p.value.len, n);
        kl_pinned_release(&p);
        kl_batch_free(b[i]);
    }
    free(big);
}

/* Checks that a data directory that predates the column family for secondary indexes can be opened. */
static void test_a_directory_without_the_index_family(void **state) {
    static const char *const now[] = {"default", "meta", "row", "pk", "idx", "seg", "dead", "log"};
    put(KL_CF_META, "m", "1");
    put(KL_CF_ROW, "r", "2");
    kl_kv_close(store);
    rocksdb_options_t *o = rocksdb_options_create();
    const rocksdb_options_t *each[] = {o, o, o, o, o, o, o, o};
    rocksdb_column_family_handle_t *cf[KL_LEN(now)];
    char *error = NULL;
    rocksdb_t *db = rocksdb_open_column_families(o, store_dir, KL_LEN(now), now, each, cf, &error);
    assert_null(error);
    rocksdb_drop_column_family(db, cf[4], &error);
    assert_null(error);
    for (size_t i = 0; i < KL_LEN(now); i++) {
        rocksdb_column_family_handle_destroy(cf[i]);
    }
    rocksdb_close(db);
    rocksdb_options_destroy(o);
    store = open_store(store_dir);
    expect(KL_CF_META, "m", "1");
    expect(KL_CF_ROW, "r", "2");
    expect(KL_CF_IDX, "i", NULL);
    put(KL_CF_IDX, "i", "3");
    reopen();
    expect(KL_CF_IDX, "i", "3");
}

/* Checks that the batches of one commit are applied in order, and that empty batches are allowed. */
static void test_several_batches(void **state) {
    struct kl_batch *b[4];
    struct kl_err err = {0};
    for (int i = 0; i < 4; i++) {
        b[i] = kl_batch_new(store);
    }
    assert_ok(kl_kv_commit(store, b, 4, true, &err)); /* committing only empty batches succeeds */
    assert_ok(kl_kv_commit(store, NULL, 0, true, &err));
    kl_batch_put(b[0], KL_CF_ROW, KL_S("k"), KL_S("first"));
    kl_batch_put(b[2], KL_CF_ROW, KL_S("k"), KL_S("second"));
    kl_batch_put(b[2], KL_CF_META, KL_S("m"), KL_S("3"));
    assert_ok(kl_kv_commit(store, b, 4, true, &err));
    expect(KL_CF_ROW, "k", "second");
    reopen();
    expect(KL_CF_ROW, "k", "second");
    expect(KL_CF_META, "m", "3");
    for (int i = 0; i < 4; i++) {
        kl_batch_free(b[i]);
    }
}

/* Checks that point reads and iterators on a snapshot do not see later commits. */
static void test_snapshot_isolation(void **state) {
    put(KL_CF_ROW, "a1", "old");
    struct kl_snapshot *snap = kl_snapshot_take(store);
    put(KL_CF_ROW, "a1", "new");
    put(KL_CF_ROW, "a2", "new");
    expect_at(snap, KL_CF_ROW, "a1", "old");
    expect_at(snap, KL_CF_ROW, "a2", NULL);
    expect(KL_CF_ROW, "a1", "new");
    struct kl_iter_options options = {.cf = KL_CF_ROW, .prefix = KL_S("a"), .snap = snap};
    struct kl_iter *it = kl_iter_new(store, &options);
    kl_iter_seek_first(it);
    assert_true(kl_iter_valid(it));
    assert_true(kl_slice_eq_str(kl_iter_value(it), "old"));
    kl_iter_next(it);
    assert_false(kl_iter_valid(it));
    assert_ok(kl_iter_status(it, NULL));
    kl_iter_free(it);
    kl_snapshot_release(store, snap);
    kl_snapshot_release(store, NULL);
}

/* Checks that an iterator returns only keys with its prefix in both directions, including prefixes that end in 0xff. */
static void test_iterator_stays_within_its_prefix(void **state) {
    static const char *keys[] = {"a", "b", "b1", "b2", "b\xff", "b\xff\xff", "c", "\xff", "\xff\x01"};
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        put(KL_CF_PK, keys[i], keys[i]);
    }
    static const struct {
        const char *prefix, *first, *last;
        int count;
    } cases[] = {{"b", "b", "b\xff\xff", 5}, {"b\xff", "b\xff", "b\xff\xff", 2}, {"", "a", "\xff\x01", 9},
        {"\xff", "\xff", "\xff\x01", 2}, {"bb", NULL, NULL, 0}, {"z", NULL, NULL, 0}, {"b2", "b2", "b2", 1}};
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        struct kl_iter_options options = {.cf = KL_CF_PK, .prefix = kl_slice_str(cases[i].prefix)};
        struct kl_iter *it = kl_iter_new(store, &options);
        int forward = 0, backward = 0;
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            if (forward++ == 0) {
                assert_true(kl_slice_eq_str(kl_iter_key(it), cases[i].first));
            }
        }
        for (kl_iter_seek_last(it); kl_iter_valid(it); kl_iter_prev(it)) {
            if (backward++ == 0) {
                assert_true(kl_slice_eq_str(kl_iter_key(it), cases[i].last));
            }
        }
        assert_int_equal(forward, cases[i].count);
        assert_int_equal(backward, cases[i].count);
        kl_iter_seek(it, KL_S("")); /* seeking below the prefix finds the first key with the prefix */
        assert_int_equal(kl_iter_valid(it), cases[i].count > 0);
        kl_iter_free(it);
    }
}

/* Checks that a range deletion is durable and does not affect older snapshots, later writes or other column
 * families. */
static void test_delete_range(void **state) {
    put(KL_CF_ROW, "p1", "x");
    put(KL_CF_ROW, "p2", "x");
    put(KL_CF_ROW, "q1", "x");
    put(KL_CF_PK, "p1", "x");
    struct kl_snapshot *snap = kl_snapshot_take(store);
    assert_ok(remove_range(store, KL_CF_ROW, KL_S("p"), KL_S("q"), KL_SLICE_NONE, NULL));
    assert_ok(remove_range(store, KL_CF_ROW, KL_S("q1"), KL_S("q1"), KL_SLICE_NONE, NULL));
    expect_at(snap, KL_CF_ROW, "p1", "x");
    kl_snapshot_release(store, snap);
    put(KL_CF_ROW, "p3", "after");
    for (int i = 0; i < 2; i++) {
        expect(KL_CF_ROW, "p1", NULL);
        expect(KL_CF_ROW, "p2", NULL);
        expect(KL_CF_ROW, "p3", "after");
        expect(KL_CF_ROW, "q1", "x");
        expect(KL_CF_PK, "p1", "x");
        reopen();
    }
}

static unsigned number(struct kl_iter *it) {
    char text[8] = {0};
    assert_int_equal(kl_iter_key(it).len, 6);
    memcpy(text, kl_iter_key(it).ptr + 1, 5);
    return (unsigned)atoi(text);
}

/* Appends keys at the end and deletes ranges from the start, as flushing rows to segments does, and checks iteration
 * after each step. */
static void test_delete_spans(void **state) {
    char text[3][16];
    unsigned first = 0, end = 0; /* the existing keys are numbered [first, end) */
    for (int step = 0; step < 400; step++) {
        for (unsigned n = (unsigned)below(20); n > 0; n--) {
            snprintf(text[0], sizeof(text[0]), "p%05u", end++);
            put(KL_CF_ROW, text[0], "x");
        }
        unsigned before = first, last = first + (unsigned)below(20);
        struct kl_snapshot *snap = kl_snapshot_take(store);
        if (last < end) {
            snprintf(text[0], sizeof(text[0]), "p%05u", below(2) ? first : 0);
            snprintf(text[1], sizeof(text[1]), "p%05u", last);
            struct kl_slice upto = kl_slice_str(text[1]);
            assert_ok(remove_range(store, KL_CF_ROW, kl_slice_str(text[0]), upto, upto, NULL));
            first = last + 1;
        }
        if (below(20) == 0) {
            kl_snapshot_release(store, snap);
            snap = NULL;
            reopen();
        }
        for (int old = 0; old <= (snap != NULL); old++) {
            unsigned from = old ? before : first, n = 0;
            snprintf(text[2], sizeof(text[2]), "p%05u", from);
            struct kl_iter_options o = {.cf = KL_CF_ROW, .prefix = KL_S("p"), .snap = old ? snap : NULL};
            o.from = below(2) ? kl_slice_str(text[2]) : KL_SLICE_NONE;
            struct kl_iter *it = kl_iter_new(store, &o);
            for (kl_iter_seek_last(it); kl_iter_valid(it); kl_iter_prev(it)) {
                assert_int_equal(number(it), end - ++n);
            }
            assert_int_equal(n, end - from);
            for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
                assert_int_equal(number(it), end - n--);
            }
            assert_int_equal(n, 0);
            assert_ok(kl_iter_status(it, NULL));
            kl_iter_free(it);
        }
        kl_snapshot_release(store, snap);
    }
}

static void test_second_open_fails(void **state) {
    struct kl_kv_options options = {.path = store_dir};
    struct kl_kv *second = NULL;
    struct kl_err err = {0};
    assert_int_equal(kl_kv_open(&options, &second, &err), KL_E_IO);
    assert_null(second);
    assert_true(err.msg[0] != 0);
    put(KL_CF_ROW, "still", "works");
}

static void test_path_is_not_a_directory(void **state) {
    char path[600];
    snprintf(path, sizeof(path), "%s/CURRENT", store_dir);
    struct kl_kv_options options = {.path = path};
    struct kl_kv *none = NULL;
    struct kl_err err = {0};
    assert_int_not_equal(kl_kv_open(&options, &none, &err), KL_OK);
    assert_null(none);
    kl_kv_close(NULL);
}

static void expect_read_only(struct kl_batch **b, size_t n) {
    struct kl_err err = {0};
    assert_true(kl_kv_failed(store));
    assert_int_equal(kl_kv_commit(store, b, n, true, &err), KL_E_IO);
    assert_non_null(strstr(err.msg, "restart"));
    assert_int_equal(remove_range(store, KL_CF_ROW, KL_S("a"), KL_S("b"), KL_SLICE_NONE, &err), KL_E_IO);
}

/* Checks that the store is read-only after a failed commit until it is reopened. */
static void test_a_failed_commit_stops_writes(void **state) {
    struct kl_batch *b = kl_batch_new(store);
    struct kl_err err = {0};
    put(KL_CF_ROW, "before", "1");
    kl_batch_put(b, KL_CF_ROW, KL_S("lost"), KL_S("1"));
    kl_fault_set("store.commit:1");
    assert_false(kl_kv_failed(store));
    assert_int_equal(kl_kv_commit(store, &b, 1, true, &err), KL_E_IO);
    expect_read_only(&b, 1);
    expect(KL_CF_ROW, "before", "1"); /* reads still work */
    kl_batch_free(b);
    reopen();
    assert_false(kl_kv_failed(store));
    expect(KL_CF_ROW, "before", "1");
    expect(KL_CF_ROW, "lost", NULL);
    put(KL_CF_ROW, "after", "1");
}

/* Checks that, unlike a failed commit, a full disk blocks writes only until space is available again. */
static void test_a_full_disk_rejects_writes_until_space_is_freed(void **state) {
    struct kl_batch *b = kl_batch_new(store);
    struct kl_err err = {0};
    kl_batch_put(b, KL_CF_ROW, KL_S("late"), KL_S("1"));
    kl_fault_set("store.room:1+");
    assert_int_equal(kl_kv_commit(store, &b, 1, true, &err), KL_E_DISK_FULL);
    assert_non_null(strstr(err.msg, "the disk is full"));
    assert_int_equal(remove_range(store, KL_CF_ROW, KL_S("a"), KL_S("z"), KL_SLICE_NONE, &err), KL_E_DISK_FULL);
    assert_int_equal(kl_kv_check_space(store, &err), KL_E_DISK_FULL);
    assert_false(kl_kv_is_writable(store));
    assert_false(kl_kv_failed(store));
    expect(KL_CF_ROW, "late", NULL);
    kl_fault_set(NULL);
    assert_int_equal(kl_kv_check_space(store, &err), KL_OK);
    assert_int_equal(kl_kv_commit(store, &b, 1, true, &err), KL_OK);
    assert_true(kl_kv_is_writable(store));
    kl_batch_free(b);
    reopen();
    expect(KL_CF_ROW, "late", "1");
}

/* Checks that neither batch of a failed commit is in the store after a restart. */
static void test_a_failed_commit_of_two_batches_leaves_none(void **state) {
    struct kl_batch *b[2] = {kl_batch_new(store), kl_batch_new(store)};
    kl_batch_put(b[0], KL_CF_ROW, KL_S("x"), KL_S("1"));
    kl_batch_put(b[1], KL_CF_ROW, KL_S("y"), KL_S("1"));
    kl_fault_set("store.commit:1");
    assert_int_equal(kl_kv_commit(store, b, 2, true, NULL), KL_E_IO);
    expect_read_only(b, 2);
    kl_batch_free(b[0]);
    kl_batch_free(b[1]);
    reopen();
    expect(KL_CF_ROW, "x", NULL);
    expect(KL_CF_ROW, "y", NULL);
}

/* Writes enough rows to trigger flushes and compactions during the test, and then reads them all back. */
static void test_many_rows_survive_flushes(void **state) {
    enum { ROWS = 60000 };
    struct kl_batch *b = kl_batch_new(store);
    char value[400];
    for (uint32_t i = 0; i < ROWS; i++) {
        for (size_t j = 0; j < sizeof(value); j += 8) {
            uint64_t r = rnd();
            memcpy(value + j, &r, 8);
        }
        struct kl_scope scope = {.shard = 1, .kind = KL_SCOPE_USER, .user = KL_S("u")};
        struct kl_key key;
        kl_key_row(&key, &scope, i % 3, i);
        memcpy(value, &i, sizeof(i));
        kl_batch_put(b, KL_CF_ROW, kl_key_view(&key), kl_slice(value, sizeof(value)));
        if (kl_batch_count(b) == 500) {
            commit_one(store, b);
        }
    }
    commit_one(store, b);
    kl_batch_free(b);
    for (int round = 0; round < 2; round++) {
        for (uint32_t table = 0; table < 3; table++) {
            struct kl_scope scope = {.shard = 1, .kind = KL_SCOPE_USER, .user = KL_S("u")};
            struct kl_key prefix;
            kl_key_partition(&prefix, &scope, table);
            struct kl_iter_options options = {.cf = KL_CF_ROW, .prefix = kl_key_view(&prefix)};
            struct kl_iter *it = kl_iter_new(store, &options);
            uint32_t want = table;
            for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it), want += 3) {
                uint32_t got;
                memcpy(&got, kl_iter_value(it).ptr, sizeof(got));
                assert_int_equal(got, want);
                assert_true(kl_key_row_seq(kl_iter_key(it)) == want);
            }
            assert_ok(kl_iter_status(it, NULL));
            assert_int_equal(want, ROWS + table);
            kl_iter_free(it);
        }
        struct kl_kv_stats stats;
        kl_kv_stats(store, &stats);
        assert_true(stats.disk_bytes > ROWS * sizeof(value) / 2);
        /* the accuracy of the key count estimate depends on how much has been flushed */
        assert_true(stats.keys_estimate[KL_CF_ROW] > 0);
        assert_true(stats.memtable_bytes < 40u << 20);
        reopen();
    }
}

/* Writer thread. Commits 200 keys with sync and reads each one back. Returns non-NULL if anything failed. */
static void *synced_writer(void *arg) {
    struct kl_batch *b = kl_batch_new(store);
    intptr_t failed = 0;
    for (uint32_t i = 0; i < 200; i++) {
        char key[40];
        int n = snprintf(key, sizeof(key), "%d-%u", (int)(intptr_t)arg, i);
        if (i % 2 == 1) { /* include range deletions, which the memtable stores separately from keys */
            kl_batch_del_range(b, KL_CF_ROW, KL_S("5"), i % 4 == 1 ? KL_S("6") : KL_S("7"));
        }
        kl_batch_put(b, KL_CF_ROW, kl_slice(key, (size_t)n), KL_S("x"));
        failed |= kl_kv_commit(store, &b, 1, true, NULL) != KL_OK;
        struct kl_pinned p = {0};
        failed |= kl_kv_get(store, NULL, KL_CF_ROW, kl_slice(key, (size_t)n), &p, NULL) != KL_OK;
        kl_pinned_release(&p);
        kl_batch_clear(b);
    }
    kl_batch_free(b);
    return (void *)failed;
}

/* Checks that no keys are lost when four threads commit concurrently. */
static void test_commits_from_many_threads(void **state) {
    pthread_t threads[4];
    for (intptr_t i = 0; i < 4; i++) {
        assert_int_equal(pthread_create(&threads[i], NULL, synced_writer, (void *)i), 0);
    }
    for (int i = 0; i < 4; i++) {
        void *failed;
        pthread_join(threads[i], &failed);
        assert_null(failed);
    }
    struct kl_iter_options options = {.cf = KL_CF_ROW};
    struct kl_iter *it = kl_iter_new(store, &options);
    int count = 0;
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        count++;
    }
    assert_int_equal(count, 4 * 200);
    kl_iter_free(it);
}

/* Checks that an iterator fails with KL_E_NEEDS_POOL instead of skipping more than max_deleted deleted entries. The
 * limit keeps latency-sensitive threads from scanning everything that a large UPDATE deleted. */
static void test_iterator_limits_skipped_deletions(void **state) {
    struct kl_batch *b = kl_batch_new(store);
    char key[16];
    for (int i = 0; i < 300; i++) {
        snprintf(key, sizeof(key), "a%05d", i);
        put(KL_CF_ROW, key, "old");
        kl_batch_del(b, KL_CF_ROW, kl_slice_str(key));
    }
    assert_ok(kl_kv_commit(store, &b, 1, false, NULL));
    kl_batch_clear(b);
    put(KL_CF_ROW, "b", "new");
    /* An iterator that stops at its limit on deleted keys must not return "c" in place of "b". */
    kl_batch_put(b, KL_CF_ROW, KL_S("c"), KL_S("new"));
    struct kl_iter_options options = {.cf = KL_CF_ROW};
    for (options.max_deleted = 0; options.max_deleted <= 1000; options.max_deleted += 200) {
        /* each deleted key counts twice: its deletion marker and its old value */
        bool finds = options.max_deleted == 0 || options.max_deleted >= 600;
        for (int over_batch = 0; over_batch < 2; over_batch++) {
            struct kl_err err;
            struct kl_iter *it = over_batch ? kl_batch_iter(b, &options) : kl_iter_new(store, &options);
            kl_iter_seek_first(it);
            assert_int_equal(kl_iter_valid(it), finds);
            assert_int_equal(kl_iter_end(it, KL_OK, &err), finds ? KL_OK : KL_E_NEEDS_POOL);
        }
    }
    kl_batch_free(b);
}

static thread_local time_t backdated_s;

typeof(gettimeofday) __real_gettimeofday, __wrap_gettimeofday;

/* Sets back the clock from which an iterator computes its deadline. */
int __wrap_gettimeofday(struct timeval *ret, void *zone) {
    int rc = __real_gettimeofday(ret, zone);
    ret->tv_sec -= backdated_s;
    return rc;
}

static void test_limited_iterator_stops_reading_files(void **state) {
    struct kl_err err;
    put(KL_CF_ROW, "a", "row");
    assert_ok(kl_kv_flush(store, KL_CF_ROW, &err));
    backdated_s = 3600;
    struct kl_iter *limited = kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_ROW, .max_deleted = 1000});
    struct kl_iter *unlimited = kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_ROW});
    backdated_s = 0;
    kl_iter_seek_first(limited);
    assert_false(kl_iter_valid(limited));
    assert_int_equal(kl_iter_end(limited, KL_OK, &err), KL_E_NEEDS_POOL);
    kl_iter_seek_first(unlimited);
    assert_true(kl_iter_valid(unlimited));
    assert_ok(kl_iter_end(unlimited, KL_OK, &err));
}

/* Returns the number of rows that a limited iterator visits, and its result in *ret_rc. */
static int scan_briefly(enum kl_rc *ret_rc) {
    int n = 0;
    struct kl_iter *it = kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_ROW, .max_deleted = 1000});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        n++;
    }
    *ret_rc = kl_iter_end(it, KL_OK, NULL);
    return n;
}

static void test_limited_iterator_pays_only_for_cache_misses(void **state) {
    constexpr int ROWS = 30;
    static char block[40'000];
    memset(block, 'x', sizeof(block) - 1);
    for (int i = 0; i < ROWS; i++) {
        put(KL_CF_ROW, (char[]){'a', (char)('A' + i), '\0'}, block);
    }
    assert_ok(kl_kv_flush(store, KL_CF_ROW, NULL));

    enum kl_rc rc;
    assert_in_range(scan_briefly(&rc), 15, ROWS - 1);
    assert_int_equal(rc, KL_E_NEEDS_POOL);
    assert_int_equal(scan_briefly(&rc), ROWS);
    assert_int_equal(rc, KL_OK);
}

#define STORE_TEST(f) cmocka_unit_test_setup_teardown(f, setup, teardown)

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {
        STORE_TEST(test_commit_get_reopen),
        STORE_TEST(test_large_batches_together),
        STORE_TEST(test_a_directory_without_the_index_family),
        STORE_TEST(test_several_batches),
        STORE_TEST(test_snapshot_isolation),
        STORE_TEST(test_iterator_stays_within_its_prefix),
        STORE_TEST(test_iterator_limits_skipped_deletions),
        STORE_TEST(test_limited_iterator_stops_reading_files),
        STORE_TEST(test_limited_iterator_pays_only_for_cache_misses),
        STORE_TEST(test_delete_range),
        STORE_TEST(test_delete_spans),
        STORE_TEST(test_second_open_fails),
        STORE_TEST(test_path_is_not_a_directory),
        STORE_TEST(test_a_failed_commit_stops_writes),
        STORE_TEST(test_a_full_disk_rejects_writes_until_space_is_freed),
        STORE_TEST(test_a_failed_commit_of_two_batches_leaves_none),
        STORE_TEST(test_many_rows_survive_flushes),
        STORE_TEST(test_commits_from_many_threads),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
