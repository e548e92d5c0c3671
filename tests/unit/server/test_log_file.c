/* Tests reading the log file: lines that the logger writes in both formats, and malformed lines. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "server/log_file.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include <cmocka.h>

struct line {
    char time[64], level[16], thread[32], target[64], message[256];
};
struct found {
    struct line lines[4000];
    size_t n, stop_at;
};

static void copy(char *to, size_t size, struct kl_slice s) { snprintf(to, size, "%.*s", KL_FMT(s)); }

static enum kl_rc visit(void *ctx, const struct kl_log_line *l) {
    struct found *f = ctx;
    struct line *to = &f->lines[f->n++];
    copy(to->time, sizeof(to->time), l->timestamp);
    copy(to->level, sizeof(to->level), l->level);
    copy(to->thread, sizeof(to->thread), l->thread);
    copy(to->target, sizeof(to->target), l->target);
    copy(to->message, sizeof(to->message), l->message);
    return f->stop_at != 0 && f->n == f->stop_at ? KL_E_TOO_LARGE : KL_OK;
}

static char *path_of(const char *name) {
    char *path = kl_xprintf("%s/%s", KL_TEST_TMP, name);
    unlink(path);
    return path;
}

static struct found *read_file(const char *path, enum kl_rc want) {
    struct found *f = kl_xcalloc(1, sizeof(*f));
    struct kl_err err = {0};
    assert_int_equal(kl_log_file_read(path, visit, f, &err), want);
    return f;
}

/* Writes log lines in the text and JSON formats and reads them back. Also checks that the callback can stop the
 * read. */
static void round_trip(void **state) {
    (void)state;
    for (int json = 0; json < 2; json++) {
        char *path = path_of("round.log");
        struct kl_log_config on = {.level = KL_LOG_INFO, .json = json, .path = path};
        struct kl_log_config off = {.level = KL_LOG_WARN, .to_console = true};
        struct kl_err err = {0};
        assert_int_equal(kl_log_configure(&on, &err), KL_OK);
        kl_log_info("one", "first message");
        kl_log_warn("two", "with \"quotes\", a tab\t and a brace {");
        kl_log_error("three", "two\nlines");
        assert_int_equal(kl_log_configure(&off, &err), KL_OK);
        struct found *f = read_file(path, KL_OK);
        assert_int_equal(f->n, 3);
        assert_string_equal(f->lines[0].level, "INFO");
        assert_string_equal(f->lines[0].target, "one");
        assert_string_equal(f->lines[0].message, "first message");
        assert_non_null(strchr(f->lines[0].time, 'T'));
        assert_int_equal(f->lines[0].thread[0] != '\0', json);
        assert_string_equal(f->lines[1].level, "WARN");
        assert_string_equal(f->lines[1].message,
            json ? "with \"quotes\", a tab\t and a brace {" : "with \"quotes\", a tab\\x09 and a brace {");
        assert_string_equal(f->lines[2].message, json ? "two\nlines" : "two\\nlines");
        free(f);
        f = kl_xcalloc(1, sizeof(*f));
        f->stop_at = 2;
        assert_int_equal(kl_log_file_read(path, visit, f, &err), KL_E_TOO_LARGE);
        assert_int_equal(f->n, 2);
        free(f);
        free(path);
    }
}

static void write_file(const char *path, const char *bytes, size_t n) {
    FILE *f = fopen(path, "w");
    assert_non_null(f);
    assert_int_equal(fwrite(bytes, 1, n, f), n);
    fclose(f);
}

/* Checks that a line in neither format is returned as a plain message, and that empty and non-UTF-8 lines are
 * skipped. */
static void malformed_lines(void **state) {
    (void)state;
    static const char bytes[] = "plain\n\n{\"message\":5}\n{\"message\":\"no level\"}\n{broken\nT INFO x\nT NOISE x "
                                "y\n\xff\xfe\n{\"timestamp\":\"T\",\"mess";
    char *path = path_of("odd.log");
    write_file(path, bytes, sizeof(bytes) - 1);
    struct found *f = read_file(path, KL_OK);
    assert_int_equal(f->n, 7);
    assert_string_equal(f->lines[0].message, "plain");
    assert_string_equal(f->lines[1].message, "{\"message\":5}");
    assert_string_equal(f->lines[2].message, "no level");
    assert_string_equal(f->lines[2].level, "");
    assert_string_equal(f->lines[3].message, "{broken");
    assert_string_equal(f->lines[4].message, "T INFO x");
    assert_string_equal(f->lines[5].message, "T NOISE x y");
    assert_string_equal(f->lines[6].message, "{\"timestamp\":\"T\",\"mess");
    free(f);
    free(path);
}

/* Checks that a missing file yields no lines, and that only the last KL_LOG_FILE_BYTES of a large file are read. */
static void missing_and_large_files(void **state) {
    (void)state;
    char *path = path_of("much.log");
    struct found *f = read_file(path, KL_OK); /* the file does not exist yet */
    assert_int_equal(f->n, 0);
    free(f);
    struct kl_buf b = {0};
    for (int i = 0; b.len < KL_LOG_FILE_BYTES + 100000; i++) {
        kl_buf_printf(&b, "T INFO x %d %02000d\n", i, 0);
    }
    write_file(path, b.data, b.len);
    f = read_file(path, KL_OK);
    assert_in_range(f->n, KL_LOG_FILE_BYTES / 2100, KL_LOG_FILE_BYTES / 2000);
    for (size_t i = 0; i < f->n; i++) {
        assert_string_equal(f->lines[i].level, "INFO"); /* the partial line at the start of the window was skipped */
    }
    kl_buf_deinit(&b);
    free(f);
    free(path);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(round_trip), cmocka_unit_test(malformed_lines), cmocka_unit_test(missing_and_large_files)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
