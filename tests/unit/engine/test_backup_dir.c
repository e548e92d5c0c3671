/* Tests backup directories: a backup is either complete or absent, corruption is detected, and paths cannot reach
 * forbidden locations. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "admin/backup/directory_internal.h"
#include "os/os.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define DIR_PATH KL_TEST_TMP "/test_backup"
#define FORBIDDEN DIR_PATH "/closed"
#define TARGET DIR_PATH "/new/target"

static const char *const forbidden[] = {"/missing", FORBIDDEN};
static const struct kl_backup_rules rules = {
    .base = DIR_PATH, .forbidden = forbidden, .n_forbidden = KL_LEN(forbidden)};
static struct kl_err err;

#define OK(expr)                                                                                                       \
    do {                                                                                                               \
        if ((expr) != KL_OK) {                                                                                         \
            fail_msg("%s: %s", #expr, err.msg);                                                                        \
        }                                                                                                              \
    } while (0)
#define FAILS(expr, code, text)                                                                                        \
    do {                                                                                                               \
        kl_err_clear(&err);                                                                                            \
        assert_int_equal(expr, code);                                                                                  \
        if (strstr(err.msg, text) == NULL) {                                                                           \
            fail_msg("%s: %s", #expr, err.msg);                                                                        \
        }                                                                                                              \
    } while (0)

static int setup(void **state) {
    kl_dir_discard(DIR_PATH);
    return kl_dir_create(FORBIDDEN, 0700, &err);
}

static int teardown(void **state) {
    kl_fault_set(NULL);
    return kl_dir_remove(DIR_PATH);
}

/* ---- helpers ---- */

static char big[600000];

static void put_records(struct kl_backup *b, int n) {
    struct kl_backup_out *o;
    uint32_t number;
    OK(kl_backup_out_new(b, &o, &number, &err));
    for (int i = 0; i < n; i++) {
        char text[32];
        snprintf(text, sizeof(text), "record %d", i);
        OK(kl_backup_put(o, i == 1 ? kl_slice(big, sizeof(big)) : kl_slice_str(text), &err));
    }
    OK(kl_backup_put(o, KL_SLICE_NONE, &err));
    OK(kl_backup_out_end(o, &err));
}

static void create_backup(void) {
    static const char *const holds[] = {"app", "default"};
    const struct kl_backup_info about = {.server_version = "1.2",
        .taken_us = 1700000000000000,
        .only_namespace = "app",
        .namespaces = holds,
        .n_namespaces = 2};
    struct kl_backup *b;
    memset(big, 'x', sizeof(big));
    OK(kl_backup_create(&rules, TARGET, &b, &err));
    put_records(b, 50000);
    put_records(b, 0);
    OK(kl_backup_finish(b, &about, &err));
    kl_backup_close(b);
}

static enum kl_rc read_all(struct kl_backup *b, uint32_t number, int *ret_n) {
    struct kl_backup_in *in;
    struct kl_slice record;
    enum kl_rc rc = kl_backup_in_new(b, number, &in, &err);
    *ret_n = 0;
    if (rc != KL_OK) {
        return rc;
    }
    while ((rc = kl_backup_next(in, &record, &err)) == KL_OK) {
        ++*ret_n;
    }
    kl_backup_in_free(in);
    return rc;
}

static void overwrite(const char *path, long at, const char *bytes) {
    FILE *f = fopen(path, "r+");
    assert_non_null(f);
    fseek(f, at, SEEK_SET);
    fputs(bytes, f);
    fclose(f);
}

/* ---- tests ---- */

/* Checks that a backup's metadata and records can be read back, and that an existing backup is not overwritten. */
static void round_trip(void **state) {
    struct kl_backup *b;
    int n;
    create_backup();
    OK(kl_backup_open(&rules, TARGET, &b, &err));
    const struct kl_backup_info *a = kl_backup_info(b);
    assert_string_equal(a->only_namespace, "app");
    assert_string_equal(a->server_version, "1.2");
    assert_int_equal(a->taken_us, 1700000000000000);
    assert_int_equal(a->n_namespaces, 2);
    assert_string_equal(a->namespaces[1], "default");
    assert_int_equal(kl_backup_n_files(b), 2);
    OK(kl_backup_verify(b, 1, NULL, &err));
    assert_int_equal(read_all(b, 1, &n), KL_E_END);
    assert_int_equal(n, 50001);
    assert_int_equal(read_all(b, 2, &n), KL_E_END);
    assert_int_equal(n, 1);
    const _Atomic bool stop = true;
    FAILS(kl_backup_verify(b, 1, &stop, &err), KL_E_CANCELLED, "stopped");
    kl_backup_close(b);
    FAILS(kl_backup_check_create(&rules, TARGET, &err), KL_E_EXISTS, "is not empty");
    FAILS(kl_backup_create(&rules, TARGET, &b, &err), KL_E_EXISTS, "is not empty");
}

/* Checks that modified, truncated and missing data files, and a modified manifest, are reported as corruption. */
static void corruption_is_detected(void **state) {
    struct kl_backup *b;
    int n;
    create_backup();
    overwrite(TARGET "/data/000001", 700000, "!");
    OK(kl_backup_open(&rules, TARGET, &b, &err));
    FAILS(kl_backup_verify(b, 1, NULL, &err), KL_E_CORRUPT, "data/000001 has the wrong checksum");
    FAILS(read_all(b, 1, &n), KL_E_CORRUPT, "has changed since it was written");
    overwrite(TARGET "/data/000002", 0, "\xff\xff\xff\xff");
    FAILS(read_all(b, 2, &n), KL_E_CORRUPT, "has changed since it was written");
    assert_int_equal(truncate(TARGET "/data/000001", 1000), 0);
    FAILS(kl_backup_verify(b, 1, NULL, &err), KL_E_CORRUPT, "has the wrong size");
    FAILS(read_all(b, 1, &n), KL_E_CORRUPT, "has changed since it was written");
    unlink(TARGET "/data/000001");
    FAILS(kl_backup_verify(b, 1, NULL, &err), KL_E_CORRUPT, "data/000001 is missing");
    FAILS(kl_backup_verify(b, 0, NULL, &err), KL_E_CORRUPT, "its manifest has no file 0");
    FAILS(read_all(b, 3, &n), KL_E_CORRUPT, "its manifest has no file 3");
    kl_backup_close(b);
    overwrite(TARGET "/backup.json", 30, "9");
    FAILS(kl_backup_open(&rules, TARGET, &b, &err), KL_E_CORRUPT, "backup.json has changed since it was written");
    assert_int_equal(truncate(TARGET "/backup.json", 3), 0);
    FAILS(kl_backup_open(&rules, TARGET, &b, &err), KL_E_CORRUPT, "backup.json has changed since it was written");
}

/* Checks that a symbolic link or FIFO in place of a backup file is rejected, even if the file was replaced after
 * verification. */
static void special_files_are_rejected(void **state) {
    struct kl_backup *b;
    int fd;
    create_backup();
    OK(kl_backup_open(&rules, TARGET, &b, &err));
    OK(kl_backup_verify(b, 1, NULL, &err));
    assert_int_equal(rename(TARGET "/data/000001", TARGET "/data/moved"), 0);
    assert_int_equal(symlink("moved", TARGET "/data/000001"), 0);
    FAILS(kl_backup_verify(b, 1, NULL, &err), KL_E_CORRUPT, "is corrupt");
    FAILS(kl_backup_open_file(b, 1, &fd, &err), KL_E_CORRUPT, "is corrupt");
    assert_int_equal(unlink(TARGET "/data/000001"), 0);
    assert_int_equal(mkfifo(TARGET "/data/000001", 0600), 0);
    FAILS(kl_backup_verify(b, 1, NULL, &err), KL_E_CORRUPT, "is corrupt");
    kl_backup_close(b);
    assert_int_equal(unlink(TARGET "/backup.json"), 0);
    assert_int_equal(mkfifo(TARGET "/backup.json", 0600), 0);
    FAILS(kl_backup_open(&rules, TARGET, &b, &err), KL_E_IO, "read");
}

/* Checks that an unfinished backup leaves nothing behind, and that the next backup cleans up after a crashed one. */
static void incomplete_backups_are_removed(void **state) {
    struct kl_backup *b, *second;
    OK(kl_backup_create(&rules, TARGET, &b, &err));
    put_records(b, 3);
    FAILS(kl_backup_open(&rules, TARGET, &second, &err), KL_E_NOT_FOUND, "not complete");
    FAILS(kl_backup_create(&rules, TARGET, &second, &err), KL_E_EXISTS, "another backup");
    kl_backup_close(b);
    assert_int_equal(rmdir(TARGET), 0);

    OK(kl_dir_create(TARGET "/data", 0700, &err)); /* create the files that a crashed backup leaves behind */
    fclose(fopen(TARGET "/backup.json.partial", "w"));
    fclose(fopen(TARGET "/data/000001", "w"));
    fclose(fopen(TARGET "/data/000007", "w"));
    OK(kl_backup_check_create(&rules, TARGET, &err));
    create_backup();
    assert_false(kl_path_exists(TARGET "/data/000007"));
    assert_false(kl_path_exists(TARGET "/backup.json.partial"));
}

/* Checks the normalization of backup paths, and that invalid paths, forbidden directories and symbolic links are
 * rejected. */
static void paths(void **state) {
    char path[KL_BACKUP_PATH_MAX], too_long[2000];
    struct kl_backup *b;
    OK(kl_backup_path(&rules, KL_S("a/./b//c/"), path, &err));
    assert_string_equal(path, DIR_PATH "/a/b/c");
    OK(kl_backup_path(&rules, KL_S("//x/..y/z.."), path, &err));
    assert_string_equal(path, "/x/..y/z..");
    OK(kl_backup_path(&rules, KL_S("/"), path, &err));
    assert_string_equal(path, "/");
    FAILS(kl_backup_path(&rules, KL_S("/a/../b"), path, &err), KL_E_INVALID_INPUT, "\"..\"");
    FAILS(kl_backup_path(&rules, KL_S(".."), path, &err), KL_E_INVALID_INPUT, "\"..\"");
    FAILS(kl_backup_path(&rules, KL_S("a\0b"), path, &err), KL_E_INVALID_INPUT, "NUL");
    FAILS(kl_backup_path(&rules, KL_S("a\nb"), path, &err), KL_E_INVALID_INPUT, "control");
    FAILS(kl_backup_path(&rules, KL_SLICE_NONE, path, &err), KL_E_INVALID_INPUT, "empty");
    memset(too_long, 'x', sizeof(too_long));
    FAILS(kl_backup_path(&rules, kl_slice(too_long, sizeof(too_long)), path, &err), KL_E_INVALID_INPUT, "1023 bytes");

    FAILS(kl_backup_check_create(&rules, FORBIDDEN, &err), KL_E_INVALID_INPUT, "in or below " FORBIDDEN);
    FAILS(kl_backup_create(&rules, FORBIDDEN "/a/b", &b, &err), KL_E_INVALID_INPUT, "in or below");
    assert_false(kl_path_exists(FORBIDDEN "/a"));
    assert_int_equal(symlink("closed", DIR_PATH "/link"), 0);
    FAILS(kl_backup_check_create(&rules, DIR_PATH "/link/a", &err), KL_E_INVALID_INPUT, "symbolic");
    FAILS(kl_backup_create(&rules, DIR_PATH "/link", &b, &err), KL_E_INVALID_INPUT, "symbolic");
    FAILS(kl_backup_open(&rules, DIR_PATH "/link", &b, &err), KL_E_INVALID_INPUT, "symbolic");
    FAILS(kl_backup_open(&rules, DIR_PATH "/none/there", &b, &err), KL_E_NOT_FOUND, "/none/there does not exist");
    FAILS(kl_backup_open(&rules, FORBIDDEN, &b, &err), KL_E_INVALID_INPUT, "in or below");
    FAILS(kl_backup_open(&rules, DIR_PATH, &b, &err), KL_E_NOT_FOUND, "there is no backup in");
}

/* Checks that the base directory for backups is allowed even inside a directory where backups are forbidden. For
 * example, a server that runs in /root/kalamdb can write backups there, but nowhere else in /root. */
static void base_in_a_forbidden_directory(void **state) {
    struct kl_backup_rules inside = rules;
    inside.base = FORBIDDEN "/base";
    inside.data = FORBIDDEN "/base/data";
    OK(kl_dir_create(inside.data, 0700, &err));
    OK(kl_backup_check_create(&inside, FORBIDDEN "/base/monday", &err));
    FAILS(
        kl_backup_check_create(&inside, FORBIDDEN "/base2/monday", &err), KL_E_INVALID_INPUT, "in or below " FORBIDDEN);
    FAILS(kl_backup_check_create(&inside, FORBIDDEN "/base/data/monday", &err), KL_E_INVALID_INPUT, "/base/data");
    inside.base = FORBIDDEN "/base/data/backups";
    FAILS(
        kl_backup_check_create(&inside, FORBIDDEN "/base/data/backups/monday", &err), KL_E_INVALID_INPUT, "/base/data");
    inside.base = FORBIDDEN;
    FAILS(kl_backup_check_create(&inside, FORBIDDEN "/monday", &err), KL_E_INVALID_INPUT, "in or below " FORBIDDEN);
}

/* Injects an I/O error at each write and sync in turn, and checks that a failed backup leaves no files. */
static void faults(void **state) {
    static const char *const points[] = {"backup.write", "backup.list", "backup.sync"};
    const struct kl_backup_info about = {.server_version = "1"};
    for (size_t p = 0; p < KL_LEN(points); p++) {
        enum kl_rc rc = KL_E_IO;
        for (int nth = 1; rc != KL_OK; nth++) {
            char spec[64];
            struct kl_backup *b;
            struct kl_backup_out *o;
            uint32_t number;
            snprintf(spec, sizeof(spec), "%s:%d", points[p], nth);
            OK(kl_backup_create(&rules, TARGET, &b, &err));
            kl_fault_set(spec);
            OK(kl_backup_out_new(b, &o, &number, &err));
            OK(kl_backup_put(o, KL_S("record"), &err));
            rc = kl_backup_out_end(o, &err);
            rc = rc == KL_OK ? kl_backup_finish(b, &about, &err) : rc;
            kl_fault_set(NULL);
            kl_backup_close(b);
            assert_int_equal(kl_path_exists(TARGET "/backup.json"), rc == KL_OK);
            assert_int_equal(kl_path_exists(TARGET "/data"), rc == KL_OK);
            assert_true(rc == KL_OK || rc == KL_E_IO);
        }
        kl_dir_discard(TARGET);
    }
}

/* An attacker can compute the checksums in backup.json, and can upload text to have it encrypted. */
static void the_seal_overrides_a_forged_manifest(void **state) {
    const struct kl_backup_info about = {.server_version = "1"};
    kl_secret struct kl_buf text = {0}, seal = {0};
    kl__scoped_keys keys = {0};
    struct kl_crypto_key key;
    struct kl_backup *b;
    kl_crypto_key_generate(&key);
    char *page = memcpy(kl_xcalloc(KL_KEY_PAGE_SLOTS, sizeof(key.bytes)), key.bytes, sizeof(key.bytes));
    kl_map_put(&keys.keyring, kl_slice(&key.id.page, sizeof(key.id.page)), page);
    OK(kl_backup_create(&rules, TARGET, &b, &err));
    kl_backup_encrypt(b, &key);
    put_records(b, 3);
    put_records(b, 3);
    OK(kl_backup_finish(b, &about, &err));

    assert_int_equal(rename(TARGET "/data/000002", TARGET "/data/000001"), 0);
    b->files[0] = b->files[1];
    kl_backup__manifest_encode(b, &about, &text);
    kl_backup_close(b);
    OK(kl_file_write_atomic(TARGET "/backup.json", kl_buf_view(&text), 0600, &err));
    OK(kl_backup_open(&rules, TARGET, &b, &err));
    OK(kl_backup_verify(b, 1, NULL, &err));
    OK(kl_backup_unlock(b, &keys, &err));
    b->files[0].checksum = b->files[1].checksum; /* XXH3 does not resist collisions */
    FAILS(kl_backup_verify(b, 1, NULL, &err), KL_E_CORRUPT, "wrong checksum");
    kl_backup_close(b);

    kl_buf_append(&text, big, KL__SHA_BYTES);
    kl__blocks_encode(&key, kl_buf_view(&text), &seal);
    OK(kl_file_write_atomic(TARGET "/data/000003", kl_buf_view(&seal), 0600, &err));
    OK(kl_backup_open(&rules, TARGET, &b, &err));
    FAILS(kl_backup_unlock(b, &keys, &err), KL_E_CORRUPT, "not authentic");
    kl_backup_close(b);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(round_trip, setup, teardown),
        cmocka_unit_test_setup_teardown(corruption_is_detected, setup, teardown),
        cmocka_unit_test_setup_teardown(special_files_are_rejected, setup, teardown),
        cmocka_unit_test_setup_teardown(incomplete_backups_are_removed, setup, teardown),
        cmocka_unit_test_setup_teardown(paths, setup, teardown),
        cmocka_unit_test_setup_teardown(base_in_a_forbidden_directory, setup, teardown),
        cmocka_unit_test_setup_teardown(faults, setup, teardown),
        cmocka_unit_test_setup_teardown(the_seal_overrides_a_forged_manifest, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
