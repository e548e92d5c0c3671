/* Tests the TOML parser: parsed values, errors and their positions, limits and corrupt input. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "server/toml.h"

#include <stdio.h>
#include <stdlib.h>

/* Appends a line such as "3 server.port=80" for each value, starting with the value's line number. */
static enum kl_rc note_value(void *ctx, const char *path, const struct kl_toml *v) {
    struct kl_buf *out = ctx;
    kl_buf_printf(out, "%d %s", v->line, path);
    switch (v->type) {
    case KL_TOML_STRING:
        kl_buf_printf(out, "='%.*s'", KL_FMT(v->text));
        break;
    case KL_TOML_INTEGER:
        kl_buf_printf(out, "=%lld", (long long)v->integer);
        break;
    case KL_TOML_BOOLEAN:
        kl_buf_puts(out, v->boolean ? "=true" : "=false");
        break;
    case KL_TOML_ARRAY:
        for (size_t i = 0; i < v->n_items; i++) {
            kl_buf_printf(out, "%s'%.*s'", i > 0 ? "," : "=", KL_FMT(v->items[i]));
        }
        break;
    default:
        kl_buf_printf(out, ": %s", kl_toml_type_name(v->type));
    }
    kl_buf_puts(out, "\n");
    return KL_OK;
}

static void expect(const char *source, const char *want) {
    struct kl_buf out = {0};
    struct kl_err err = {0};
    if (kl_toml_parse(kl_slice_str(source), note_value, &out, &err) != KL_OK) {
        fail_msg("%s: %s", source, err.msg);
    }
    kl_buf_putc(&out, '\0');
    assert_string_equal(out.data, want);
    kl_buf_deinit(&out);
}

static void test_values(void **state) {
    expect("a = \"x\\ty\\\\\\\"\" # c", "1 a='x\ty\\\"'\n");
    expect("a = 'C:\\path'", "1 a='C:\\path'\n");
    expect("a = '\xC3\xBC#'", "1 a='\xC3\xBC#'\n");
    expect("a = 1_000\nb=-7\nc = +9223372036854775807", "1 a=1000\n2 b=-7\n3 c=9223372036854775807\n");
    expect("a = true\r\nb = false\r\n", "1 a=true\n2 b=false\n");
    expect("a = 1.5\nb = -2e3", "1 a: a float\n2 b: a float\n");
    expect("a = []", "1 a\n");
    expect("a = ['x', # one\n\n  \"y\",\n]\nb = 1", "1 a='x','y'\n5 b=1\n");
}

static void test_names(void **state) {
    expect("", "");
    expect("\n# only a comment", "");
    expect("\xEF\xBB\xBFtop = 1", "1 top=1\n");
    expect("top = 1\n[a.b] # c\n x . y = 2\n[ c ]\n'q.r' = 3",
        "1 top=1\n2 a.b: a table\n3 a.b.x.y=2\n4 c: a table\n5 c.q.r=3\n");
    expect("[[a]]\nb = 1", "1 a: an array of tables\n2 a.b=1\n");
}

static void expect_syntax_error(const char *source, int line, int column) {
    struct kl_buf out = {0};
    struct kl_err err = {0};
    char want[48];
    snprintf(want, sizeof(want), "line %d, column %d: ", line, column);
    enum kl_rc rc = kl_toml_parse(kl_slice_str(source), note_value, &out, &err);
    if (rc != KL_E_INVALID_INPUT || strncmp(err.msg, want, strlen(want)) != 0) {
        fail_msg("%s: rc %s, %s; expected %s", source, kl_rc_name(rc), err.msg, want);
    }
    kl_buf_deinit(&out);
}

/* Checks that invalid or unsupported syntax is rejected with the right line and column. */
static void test_syntax_errors(void **state) {
    static const char *const values[] = {"", "0x1F", "tru", "True", "word", "1979-05-27", "07:32:00", "{a = 1}",
        "\"\"\"x\"\"\"", "'''x'''", "nan", "inf", ".", ":"};
    for (size_t i = 0; i < KL_LEN(values); i++) {
        char source[80];
        snprintf(source, sizeof(source), "ok = 1\nv = %s\n", values[i]);
        expect_syntax_error(source, 2, 5);
    }
    expect_syntax_error("v = \"open\n\"", 1, 10);
    expect_syntax_error("v = 'open", 1, 10);
    expect_syntax_error("v = \"\\x41\"", 1, 6);
    expect_syntax_error("v = \"\\", 1, 6);
    expect_syntax_error("v = 1 2", 1, 7);
    expect_syntax_error("v = [1]", 1, 6);
    expect_syntax_error("v = ['a' 'b']", 1, 10);
    expect_syntax_error("v = ['a',,]", 1, 10);
    expect_syntax_error("v = ['a',\n", 2, 1);
    expect_syntax_error("\xC3\xBC = 1", 1, 1);
    expect_syntax_error("a = '\xC3\xBC' x", 1, 9); /* columns count characters, not bytes */
    expect_syntax_error("# CR\rv = 1\r", 1, 5);    /* a comment must not hide the following lines */
    expect_syntax_error("a = 1 # CR\rv = 1\n", 1, 11);
    expect_syntax_error("[a", 1, 3);
    expect_syntax_error("[[a]", 1, 4);
    expect_syntax_error("[]", 1, 2);
    expect_syntax_error("a.", 1, 3);
    expect_syntax_error("a", 1, 2);
    expect_syntax_error("= 1", 1, 1);
    expect_syntax_error("[a] b = 1", 1, 5);
}

/* Checks the limits on array length and file size, and that invalid UTF-8 and NUL bytes are rejected. */
static void test_limits(void **state) {
    struct kl_buf b = {0}, out = {0};
    kl_buf_puts(&b, "a = [");
    for (int i = 0; i <= KL_TOML_MAX_ITEMS; i++) {
        kl_buf_puts(&b, "'',");
    }
    kl_buf_puts(&b, "]");
    assert_int_equal(kl_toml_parse(kl_buf_view(&b), note_value, &out, NULL), KL_E_INVALID_INPUT);
    while (b.len <= KL_TOML_MAX_BYTES) {
        kl_buf_putc(&b, '#');
    }
    assert_int_equal(kl_toml_parse(kl_buf_view(&b), note_value, &out, NULL), KL_E_TOO_LARGE);
    kl_buf_deinit(&b);
    static const char bad[] = "a = '\xff'", nul[] = "a = 1\0";
    assert_int_equal(kl_toml_parse(kl_slice(bad, sizeof(bad) - 1), note_value, &out, NULL), KL_E_INVALID_INPUT);
    assert_int_equal(kl_toml_parse(kl_slice(nul, sizeof(nul)), note_value, &out, NULL), KL_E_INVALID_INPUT);
    assert_int_equal(out.len, 0);
    kl_buf_deinit(&out);
}

/* Parses a valid document that is truncated at every position, or has two random bytes changed. The parser must not
 * crash, and every error must have a position. */
static void test_corrupt_input(void **state) {
    static const char text[] = "t = \"a\\\\\" # c\n[a.b]\nx = ['1', \"2\",\n '3']\nd = 12_3\n'k'.m = true\n";
    uint64_t x = 20240131;
    for (size_t round = 0; round < 20000; round++) {
        size_t len = KL_MIN(round, sizeof(text) - 1);
        char *copy = malloc(len + 1); /* a tight allocation lets the sanitizer detect reads past the end */
        struct kl_buf out = {0};
        struct kl_err err = {0};
        memcpy(copy, text, len);
        for (int i = 0; i < 2 && round >= sizeof(text); i++) {
            x = x * 6364136223846793005u + 1442695040888963407u;
            copy[(x >> 33) % len] = (char)((x >> 25) % 127 + 1);
        }
        enum kl_rc rc = kl_toml_parse(kl_slice(copy, len), note_value, &out, &err);
        assert_true(rc == KL_OK || (rc == KL_E_INVALID_INPUT && err.position >= 1));
        kl_buf_deinit(&out);
        free(copy);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_values),
        cmocka_unit_test(test_names),
        cmocka_unit_test(test_syntax_errors),
        cmocka_unit_test(test_limits),
        cmocka_unit_test(test_corrupt_input),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
