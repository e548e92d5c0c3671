/* Tests the limits on a thread's steps, and their backstop. */
#include "base/clock.h"
#include "base/self_check.h"
#include "base/steps.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

static int64_t now_ns;
static int64_t read_now(void *ctx) { return now_ns; }

static int use_released_limits(void **state) {
    kl_backstop_scale = 1;
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = read_now});
    return 0;
}

static void test_counts_only_work_that_was_allowed(void **state) {
    const struct kl_meter_mark begun = kl_meter_mark();
    struct kl_steps budget = kl_steps_brief();
    assert_int_equal(kl_steps_charge(&budget, 700, nullptr), KL_OK);
    assert_int_equal(kl_steps_charge(&budget, KL_BRIEF_STEPS, nullptr), KL_E_COSTLY);
    assert_int_equal(kl_meter_since(begun), 700);
}

static void test_time_counts_only_beyond_the_backstop(void **state) {
    const struct kl_meter_mark begun = kl_meter_mark();
    kl_meter_add(1000);
    now_ns += 4000;
    assert_int_equal(kl_meter_since(begun), 1000);
    now_ns += 4000;
    assert_int_equal(kl_meter_since(begun), 2000);
}

static void test_a_deadline_passes_with_the_steps(void **state) {
    const struct kl_deadline until = {.deadline_ns = now_ns + 1};
    kl_meter.max_steps = kl_meter.steps + 10;
    kl_meter_add(10);
    assert_int_equal(kl_deadline_status(&until), KL_OK);
    kl_meter_add(1);
    assert_int_equal(kl_deadline_status(&until), KL_E_TIMEOUT);
    assert_int_equal(kl_deadline_status(&(struct kl_deadline){}), KL_OK);
    kl_meter.max_steps = 0;
    assert_int_equal(kl_deadline_status(&until), KL_OK);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_counts_only_work_that_was_allowed),
        cmocka_unit_test(test_time_counts_only_beyond_the_backstop),
        cmocka_unit_test(test_a_deadline_passes_with_the_steps),
    };
    return cmocka_run_group_tests(tests, use_released_limits, nullptr);
}
