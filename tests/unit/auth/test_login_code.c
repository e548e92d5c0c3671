/* Tests login codes: a code is valid for a single login within one minute, and no other string is accepted. */
#include "helper.h"

#define SECOND 1000000000LL

static struct kl_login_codes *codes;

static bool use_code(const char *code, int64_t now_ns) { return kl_login_code_use(codes, kl_slice_str(code), now_ns); }

static void one_login_within_a_minute(void **state) {
    char first[KL_LOGIN_CODE_BYTES + 1], second[KL_LOGIN_CODE_BYTES + 1];
    codes = kl_login_codes_new();
    kl_login_code_create(codes, SECOND, first);
    kl_login_code_create(codes, SECOND, second);
    assert_int_equal(strlen(first), KL_LOGIN_CODE_BYTES);
    assert_string_not_equal(first, second);
    assert_true(use_code(first, 2 * SECOND));
    assert_false(use_code(first, 2 * SECOND));
    assert_false(use_code(second, 61 * SECOND));
    assert_false(use_code(second, 2 * SECOND)); /* an expired code stays invalid even if the clock steps back */
    kl_login_codes_free(codes);
}

static void other_strings_are_rejected(void **state) {
    char code[KL_LOGIN_CODE_BYTES + 1], zeros[KL_LOGIN_CODE_BYTES] = {0};
    codes = kl_login_codes_new();
    kl_login_code_create(codes, SECOND, code);
    code[KL_LOGIN_CODE_BYTES - 1] ^= 1;
    assert_false(use_code(code, SECOND));
    assert_false(use_code("", SECOND));
    /* an all-zero code must not match an unused slot */
    assert_false(kl_login_code_use(codes, kl_slice(zeros, sizeof zeros), -SECOND));
    code[KL_LOGIN_CODE_BYTES - 1] ^= 1;
    assert_false(kl_login_code_use(codes, kl_slice(code, KL_LOGIN_CODE_BYTES - 1), SECOND));
    assert_true(use_code(code, SECOND));
    kl_login_codes_free(codes);
}

/* Checks that at most eight codes are valid at a time: creating more evicts the oldest, so memory is bounded. */
static void number_of_valid_codes_is_limited(void **state) {
    char code[20][KL_LOGIN_CODE_BYTES + 1];
    int good = 0;
    codes = kl_login_codes_new();
    for (int i = 0; i < 20; i++) {
        kl_login_code_create(codes, SECOND + i, code[i]);
    }
    for (int i = 0; i < 20; i++) {
        good += use_code(code[i], 2 * SECOND);
    }
    assert_int_equal(good, 8);
    kl_login_codes_free(codes);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_login_within_a_minute),
        cmocka_unit_test(other_strings_are_rejected),
        cmocka_unit_test(number_of_valid_codes_is_limited),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
