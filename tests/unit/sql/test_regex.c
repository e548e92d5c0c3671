/* Tests the resource limits of regular expressions: pattern size, nesting and large character sets. Their semantics are
 * tested in tests/sql. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "sql/regex/regex.h"

#include <malloc.h>
#include <stdio.h>
#include <string.h>

#define PATTERN 65536

static char pattern[PATTERN + 8];

static void add(const char *part, int times) {
    size_t at = strlen(pattern), len = strlen(part);
    for (int i = 0; i < times; i++, at += len) {
        assert_true(at + len < sizeof(pattern));
        memcpy(pattern + at, part, len + 1);
    }
}

static void begin(const char *part, int times) {
    pattern[0] = '\0';
    add(part, times);
}

static enum kl_rc compile(unsigned flags, struct kl_steps *steps, struct kl_regex **re) {
    struct kl_err err = {0};
    enum kl_rc rc = kl_regex_new(kl_slice_str(pattern), flags, steps, re, &err);
    assert_true(rc == KL_OK || err.msg[0]);
    return rc;
}

static bool matches(unsigned flags, const char *text, struct kl_steps *steps) {
    struct kl_regex *re;
    struct kl_err err = {0};
    bool ret;
    assert_int_equal(compile(flags, NULL, &re), KL_OK);
    assert_int_equal(kl_regex_search(re, steps, kl_slice_str(text), 0, NULL, 0, &ret, &err), KL_OK);
    kl_regex_free(re);
    return ret;
}

/* Checks that compilation terminates when nested counts would repeat an empty pattern 255^20 times. */
static void empty_patterns_are_not_expanded(void **state) {
    static const char *const empty[] = {"", "()", "(?:|)", "(?:()())", "()\\1\\1"};
    for (size_t i = 0; i < KL_LEN(empty); i++) {
        begin("(?:", 20);
        add(empty[i], 1);
        add("){255}", 20);
        struct kl_steps steps = kl_steps_with_deadline((struct kl_deadline){0});
        struct kl_regex *re = NULL;
        enum kl_rc rc = compile(0, &steps, &re);
        assert_true(rc == KL_OK || rc == KL_E_EXEC);
        kl_regex_free(re);
    }
    begin("^(?:(?:(?:){255}){0,255}){3,}(){7}$", 1);
    assert_true(matches(0, "", NULL));
    assert_false(matches(0, "a", NULL));
}

/* Checks that compilation fails if each group refers to the previous one twice, which would expand to 2^98 empty
 * nodes. */
static void nested_backreferences_are_limited(void **state) {
    begin("()", 1);
    for (int i = 1; i < 99; i++) {
        char part[16];
        snprintf(part, sizeof(part), "(\\%d\\%d)", i, i);
        add(part, 1);
    }
    struct kl_regex *re;
    assert_int_equal(compile(0, NULL, &re), KL_E_EXEC);
}

static void oversized_patterns_are_rejected(void **state) {
    struct kl_regex *re;
    begin("()", 1);
    add("\\1", 32766);
    assert_int_equal(compile(0, NULL, &re), KL_E_EXEC);
    begin("(a)", 1);
    add("\\1", 500);
    assert_int_equal(compile(0, NULL, &re), KL_OK);
    kl_regex_free(re);
}

static void compiling_is_charged(void **state) {
    struct kl_regex *re;
    begin("(?:(?:a{255}){100}", 1);
    add("){2}", 1);
    struct kl_steps steps = kl_steps_brief();
    int tries = 0;
    while (compile(0, &steps, &re) == KL_E_EXEC) {
        /* each attempt fails as too complex, and uses up part of the work limit in `steps` */
        assert_in_range(++tries, 1, 10);
    }
    assert_int_equal(compile(0, &steps, &re), KL_E_COSTLY);
}

/* Checks character sets with unsorted and overlapping ranges, with and without case folding. */
static void unsorted_ranges_match_correctly(void **state) {
    begin("^[^яю\\u0410-\\u0420b-dЕ-Жa-cx\\u0420-\\u0425]$", 1);
    static const char *const in[] = {"я", "ю", "А", "Р", "Х", "Е", "a", "d", "x"};
    static const char *const out[] = {"э", "Ц", "Џ", "e", "w", "y", "€", "😀"};
    for (size_t i = 0; i < KL_LEN(in); i++) {
        assert_false(matches(0, in[i], NULL));
        assert_false(matches(KL_REGEX_FOLD, in[i], NULL));
    }
    for (size_t i = 0; i < KL_LEN(out); i++) {
        assert_true(matches(0, out[i], NULL));
    }
    assert_false(matches(KL_REGEX_FOLD, "Я", NULL));
    assert_false(matches(KL_REGEX_FOLD, "X", NULL));
    assert_true(matches(0, "Я", NULL));
    assert_true(matches(0, "X", NULL));
    begin("^[[:upper:]_]$", 1);
    assert_true(matches(KL_REGEX_FOLD, "ж", NULL));
    assert_false(matches(0, "ж", NULL));
    begin("^[K-M]$", 1);
    assert_true(matches(KL_REGEX_FOLD, "l", NULL));
    assert_false(matches(KL_REGEX_FOLD, "n", NULL));
}

/* Checks that matching a character against a set of 10,000 disjoint ranges costs only a binary search. */
static void a_large_set_costs_little_more(void **state) {
    char text[2001];
    begin("^[^", 1);
    for (unsigned i = 0; i < 10000; i++) {
        unsigned code = 0x4E00 + 2 * i;
        char part[] = {(char)(0xE0 | code >> 12), (char)(0x80 | (code >> 6 & 63)), (char)(0x80 | (code & 63)), '\0'};
        add(part, 1);
    }
    add("]*$", 1);
    text[0] = '\0';
    for (int i = 0; i < 1000; i++) {
        memcpy(text + 2 * i, "я", 3);
    }
    for (int fold = 0; fold < 2; fold++) {
        struct kl_steps steps = kl_steps_with_deadline((struct kl_deadline){0});
        assert_true(matches(fold ? KL_REGEX_FOLD : 0, text, &steps));
        int64_t each = (KL_BRIEF_STEPS - steps.left) / 1000;
        assert_in_range(each, 10, 100);
    }
}

static void nested_lookarounds_are_limited(void **state) {
    struct kl_regex *re;
    begin("(?=", 9);
    add(")", 9);
    assert_int_equal(compile(0, NULL, &re), KL_E_EXEC);
    begin("(?=", 8);
    add("x", 1);
    add(")", 8);
    add("x", 1);
    assert_true(matches(0, "yx", NULL));
    assert_false(matches(0, "yy", NULL));
}

/* Checks that large patterns are not cached. Each one would retain megabytes, and as much again for every level of
 * lookaround. */
static void large_patterns_are_not_cached(void **state) {
    struct kl_err err;
    size_t before = mallinfo2().uordblks + mallinfo2().hblkhd;
    for (int i = 0; i < 20; i++) {
        bool ret;
        begin("(?=", 8);
        add("x", 1);
        add(")", 8);
        add("b", 30000 + i);
        assert_int_equal(kl_regex_match(NULL, KL_S("x"), kl_slice_str(pattern), 0, &ret, &err), KL_OK);
        assert_false(ret);
    }
    size_t after = mallinfo2().uordblks + mallinfo2().hblkhd;
    assert_in_range(after - before, 0, 8 << 20);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(empty_patterns_are_not_expanded),
        cmocka_unit_test(nested_backreferences_are_limited),
        cmocka_unit_test(oversized_patterns_are_rejected),
        cmocka_unit_test(compiling_is_charged),
        cmocka_unit_test(unsorted_ranges_match_correctly),
        cmocka_unit_test(a_large_set_costs_little_more),
        cmocka_unit_test(nested_lookarounds_are_limited),
        cmocka_unit_test(large_patterns_are_not_cached),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
