/* Tests JSON validation: edge cases of the grammar, the depth limit, truncated input and random corruption. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/json.h"
#include "seeded.h"

#include <stdio.h>

/* Checks lists of valid and invalid JSON strings. */
static void test_valid(void **state) {
    static const char *const good[] = {"null", "true", "false", "0", "-0", "1", "-1.5e+10", "0.5", "1E5", "\"\"",
        "\"a\\\"b\"", "\"\\u00e9\\n\\/\"", "\"\xc3\xa9\"", "[]", "{}", " [ 1 , 2 ] ",
        "{\"a\":{\"b\":[1,{}]},\"c\":null}", "[[],[{}]]", "\t\r\n1 ", "{\"a\":1,\"a\":2}", "\"\\ud800\"",
        "123456789012345678901234567890", "{\"\":\"\"}"};
    static const char *const bad[] = {"", " ", "nul", "nulll", "True", "01", "-", "1.", ".5", "1e", "1e+", "+1", "0x1",
        "\"", "\"\\\"", "\"\\x\"", "\"\\u12g4\"", "\"\\u12\"", "\"\n\"", "\"\xff\"", "[", "]", "[1", "[1,", "[1,]",
        "[,1]", "[1 2]", "{", "}", "{\"a\"", "{\"a\":", "{\"a\":1", "{\"a\":1,", "{\"a\":1,}", "{,}", "{a:1}", "{1:1}",
        "[1}", "{\"a\":1]", "1 2", "[]]", "{}{}", "'a'", "NaN", "Infinity", "// c\n1", "[1]x", "\xef\xbb\xbf[]",
        "{\"a\" 1}", "{\"a\"::1}", "[1],"};
    for (size_t i = 0; i < KL_LEN(good); i++) {
        if (!kl_json_valid(kl_slice_str(good[i]))) {
            fail_msg("rejected %s", good[i]);
        }
    }
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        if (kl_json_valid(kl_slice_str(bad[i]))) {
            fail_msg("accepted %s", bad[i]);
        }
    }
    assert_false(kl_json_valid(kl_slice("\"a\0b\"", 5)));
    assert_false(kl_json_valid(kl_slice("1\0", 2)));
    assert_false(kl_json_valid(kl_slice("\"\\\0\"", 4)));
    assert_false(kl_json_valid(KL_SLICE_NONE));
}

/* Checks that arrays and objects can be nested at most 5000 levels deep, and must be closed in the right order. */
static void test_depth(void **state) {
    for (size_t depth = 4998; depth <= 5003; depth++) {
        for (int object = 0; object < 2; object++) {
            struct kl_buf b;
            kl_buf_init(&b, 0);
            for (size_t i = 0; i < depth; i++) {
                kl_buf_puts(&b, object ? "{\"k\":" : "[");
            }
            kl_buf_puts(&b, "1");
            for (size_t i = 0; i < depth; i++) {
                kl_buf_putc(&b, object ? '}' : ']');
            }
            assert_int_equal(kl_json_valid(kl_buf_view(&b)), depth <= 5000);
            kl_buf_deinit(&b);
        }
    }
    /* alternating brackets and braces that are closed in the wrong order */
    assert_false(kl_json_valid(KL_S("[{\"a\":[{\"b\":1]}}]")));
    assert_true(kl_json_valid(KL_S("[{\"a\":[{\"b\":1}]}]")));
}

static void test_prefixes(void **state) {
    static const char text[] = "{\"a\":[1,-2.5e3,true,null,\"x\\u00e9\\n\"],\"b\":{\"c\":{}},\"d\":[]}";
    for (size_t n = 0; n < sizeof(text) - 1; n++) {
        char *exact = malloc(n + 1); /* a heap copy, so that a sanitizer detects reads past the end */
        memcpy(exact, text, n);
        assert_false(kl_json_valid(kl_slice(exact, n)));
        free(exact);
    }
    assert_true(kl_json_valid(KL_S(text)));
}

/* Appends a random valid JSON value to `b`. Only scalars are generated if `depth` exceeds 4. */
static void put_value(struct kl_buf *b, int depth) {
    static const char *const scalars[] = {
        "0", "-12.5e-3", "true", "false", "null", "\"\"", "\"a\\\\b\"", "\"\\u0041\""};
    uint64_t kind = seeded_below(depth > 4 ? 1 : 3), count = seeded_below(4);
    if (kind == 0) {
        kl_buf_puts(b, scalars[seeded_below(KL_LEN(scalars))]);
        return;
    }
    kl_buf_putc(b, kind == 1 ? '[' : '{');
    for (uint64_t i = 0; i < count; i++) {
        kl_buf_puts(b, i ? " , " : "");
        kl_buf_puts(b, kind == 1 ? "" : "\"k\" : ");
        put_value(b, depth + 1);
    }
    kl_buf_putc(b, kind == 1 ? ']' : '}');
}

static void test_random(void **state) {
    for (int i = 0; i < 5000; i++) {
        struct kl_buf b;
        kl_buf_init(&b, 0);
        put_value(&b, 0);
        if (!kl_json_valid(kl_buf_view(&b))) {
            fail_msg("rejected %.*s", KL_FMT(kl_buf_view(&b)));
        }
        for (int k = 0; k < 10; k++) { /* corrupt input may be valid or not, but must not cause a crash */
            b.data[seeded_below(b.len)] = (char)seeded_u64();
            (void)kl_json_valid(kl_buf_view(&b));
        }
        kl_buf_deinit(&b);
    }
}

/* Checks reading the members of a JSON object, and that a document must be an object without duplicate top-level
 * keys. */
static void test_documents(void **state) {
    static const char doc[] = "{\"a\":\"x\\u0041\",\"n\":-7,\"f\":1.5,\"o\":{\"a\":1,\"a\":2}}";
    struct kl_arena arena;
    int64_t n;
    kl_arena_init(&arena, 1 << 16);
    assert_true(kl_json_is_document(KL_S(doc)));
    assert_string_equal(kl_json_text(KL_S(doc), "a", &arena).ptr, "xA");
    assert_null(kl_json_text(KL_S(doc), "n", &arena).ptr);
    assert_null(kl_json_text(KL_S(doc), "b", &arena).ptr);
    assert_true(kl_json_int(KL_S(doc), "n", &n) && n == -7);
    assert_false(kl_json_int(KL_S(doc), "f", &n) || kl_json_int(KL_S(doc), "a", &n));
    static const char *const bad[] = {"", "[]", "1", "{", "{\"a\":1,\"b\":2,\"a\":1}", "{\"a\":1,\"\\u0061\":1}"};
    for (size_t i = 0; i < KL_LEN(bad); i++) {
        assert_false(kl_json_is_document(kl_slice_str(bad[i])));
    }
    kl_arena_deinit(&arena);
}

/* Checks that a lookup finds the end of a string after any number of backslashes. */
static void test_members_after_escapes(void **state) {
    static const char *const strings[] = {"", "\\\\", "\\\"", "\\\\\\\"", "\\\"\\\\", "\\\"\\\"}", "x\\\\\\\\"};
    for (size_t i = 0; i < KL_LEN(strings); i++) {
        char doc[64];
        int64_t n;
        snprintf(doc, sizeof(doc), "{\"a\":\"%s\",\"b\":[\"%s\"],\"n\":7}", strings[i], strings[i]);
        assert_true(kl_json_valid(kl_slice_str(doc)));
        assert_int_equal(kl_json_member(kl_slice_str(doc), KL_S("a")).len, strlen(strings[i]) + 2);
        assert_true(kl_json_int(kl_slice_str(doc), "n", &n) && n == 7);
    }
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_valid),
        cmocka_unit_test(test_depth),
        cmocka_unit_test(test_prefixes),
        cmocka_unit_test(test_random),
        cmocka_unit_test(test_documents),
        cmocka_unit_test(test_members_after_escapes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
