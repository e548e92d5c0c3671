/* Tests that scrubbing removes deleted keys and values from every file of the store, including the write-ahead log. */
#include "../sleep_hook.h"
#include "../wait.h"
#include "kv/compaction/sparse.h"
#include "kv/internal.h"
#include "store_test.h"

#include <dirent.h>
#include <unistd.h>

#define SECRET_BYTES 64 /* the secret is random, so that compression cannot hide it from the search */

static struct kl_kv *store;
static const char *store_dir;
static char secret[SECRET_BYTES];

static int setup(void **state) {
    store_dir = clean_test_dir("scrub");
    store = open_store(store_dir);
    for (size_t i = 0; i < sizeof(secret); i++) {
        secret[i] = (char)(1 + below(255));
    }
    return 0;
}

static int teardown(void **state) {
    kl_kv_close(store);
    return kl_dir_remove(store_dir) != KL_OK;
}

static bool in_file(const char *name) {
    struct kl_buf content = {0};
    char path[2048];
    snprintf(path, sizeof(path), "%s/%s", store_dir, name);
    bool found = kl_file_read(path, 1 << 30, &content, NULL) == KL_OK && content.len > 0 &&
                 memmem(content.data, content.len, secret + 16, 32) != NULL;
    kl_buf_deinit(&content);
    return found;
}

/* Returns how many files in the store's directory and its log archive contain the secret. */
static int files_with_secret(void) {
    int n = 0;
    for (int archived = 0; archived <= 1; archived++) {
        char path[1024];
        snprintf(path, sizeof(path), "%s%s", store_dir, archived ? "/archive" : "");
        DIR *dir = opendir(path);
        const struct dirent *en;
        while (dir && (en = readdir(dir))) {
            snprintf(path, sizeof(path), "%s%.200s", archived ? "archive/" : "", en->d_name);
            n += in_file(path);
        }
        if (dir) {
            closedir(dir);
        }
    }
    return n;
}

static void commit(enum kl_cf cf, struct kl_slice key, struct kl_slice value, bool del) {
    struct kl_batch *b = kl_batch_new(store);
    if (del) {
        kl_batch_del(b, cf, key);
    } else {
        kl_batch_put(b, cf, key, value);
    }
    assert_ok(kl_kv_commit(store, &b, 1, true, NULL));
    kl_batch_free(b);
}

static void write_secrets(void) {
    char key[SECRET_BYTES + 1] = "u";
    memcpy(key + 1, secret, sizeof(secret));
    for (int i = 0; i < 300; i++) {
        char other[16];
        snprintf(other, sizeof(other), "%c%d", i % 2 ? 't' : 'v', i);
        commit(KL_CF_ROW, kl_slice_str(other), KL_S("stays"), false);
    }
    commit(KL_CF_ROW, KL_S("u1"), kl_slice(secret, sizeof(secret)), false);
    commit(KL_CF_PK, kl_slice(key, sizeof(key)), KL_S("x"), false);
    commit(KL_CF_META, KL_S("m"), kl_slice(secret, sizeof(secret)), false);
}

static void remove_secrets(void) {
    assert_ok(remove_range(store, KL_CF_ROW, KL_S("u"), KL_S("v"), KL_SLICE_NONE, NULL));
    assert_ok(remove_range(store, KL_CF_PK, KL_S("u"), KL_S("v"), KL_SLICE_NONE, NULL));
}

static void delete_secrets(void) {
    remove_secrets();
    commit(KL_CF_META, KL_S("m"), KL_SLICE_NONE, true);
}

/* Checks that deleted data remains in the files until a scrub removes it, and that other keys survive. */
static void scrub_removes_deleted_data(void **state) {
    struct kl_err err;
    for (int round = 0; round < 3; round++) {
        write_secrets();
        if (round > 0) { /* reopening moves the data to table files, which the manifest lists */
            kl_kv_close(store);
            store = open_store(store_dir);
        }
        assert_true(files_with_secret() > 0);
        delete_secrets();
        assert_true(files_with_secret() > 0);
        assert_int_equal(kl_kv_scrub(store, &KL_S("u"), 1, NULL, &err), KL_OK);
        assert_int_equal(files_with_secret(), 0);
    }
    struct kl_pinned p;
    assert_ok(kl_kv_get(store, NULL, KL_CF_ROW, KL_S("t299"), &p, NULL));
    kl_pinned_release(&p);
}

static void waits_for_readers(void **state) {
    struct kl_err err;
    _Atomic bool stop = true;
    write_secrets();
    struct kl_snapshot *snap = kl_snapshot_take(store);
    delete_secrets();
    assert_int_equal(kl_kv_scrub(store, &KL_S("u"), 1, &stop, &err), KL_E_CANCELLED);
    kl_snapshot_release(store, snap);
    stop = false;
    assert_int_equal(kl_kv_scrub(store, &KL_S("u"), 1, &stop, &err), KL_OK);
    assert_int_equal(files_with_secret(), 0);
}

static struct kl_iter *reader;

/* Ends the reader once the scrub waits. A pause of zero is only a check for cancellation. */
static void end_reader(int64_t duration_ns) {
    if (duration_ns > 0) {
        kl_iter_free(reader);
        reader = nullptr;
        sleep_hook = nullptr;
    }
}

static void waits_for_files_of_earlier_compactions(void **state) {
    write_secrets();
    assert_ok(kl_kv__flush_all(store, NULL));
    delete_secrets();
    reader = kl_iter_new(store, &(struct kl_iter_options){.cf = KL_CF_ROW});
    kl_iter_seek_first(reader);
    kl_kv__compact(store, store->cf[KL_CF_ROW], KL_SLICE_NONE, KL_SLICE_NONE, true);

    sleep_hook = end_reader;
    assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
    assert_null(reader);
    assert_int_equal(files_with_secret(), 0);
}

/* Checks scrubbing when a table file has keys before and after the scrubbed range, but none inside it. */
static void file_spanning_the_range(void **state) {
    struct kl_err err;
    commit(KL_CF_ROW, KL_S("t1"), KL_S("stays"), false);
    commit(KL_CF_ROW, KL_S("u1"), kl_slice(secret, sizeof(secret)), false);
    commit(KL_CF_ROW, KL_S("v1"), KL_S("stays"), false);
    remove_secrets();
    for (int i = 0; i < 2; i++) {
        assert_int_equal(kl_kv_scrub(store, &KL_S("u"), 1, NULL, &err), KL_OK);
        assert_int_equal(files_with_secret(), 0);
    }
}

/* Checks a scrub of unsorted ranges, some of which share a file. */
static void many_ranges(void **state) {
    const struct kl_slice prefixes[] = {KL_S("x"), KL_S("b"), KL_S("m"), KL_S("c")};
    for (int deletes = 0; deletes <= 1; deletes++) {
        for (size_t i = 0; i < KL_LEN(prefixes); i++) {
            char key[SECRET_BYTES + 1] = {prefixes[i].ptr[0]};
            memcpy(key + 1, secret, sizeof(secret));
            commit(KL_CF_PK, kl_slice(key, sizeof(key)), KL_S("x"), deletes);
            if (!deletes && i != 1 && i != 2) {
                assert_ok(kl_kv_scrub(store, &prefixes[i], 1, NULL, NULL)); /* creates a file in the last level */
            }
        }
    }
    assert_true(files_with_secret() > 0);
    assert_ok(kl_kv_scrub(store, prefixes, KL_LEN(prefixes), NULL, NULL));
    assert_int_equal(files_with_secret(), 0);
}

/* Checks a file that has reached the last level while a snapshot needed its deleted values. */
static void last_level_with_deleted_values(void **state) {
    write_secrets();
    struct kl_snapshot *snap = kl_snapshot_take(store);
    delete_secrets();
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT; cf++) {
        kl_kv__compact(store, store->cf[cf], KL_SLICE_NONE, KL_SLICE_NONE, true);
    }
    kl_snapshot_release(store, snap);
    assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
    assert_int_equal(files_with_secret(), 0);
}

static size_t bytes_written(void) {
    size_t bytes = 0;
    FILE *io = fopen("/proc/self/io", "r");
    assert_non_null(io);
    assert_int_equal(fscanf(io, "rchar: %*u wchar: %zu", &bytes), 1);
    fclose(io);
    return bytes;
}

/* Adds a megabyte of incompressible rows to the last level, and returns the bytes that a later scrub writes. */
static size_t grow_and_scrub(char prefix) {
    static char value[64 << 10];
    for (int i = 0; i < 16; i++) {
        for (size_t k = 0; k < sizeof(value); k++) {
            value[k] = (char)below(256);
        }
        commit(KL_CF_ROW, kl_slice((char[]){prefix, (char)i}, 2), kl_slice(value, sizeof(value)), false);
    }
    write_secrets();
    assert_ok(kl_kv_scrub_all(store, NULL, NULL));
    delete_secrets();

    const size_t before = bytes_written();
    assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
    assert_int_equal(files_with_secret(), 0);
    return bytes_written() - before;
}

static void rewrites_each_file_once(void **state) {
    const size_t small = grow_and_scrub('a'), large = grow_and_scrub('z');
    assert_in_range(large - small, 1 << 19, 3 << 19);
}

/* ---- column families that are large enough for compaction/sparse.c ---- */

#define LARGE_KEYS 3000
#define LARGE_VALUE_BYTES 4096

/* Puts an incompressible value. The keys of the even numbers precede the prefix "u", and the others follow it. */
static void put_numbered(struct kl_batch *b, enum kl_cf cf, unsigned number, size_t len) {
    static char value[LARGE_VALUE_BYTES];
    char key[16];
    for (size_t i = 0; i < len; i++) {
        value[i] = (char)below(256);
    }
    snprintf(key, sizeof(key), "%c%04u", number % 2 ? 'v' : 'a', number);
    kl_batch_put(b, cf, kl_slice_str(key), kl_slice(value, len));
}

/* Writes every step-th key of a column family. */
static void write_numbered(enum kl_cf cf, unsigned step, size_t len) {
    kl_auto_batch *b = kl_batch_new(store);
    for (unsigned i = 0; i < LARGE_KEYS; i += step) {
        put_numbered(b, cf, i, len);
    }
    assert_ok(kl_kv_commit(store, &b, 1, true, NULL));
}

static void fill_last_level(void) {
    write_numbered(KL_CF_ROW, 1, LARGE_VALUE_BYTES);
    write_numbered(KL_CF_META, 1, LARGE_VALUE_BYTES);
    assert_ok(kl_kv_scrub_all(store, NULL, NULL));
}

/* Scrubs the prefix "u", checks that the secret is gone and the other keys are not, and returns the written bytes. */
static size_t scrub_large(void) {
    assert_true(files_with_secret() > 0);
    const size_t before = bytes_written();
    assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
    const size_t written = bytes_written() - before;
    assert_int_equal(files_with_secret(), 0);

    for (enum kl_cf cf = KL_CF_META; cf <= KL_CF_ROW; cf++) {
        size_t n = 0;
        kl_auto_iter *it = kl_iter_new(store, &(struct kl_iter_options){.cf = cf});
        for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
            n++;
        }
        assert_int_equal(n, LARGE_KEYS);
    }
    return written;
}

static void put_secret_values(void) {
    commit(KL_CF_ROW, KL_S("u1"), kl_slice(secret, sizeof(secret)), false);
    commit(KL_CF_META, KL_S("v1501"), kl_slice(secret, sizeof(secret)), false);
}

static void remove_secret_values(void) {
    remove_secrets();
    commit(KL_CF_META, KL_S("v1501"), KL_S("replaced"), false);
}

/* Checks that a scrub skips most of a store of 24 MB, although other rows have changed throughout it, and the changed
 * records are far apart. */
static void rewrites_only_touched_files(void **state) {
    fill_last_level();
    const size_t before = bytes_written();
    assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
    const size_t fixed = bytes_written() - before; /* for the MANIFEST */
    for (int round = 0; round < 2; round++) {
        put_secret_values();
        assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
        remove_secret_values();
        write_numbered(KL_CF_ROW, 31, 10);
        write_numbered(KL_CF_META, LARGE_KEYS - 1, 10);
        assert_in_range(scrub_large(), 0, fixed + (6 << 20));
    }
}

/* Checks the files that have reached the last level with a replaced value, and that no later change touches. */
static void large_last_level_with_deleted_values(void **state) {
    fill_last_level();
    put_secret_values();
    struct kl_snapshot *snap = kl_snapshot_take(store);
    remove_secret_values();
    kl_kv__compact(store, store->cf[KL_CF_ROW], KL_SLICE_NONE, KL_SLICE_NONE, false);
    kl_kv__compact(store, store->cf[KL_CF_META], KL_SLICE_NONE, KL_SLICE_NONE, false);
    kl_snapshot_release(store, snap);
    scrub_large();
}

/* Checks deleted keys that have never been in the last level, while other keys change throughout the store. */
static void deletions_above_the_last_level(void **state) {
    char key[SECRET_BYTES + 1] = "u";
    memcpy(key + 1, secret, sizeof(secret));
    fill_last_level();
    for (unsigned step = 7; step < LARGE_KEYS; step *= 13) {
        for (int deletes = 0; deletes <= 1; deletes++) {
            commit(KL_CF_ROW, kl_slice(key, sizeof(key)), KL_S("x"), deletes);
            commit(KL_CF_META, kl_slice(key, sizeof(key)), KL_S("x"), deletes);
            write_numbered(KL_CF_ROW, step, 100);
            write_numbered(KL_CF_META, step, 100);
            assert_ok(kl_kv__flush_all(store, NULL));
        }
        scrub_large();
    }
}

/* Checks that a scrub of the whole store skips the files without changes, and finds the deleted data in the others. */
static void whole_store_keeps_clean_files(void **state) {
    put_secret_values();
    fill_last_level();
    size_t before = bytes_written();
    assert_ok(kl_kv_scrub_all(store, NULL, NULL));
    const size_t fixed = bytes_written() - before; /* for the MANIFEST */
    assert_in_range(fixed, 0, 8 * KL_KV__MANIFEST_BYTES);

    remove_secret_values();
    assert_true(files_with_secret() > 0);
    before = bytes_written();
    assert_ok(kl_kv_scrub_all(store, NULL, NULL));
    assert_in_range(bytes_written() - before, 0, fixed + (3 << 20));
    assert_int_equal(files_with_secret(), 0);
}

/* Checks that a scrub of the whole store finds replaced values that have reached the last level under a snapshot. */
static void whole_store_with_deleted_values(void **state) {
    fill_last_level();
    put_secret_values();
    struct kl_snapshot *snap = kl_snapshot_take(store);
    commit(KL_CF_ROW, KL_S("u1"), KL_S("replaced"), false);
    commit(KL_CF_META, KL_S("v1501"), KL_SLICE_NONE, true);
    kl_kv__compact(store, store->cf[KL_CF_ROW], KL_SLICE_NONE, KL_SLICE_NONE, false);
    kl_kv__compact(store, store->cf[KL_CF_META], KL_SLICE_NONE, KL_SLICE_NONE, false);
    kl_snapshot_release(store, snap);
    assert_true(files_with_secret() > 0);
    assert_ok(kl_kv_scrub_all(store, NULL, NULL));
    assert_int_equal(files_with_secret(), 0);
}

/* Checks that other compactions leave files that are cheap to rewrite, and that the files grow with the data. */
static void file_size_follows_total_size(void **state) {
    for (unsigned step = 1; step <= 2; step++) {
        write_numbered(KL_CF_ROW, step, LARGE_VALUE_BYTES);
        assert_ok(kl_kv__flush_all(store, NULL));
    }
    kl_kv__compact(store, store->cf[KL_CF_ROW], KL_SLICE_NONE, KL_SLICE_NONE, false);

    const rocksdb_livefiles_t *live = rocksdb_livefiles(store->db);
    for (int i = 0; i < rocksdb_livefiles_count(live); i++) {
        assert_in_range(rocksdb_livefiles_size(live, i), 0, 5 << 20);
    }
    rocksdb_livefiles_destroy(live);

    assert_int_equal(kl_kv__file_bytes(0), 4 << 20);
    assert_int_equal(kl_kv__file_bytes(200 << 20), 8 << 20);
    assert_int_equal(kl_kv__file_bytes(UINT64_MAX), 32 << 20);
}

/* Checks that a scrub leaves the slow compression of new data to the next compaction. Only that halves hex digits. */
static void new_data_keeps_fast_compression(void **state) {
    const size_t n_keys = 1500, raw_bytes = n_keys * LARGE_VALUE_BYTES;
    kl_auto_batch *b = kl_batch_new(store);
    for (size_t i = 0; i < n_keys; i++) {
        char key[16], value[LARGE_VALUE_BYTES];
        for (size_t k = 0; k < sizeof(value); k++) {
            value[k] = "0123456789abcdef"[below(16)];
        }
        snprintf(key, sizeof(key), "%c%04zu", i % 2 ? 'v' : 'a', i);
        kl_batch_put(b, KL_CF_ROW, kl_slice_str(key), kl_slice(value, sizeof(value)));
    }
    assert_ok(kl_kv_commit(store, &b, 1, true, NULL));
    put_secret_values();
    assert_ok(kl_kv__flush_all(store, NULL));
    remove_secret_values();

    assert_ok(kl_kv_scrub(store, &KL_S("u"), 1, NULL, NULL));
    assert_int_equal(files_with_secret(), 0);
    assert_true(kl_kv__property(store, store->cf[KL_CF_ROW], "rocksdb.live-sst-files-size") > raw_bytes * 3 / 4);
    kl_kv__compact(store, store->cf[KL_CF_ROW], KL_SLICE_NONE, KL_SLICE_NONE, true);
    assert_true(kl_kv__property(store, store->cf[KL_CF_ROW], "rocksdb.live-sst-files-size") < raw_bytes * 3 / 4);
}

/* Returns true if an options file of the store has the line. RocksDB writes one after each change. */
static bool has_option(const char *line) {
    bool found = false;
    DIR *dir = opendir(store_dir);
    for (const struct dirent *en; !found && (en = readdir(dir)) != nullptr;) {
        kl_autofree char *path = kl_xprintf("%s/%s", store_dir, en->d_name);
        kl_auto_buf content = {0};
        found = strstr(en->d_name, "OPTIONS-") == en->d_name && kl_file_read(path, 1 << 20, &content, NULL) == KL_OK &&
                content.len > 0 && memmem(content.data, content.len, line, strlen(line)) != nullptr;
    }
    closedir(dir);
    return found;
}

/* Checks that the monitor doubles the file size of a column family that has outgrown 32 files. */
static void monitor_raises_file_size(void **state) {
    static const char doubled[] = "target_file_size_base=8388608\n";
    static uint64_t value[(1 << 20) / sizeof(uint64_t)];
    assert_false(has_option(doubled));
    for (size_t i = 0; i < KL_LEN(value); i++) {
        value[i] = rnd();
    }
    for (uint8_t megabytes = 0; megabytes < 130; megabytes++) {
        kl_auto_batch *b = kl_batch_new(store);
        kl_batch_put(b, KL_CF_ROW, kl_slice(&megabytes, 1), kl_slice(value, sizeof(value)));
        assert_ok(kl_kv_commit(store, &b, 1, false, NULL));
    }
    assert_ok(kl_kv__flush_all(store, NULL));
    WAIT_FOR(has_option(doubled));
}

static int count_nonempty_memtables(void) {
    int n = 0;
    for (int i = 0; i <= KL_CF_COUNT; i++) {
        n += kl_kv__property(
                 store, i < KL_CF_COUNT ? store->cf[i] : store->cf_default, "rocksdb.num-entries-active-mem-table") > 0;
    }
    return n;
}

/* Checks that overlapping atomic flushes would select the same column families; see kl_kv__begin_manual_flush. */
static void flushes_select_all_families(void **state) {
    kl_kv_close(store);
    assert_ok(kl_kv_open(&(struct kl_kv_options){.path = store_dir, .no_log = true}, &store, NULL));
    kl_kv__begin_manual_flush(store);
    assert_int_equal(count_nonempty_memtables(), KL_CF_COUNT + 1);
    assert_ok(kl_kv_scrub(store, NULL, 0, NULL, NULL));
    assert_int_equal(count_nonempty_memtables(), 0);
    assert_ok(kl_kv__write_default(store, KL_S("manifest"), true, NULL));
    assert_int_equal(count_nonempty_memtables(), KL_CF_COUNT + 1);
    kl_kv__end_manual_flush(store);
}

int main(void) {
    seed_from_env();
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(scrub_removes_deleted_data, setup, teardown),
        cmocka_unit_test_setup_teardown(many_ranges, setup, teardown),
        cmocka_unit_test_setup_teardown(last_level_with_deleted_values, setup, teardown),
        cmocka_unit_test_setup_teardown(rewrites_each_file_once, setup, teardown),
        cmocka_unit_test_setup_teardown(rewrites_only_touched_files, setup, teardown),
        cmocka_unit_test_setup_teardown(large_last_level_with_deleted_values, setup, teardown),
        cmocka_unit_test_setup_teardown(deletions_above_the_last_level, setup, teardown),
        cmocka_unit_test_setup_teardown(whole_store_keeps_clean_files, setup, teardown),
        cmocka_unit_test_setup_teardown(whole_store_with_deleted_values, setup, teardown),
        cmocka_unit_test_setup_teardown(file_size_follows_total_size, setup, teardown),
        cmocka_unit_test_setup_teardown(new_data_keeps_fast_compression, setup, teardown),
        cmocka_unit_test_setup_teardown(monitor_raises_file_size, setup, teardown),
        cmocka_unit_test_setup_teardown(flushes_select_all_families, setup, teardown),
        cmocka_unit_test_setup_teardown(waits_for_readers, setup, teardown),
        cmocka_unit_test_setup_teardown(waits_for_files_of_earlier_compactions, setup, teardown),
        cmocka_unit_test_setup_teardown(file_spanning_the_range, setup, teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
