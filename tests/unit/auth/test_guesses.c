/* Tests the throttling of failed logins: which clients and accounts are delayed, and for how long. */
#include "helper.h"

#include <stdio.h>

#define SECOND 1000000000LL
#define HERE KL_S("here")
#define THERE KL_S("there")
#define ANN KL_S("ann")

/* Checks that five failures delay only that combination of address and account, and that a success clears the delay. */
static void only_who_guesses_waits(void **state) {
    struct kl_guesses *g = kl_guesses_new();
    for (int i = 0; i < 5; i++) {
        assert_int_equal(kl_guesses_wait(g, HERE, ANN, SECOND), 0);
        kl_guesses_wrong(g, HERE, ANN, SECOND);
    }
    assert_int_equal(kl_guesses_wait(g, HERE, ANN, SECOND), 20);
    assert_int_equal(kl_guesses_wait(g, THERE, ANN, SECOND), 0);
    assert_int_equal(kl_guesses_wait(g, HERE, KL_S("bob"), SECOND), 0);
    assert_int_equal(kl_guesses_wait(g, HERE, ANN, 21 * SECOND), 0);
    kl_guesses_wrong(g, HERE, ANN, 21 * SECOND); /* from now on, one attempt is allowed every 20 seconds */
    assert_int_equal(kl_guesses_wait(g, HERE, ANN, 21 * SECOND), 20);
    kl_guesses_right(g, HERE, ANN);
    assert_int_equal(kl_guesses_wait(g, HERE, ANN, 21 * SECOND), 0);
    assert_true(kl_guesses_known(g, HERE, ANN) && !kl_guesses_known(g, THERE, ANN));
    kl_guesses_free(g);
}

static void many_accounts_from_one_address(void **state) {
    struct kl_guesses *g = kl_guesses_new();
    char name[16];
    int tries = 0;
    for (; kl_guesses_wait(g, HERE, KL_S("new"), SECOND) == 0 && tries < 1000; tries++) {
        snprintf(name, sizeof name, "u%d", tries);
        kl_guesses_wrong(g, HERE, kl_slice_str(name), SECOND);
    }
    assert_int_equal(tries, 100);
    assert_int_equal(kl_guesses_wait(g, THERE, KL_S("new"), SECOND), 0);
    kl_guesses_free(g);
}

/* Checks that a flood of failed logins with made-up user names does not evict the record of a successful login. */
static void known_ones_stay(void **state) {
    struct kl_guesses *g = kl_guesses_new();
    char name[16];
    kl_guesses_right(g, HERE, ANN);
    for (int i = 0; i < 200000; i++) {
        snprintf(name, sizeof name, "u%d", i);
        kl_guesses_wrong(g, THERE, kl_slice_str(name), SECOND + i);
    }
    assert_true(kl_guesses_known(g, HERE, ANN));
    kl_guesses_free(g);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_who_guesses_waits),
        cmocka_unit_test(many_accounts_from_one_address),
        cmocka_unit_test(known_ones_stay),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
