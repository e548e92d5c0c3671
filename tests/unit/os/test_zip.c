/* Tests the ZIP writer by extracting its output with unzip: stored and deflated files, and the ZIP64 format. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "os/os.h"

#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define DIR_PATH KL_TEST_TMP "/test_zip"
#define LINES 50000

static int create_dir(void **state) {
    return kl_dir_remove(DIR_PATH) != KL_OK || kl_dir_create(DIR_PATH, 0755, NULL) != KL_OK;
}

static int remove_dir(void **state) {
    kl_fault_set(NULL);
    return kl_dir_remove(DIR_PATH) != KL_OK;
}

/* Writes an archive with a generated, deflated text file and a copy of this executable. Returns the first error, or
 * KL_OK. */
static enum kl_rc write_archive(uint64_t zip64_from, struct kl_err *err) {
    const struct kl_zip_options o = {.now_us = 1700000000000000, .zip64_from = zip64_from};
    struct kl_zip *z;
    uint64_t bytes;
    char line[32];
    enum kl_rc rc = kl_zip_new(DIR_PATH "/a.zip", &o, &z, err);
    if (rc != KL_OK) {
        return rc;
    }
    rc = kl_zip_begin(z, "d/lines.txt", true, err);
    for (int i = 0; rc == KL_OK && i < LINES; i++) {
        rc = kl_zip_write(z, kl_slice(line, (size_t)snprintf(line, sizeof line, "line %d\n", i)), err);
    }
    rc = rc == KL_OK ? kl_zip_end(z, err) : rc;
    rc = rc == KL_OK ? kl_zip_add_file(z, "s\xC3\xBC\xC3\x9F", "/proc/self/exe", err) : rc;
    rc = rc == KL_OK ? kl_zip_finish(z, &bytes, err) : rc;
    kl_zip_free(z);
    return rc;
}

static void check_archive(uint64_t zip64_from) {
    struct kl_err err;
    struct kl_buf text = {0};
    assert_int_equal(write_archive(zip64_from, &err), KL_OK);
    /* For other processes, the link in /proc leads to the emulator if there is one. */
    kl_autofree char *program = realpath("/proc/self/exe", NULL);
    assert_int_equal(setenv("PROGRAM", program, 1), 0);
    assert_int_equal(system("cd " DIR_PATH " && LC_ALL=C.UTF-8 unzip -q a.zip && cmp s* \"$PROGRAM\""), 0);
    assert_int_equal(kl_file_read(DIR_PATH "/d/lines.txt", 1 << 24, &text, &err), KL_OK);
    assert_memory_equal(text.data, "line 0\nline 1\n", 14);
    assert_memory_equal(text.data + text.len - 11, "line 49999\n", 11);
    kl_buf_deinit(&text);
}

static void small(void **state) { check_archive(0); }

static void large(void **state) { check_archive(100); }

static void failures(void **state) {
    struct kl_err err;
    for (int i = 1; i < 6; i++) {
        char fault[32];
        snprintf(fault, sizeof fault, "os.zip.write:%d", i);
        kl_fault_set(fault);
        assert_int_equal(write_archive(0, &err), KL_E_IO);
        kl_fault_set(NULL);
        assert_int_equal(unlink(DIR_PATH "/a.zip"), 0);
    }
    assert_int_equal(write_archive(0, &err), KL_OK);
    assert_int_equal(write_archive(0, &err), KL_E_IO); /* the archive already exists */
    assert_non_null(strstr(err.msg, "File exists"));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(small, create_dir, remove_dir),
        cmocka_unit_test_setup_teardown(large, create_dir, remove_dir),
        cmocka_unit_test_setup_teardown(failures, create_dir, remove_dir)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
