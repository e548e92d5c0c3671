/* Tests the throttling of failed logins: which clients and accounts are delayed, and for how long. */
#include "helper.h"

#include <stdio.h>

#define SECOND 1000000000LL
#define ADDRESS_A KL_S("here")
#define ADDRESS_B KL_S("there")
#define ANN KL_S("ann")

/* Checks that five failures delay only that combination of address and account, and that a success clears the delay. */
static void only_the_failing_address_and_account_are_delayed(void **state) {
    struct kl_throttle *g = kl_throttle_new();
    for (int i = 0; i < 5; i++) {
        assert_int_equal(kl_throttle_delay(g, ADDRESS_A, ANN, SECOND), 0);
        kl_throttle_record_failure(g, ADDRESS_A, ANN, SECOND);
    }
    assert_int_equal(kl_throttle_delay(g, ADDRESS_A, ANN, SECOND), 20);
    assert_int_equal(kl_throttle_delay(g, ADDRESS_B, ANN, SECOND), 0);
    assert_int_equal(kl_throttle_delay(g, ADDRESS_A, KL_S("bob"), SECOND), 0);
    assert_int_equal(kl_throttle_delay(g, ADDRESS_A, ANN, 21 * SECOND), 0);
    kl_throttle_record_failure(
        g, ADDRESS_A, ANN, 21 * SECOND); /* from now on, one attempt is allowed every 20 seconds */
    assert_int_equal(kl_throttle_delay(g, ADDRESS_A, ANN, 21 * SECOND), 20);
    kl_throttle_record_success(g, ADDRESS_A, ANN);
    assert_int_equal(kl_throttle_delay(g, ADDRESS_A, ANN, 21 * SECOND), 0);
    assert_true(kl_throttle_is_known(g, ADDRESS_A, ANN) && !kl_throttle_is_known(g, ADDRESS_B, ANN));
    kl_throttle_free(g);
}

static void many_accounts_from_one_address(void **state) {
    struct kl_throttle *g = kl_throttle_new();
    char name[16];
    int tries = 0;
    for (; kl_throttle_delay(g, ADDRESS_A, KL_S("new"), SECOND) == 0 && tries < 1000; tries++) {
        snprintf(name, sizeof name, "u%d", tries);
        kl_throttle_record_failure(g, ADDRESS_A, kl_slice_str(name), SECOND);
    }
    assert_int_equal(tries, 100);
    assert_int_equal(kl_throttle_delay(g, ADDRESS_B, KL_S("new"), SECOND), 0);
    kl_throttle_free(g);
}

/* Checks that a flood of failed logins with made-up user names does not evict the record of a successful login. */
static void successful_logins_are_not_evicted(void **state) {
    struct kl_throttle *g = kl_throttle_new();
    char name[16];
    kl_throttle_record_success(g, ADDRESS_A, ANN);
    for (int i = 0; i < 200000; i++) {
        snprintf(name, sizeof name, "u%d", i);
        kl_throttle_record_failure(g, ADDRESS_B, kl_slice_str(name), SECOND + i);
    }
    assert_true(kl_throttle_is_known(g, ADDRESS_A, ANN));
    kl_throttle_free(g);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_the_failing_address_and_account_are_delayed),
        cmocka_unit_test(many_accounts_from_one_address),
        cmocka_unit_test(successful_logins_are_not_evicted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
