/* Tests the rate limiter with simulated time. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/limiter.h"

#include <stdio.h>

#define SECOND 1000000000LL

static struct kl_limiter *new_limiter(uint32_t per_sec, size_t keys) {
    return kl_limiter_new((struct kl_rate){.count = per_sec, .keys = keys});
}

static unsigned count_allowed(struct kl_limiter *l, const char *key, unsigned tries, int64_t now) {
    unsigned ok = 0;
    for (unsigned i = 0; i < tries; i++) {
        ok += kl_limiter_take(l, kl_slice_str(key), now);
    }
    return ok;
}

static void zero_is_no_limit(void **state) {
    struct kl_limiter *l = new_limiter(0, 0);
    assert_int_equal(count_allowed(l, "a", 100000, SECOND), 100000);
    kl_limiter_free(l);
    kl_limiter_free(NULL);
}

static void a_burst_then_a_steady_rate(void **state) {
    struct kl_limiter *l = new_limiter(10, 0);
    int64_t now = 5 * SECOND;
    assert_int_equal(count_allowed(l, "a", 15, now), 10);
    assert_int_equal(count_allowed(l, "b", 15, now), 10); /* another key has its own budget */
    assert_int_equal(count_allowed(l, "a", 5, now + SECOND / 10 - 1), 0);
    assert_int_equal(count_allowed(l, "a", 5, now + SECOND / 10), 1);
    assert_int_equal(
        count_allowed(l, "a", 50, now + 100 * SECOND), 10); /* unused capacity accumulates only up to one burst */
    kl_limiter_free(l);
}

static void a_count_per_hour(void **state) {
    struct kl_limiter *l = kl_limiter_new((struct kl_rate){.count = 4, .period_ns = 3600 * SECOND});
    assert_int_equal(count_allowed(l, "a", 5, SECOND), 4);
    assert_int_equal(kl_limiter_ready_ns(l, KL_S("a")), 901 * SECOND);
    assert_int_equal(count_allowed(l, "a", 5, 900 * SECOND), 0);
    assert_int_equal(count_allowed(l, "a", 5, 901 * SECOND), 1);
    kl_limiter_free(l);
}

static void a_charge_delays_for_at_most_a_second(void **state) {
    struct kl_limiter *l = new_limiter(10, 0);
    kl_limiter_charge(l, KL_S("a"), 7, SECOND);
    assert_int_equal(count_allowed(l, "a", 10, SECOND), 3);
    kl_limiter_charge(l, KL_S("a"), 1000, SECOND);
    assert_int_equal(count_allowed(l, "a", 10, 2 * SECOND - 1), 0);
    assert_int_equal(count_allowed(l, "a", 10, 2 * SECOND), 1);
    kl_limiter_free(l);
}

static void no_more_than_the_rate_over_time(void **state) {
    struct kl_limiter *l = new_limiter(7, 0);
    unsigned ok = 0;
    for (int ms = 0; ms < 10000; ms++) {
        ok += count_allowed(l, "a", 1, ms * (SECOND / 1000));
    }
    assert_in_range(ok, 7 * 10, 7 * 11);
    kl_limiter_free(l);
}

static void clock_stops_or_steps_back(void **state) {
    struct kl_limiter *l = new_limiter(3, 0);
    assert_int_equal(count_allowed(l, "a", 5, 10 * SECOND), 3);
    assert_int_equal(count_allowed(l, "a", 5, 9 * SECOND), 0);
    assert_int_equal(count_allowed(l, "a", 5, 10 * SECOND), 0);
    assert_int_equal(count_allowed(l, "a", 5, 11 * SECOND), 3);
    kl_limiter_free(l);
}

/* Checks that rejected requests carry no penalty: a client that floods the server still gets its full rate. */
static void flooding_client_keeps_its_rate(void **state) {
    struct kl_limiter *l = new_limiter(5, 0);
    assert_int_equal(count_allowed(l, "a", 100000, SECOND), 5);
    for (int i = 2; i < 10; i++) {
        assert_int_equal(count_allowed(l, "a", 100000, i * SECOND), 5);
    }
    kl_limiter_free(l);
}

static void more_keys_than_slots(void **state) {
    struct kl_limiter *l = new_limiter(1, 64);
    for (int i = 0; i < 10000; i++) {
        char key[16];
        snprintf(key, sizeof key, "k%d", i);
        assert_true(kl_limiter_take(l, kl_slice_str(key), SECOND + i));
        assert_false(kl_limiter_take(l, kl_slice_str(key), SECOND + i));
    }
    kl_limiter_free(l);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(zero_is_no_limit),
        cmocka_unit_test(a_burst_then_a_steady_rate),
        cmocka_unit_test(a_count_per_hour),
        cmocka_unit_test(a_charge_delays_for_at_most_a_second),
        cmocka_unit_test(no_more_than_the_rate_over_time),
        cmocka_unit_test(clock_stops_or_steps_back),
        cmocka_unit_test(flooding_client_keeps_its_rate),
        cmocka_unit_test(more_keys_than_slots),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
