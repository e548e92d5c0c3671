/* Tests that a store with lost files does not open, and that the files which a crash leaves are not mistaken for that.
 * tests/it/durability/lost_files.test.ts covers the server and encryption. */
#include "../wait.h"
#include "kv/internal.h"
#include "kv/log_loss.h"
#include "kv/sync.h"
#include "store_test.h"
#include <fcntl.h>
#include <glob.h>
#include <sys/stat.h>

static const char *store_dir;

/* Returns the path of the first file of the store that matches a shell pattern. The caller frees it. */
static char *first_file(const char *pattern) {
    kl_autofree char *full = kl_xprintf("%s/%s", store_dir, pattern);
    glob_t found;
    assert_int_equal(glob(full, 0, NULL, &found), 0);
    char *path = kl_xstrdup(found.gl_pathv[0]);
    globfree(&found);
    return path;
}

static void write_file(const char *name, struct kl_slice contents) {
    kl_autofree char *path = kl_xprintf("%s/%s", store_dir, name);
    assert_ok(kl_file_write_atomic(path, contents, 0600, NULL));
}

static void put(struct kl_kv *s, enum kl_cf cf, const char *key) {
    struct kl_batch *b = kl_batch_new(s);
    kl_batch_put(b, cf, kl_slice_str(key), KL_S("1"));
    assert_ok(kl_kv_commit(s, &b, 1, true, NULL));
    kl_batch_free(b);
}

/* Creates a store with a table file and two logs. Each log has the only copy of a row. */
static void create_store(void) {
    struct kl_kv *s = open_store(store_dir);
    put(s, KL_CF_META, "flushed");
    put(s, KL_CF_ROW, "first");
    assert_ok(kl_kv_flush(s, KL_CF_META, NULL));
    put(s, KL_CF_ROW, "second");
    kl_kv_close(s);
}

static void expect_key(struct kl_kv *s, enum kl_cf cf, const char *key) {
    struct kl_pinned p = {0};
    assert_ok(kl_kv_get(s, NULL, cf, kl_slice_str(key), &p, NULL));
    kl_pinned_release(&p);
}

static void expect_intact(void) {
    struct kl_kv *s = open_store(store_dir);
    expect_key(s, KL_CF_META, "flushed");
    expect_key(s, KL_CF_ROW, "first");
    expect_key(s, KL_CF_ROW, "second");
    kl_kv_close(s);
}

static void expect_corrupt(const char *problem) {
    struct kl_kv *s = NULL;
    struct kl_err err = {0};
    assert_int_equal(kl_kv_open(&(struct kl_kv_options){.path = store_dir}, &s, &err), KL_E_CORRUPT);
    assert_non_null(strstr(err.msg, problem));
}

/* Checks that every truncation of these files is detected, and so is their removal. */
static void test_lost_bytes(void **state) {
    static const char *const patterns[] = {"MANIFEST-*", "*.log", "CURRENT"};
    create_store();
    for (size_t i = 0; i < KL_LEN(patterns); i++) {
        kl_autofree char *path = first_file(patterns[i]);
        kl_auto_buf contents = {0};
        assert_ok(kl_file_read(path, 1 << 20, &contents, NULL));
        for (size_t n = contents.len; n-- > 0;) {
            assert_int_equal(truncate(path, (off_t)n), 0);
            expect_corrupt(strcmp(patterns[i], "CURRENT") == 0 ? "" : "is truncated");
        }
        assert_int_equal(unlink(path), 0);
        expect_corrupt("is missing");
        expect_corrupt("is missing");
        write_file(basename(path), kl_buf_view(&contents));
    }
    expect_intact();
}

/* Checks each truncation of the last commit, and that only the present loss is accepted. */
static void test_lost_end_of_the_newest_log(void **state) {
    struct kl_kv *s = open_store(store_dir);
    put(s, KL_CF_ROW, "first");
    kl_autofree char *path = first_file("*.log");
    struct stat both;
    put(s, KL_CF_ROW, "other");
    kl_kv_close(s);
    assert_int_equal(stat(path, &both), 0);
    off_t first = both.st_size / 2; /* the commits have the same size */

    for (off_t n = both.st_size - 1; n > first; n--) {
        uint64_t lost;
        assert_int_equal(truncate(path, n), 0);
        expect_corrupt("has lost the last");
        assert_ok(kl_kv_measure_log_loss(store_dir, &lost, NULL));
        assert_int_equal(lost, both.st_size - n);
    }
    assert_ok(kl_kv_accept_log_loss(store_dir, NULL));
    assert_int_equal(truncate(path, first), 0);
    expect_corrupt("has lost the last 1 of");
    assert_ok(kl_kv_accept_log_loss(store_dir, NULL));
    s = open_store(store_dir);
    expect_key(s, KL_CF_ROW, "first");
    kl_kv_close(s);
}

static void test_wrong_record_length(void **state) {
    struct kl_kv *s = open_store(store_dir);
    put(s, KL_CF_ROW, "first");
    kl_kv_close(s);
    kl_autofree char *path = first_file("*.log");
    int fd = open(path, O_WRONLY);
    assert_int_equal(pwrite(fd, "\1", 1, 5), 1); /* the record now seems to be torn */
    close(fd);
    expect_corrupt("wrong checksum");
}

static void test_loss_in_an_older_log_is_not_accepted(void **state) {
    create_store();
    kl_autofree char *path = first_file("*.log");
    assert_int_equal(truncate(path, 1), 0);
    assert_int_equal(kl_kv_accept_log_loss(store_dir, NULL), KL_E_CORRUPT);
    expect_corrupt("is truncated");
}

static void test_zeros_at_the_end_of_the_manifest(void **state) {
    create_store();
    kl_autofree char *path = first_file("MANIFEST-*");
    struct stat st;
    assert_int_equal(stat(path, &st), 0);
    assert_int_equal(truncate(path, st.st_size / 2), 0);
    assert_int_equal(truncate(path, st.st_size), 0);
    expect_corrupt("wrong checksum");
}

static void test_older_manifest(void **state) {
    create_store();
    kl_autofree char *path = first_file("MANIFEST-*");
    kl_autofree char *current = kl_xprintf("%s\n", basename(path));
    kl_auto_buf contents = {0};
    assert_ok(kl_file_read(path, 1 << 20, &contents, NULL));
    expect_intact();
    write_file(basename(path), kl_buf_view(&contents));
    write_file("CURRENT", kl_slice_str(current));
    expect_corrupt("obsolete MANIFEST");
}

static void test_torn_write_to_the_manifest(void **state) {
    create_store();
    kl_autofree char *path = first_file("MANIFEST-*");
    int fd = open(path, O_WRONLY | O_APPEND);
    assert_int_equal(write(fd, "\1\2\3\4\100\0\1ab", 9), 9); /* the start of a record of 64 bytes */
    close(fd);
    expect_intact();
}

static void test_torn_missing_or_outdated_inventory(void **state) {
    create_store();
    kl_autofree char *path = first_file("INVENTORY");
    kl_auto_buf old = {0};
    assert_ok(kl_file_read(path, 1 << 20, &old, NULL));
    assert_int_equal(truncate(path, 30), 0);
    expect_intact();
    assert_int_equal(unlink(path), 0);
    expect_intact();
    write_file("INVENTORY", kl_buf_view(&old));
    expect_intact();
}

static void remove_logs(void) {
    for (int i = 0; i < 2; i++) {
        kl_autofree char *path = first_file("*.log");
        assert_int_equal(unlink(path), 0);
    }
}

static void test_lost_logs_with_an_invalid_inventory(void **state) {
    create_store();
    remove_logs();
    write_file("INVENTORY", KL_S("not an inventory"));
    expect_corrupt("the write-ahead log is missing");
    kl_autofree char *path = first_file("INVENTORY");
    assert_int_equal(truncate(path, 9), 0);
    expect_corrupt("the write-ahead log is missing");

    /* The directory now resembles a checkpoint whose first opening was interrupted. */
    assert_int_equal(truncate(path, 0), 0);
    struct kl_kv *s = open_store(store_dir);
    expect_key(s, KL_CF_META, "flushed");
    kl_kv_close(s);
}

/* The override of fdatasync is in test_bulk.c. */
static void test_failed_sync_of_earlier_commits(void **state) {
    struct kl_kv *s = open_store(store_dir);
    struct kl_batch *b = kl_batch_new(s);
    kl_batch_put(b, KL_CF_ROW, KL_S("unsynced"), KL_S("1"));
    kl_fault_set("test.log_sync:1");
    assert_ok(kl_kv_commit(s, &b, 1, false, NULL));
    WAIT_FOR(kl_kv_failed(s));
    kl_fault_set(NULL);
    assert_int_equal(kl_kv_commit(s, &b, 1, false, NULL), KL_E_IO);
    assert_int_equal(kl_kv_sync_log(s, NULL), KL_E_IO);
    kl_batch_free(b);
    kl_kv_close(s);
}

static void test_interrupted_creation(void **state) {
    assert_ok(kl_dir_create(store_dir, 0700, NULL));
    write_file("LOCK", KL_S(""));
    write_file("MANIFEST-000001", KL_S("torn"));
    write_file("000001.dbtmp", KL_S("MANIF"));
    create_store();
    expect_intact();
}

static int clean_up(void **state) {
    kl_dir_discard(store_dir);
    return 0;
}

int main(void) {
    store_dir = clean_test_dir("inventory");
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_teardown(test_lost_bytes, clean_up),
        cmocka_unit_test_teardown(test_lost_end_of_the_newest_log, clean_up),
        cmocka_unit_test_teardown(test_wrong_record_length, clean_up),
        cmocka_unit_test_teardown(test_loss_in_an_older_log_is_not_accepted, clean_up),
        cmocka_unit_test_teardown(test_zeros_at_the_end_of_the_manifest, clean_up),
        cmocka_unit_test_teardown(test_older_manifest, clean_up),
        cmocka_unit_test_teardown(test_torn_write_to_the_manifest, clean_up),
        cmocka_unit_test_teardown(test_torn_missing_or_outdated_inventory, clean_up),
        cmocka_unit_test_teardown(test_lost_logs_with_an_invalid_inventory, clean_up),
        cmocka_unit_test_teardown(test_failed_sync_of_earlier_commits, clean_up),
        cmocka_unit_test_teardown(test_interrupted_creation, clean_up),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
