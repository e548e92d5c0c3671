/* Tests the minimum that a memory budget guarantees to each user, and the eviction of users who hold idle memory. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "base/base.h"

#define MIB ((size_t)1 << 20)

static int64_t now_ms = 100000;

static int64_t mono_ns(void *ctx) { return now_ms * 1000000; }

static struct kl_charge hold(struct kl_budget *b, const char *user, size_t bytes) {
    struct kl_charge c = {0};
    kl_charge_begin(&c, b, kl_slice_str(user));
    assert_true(kl_charge_add(&c, bytes));
    return c;
}

/* Calls kl_charge_is_evicted on the first n_idle charges for three simulated seconds, as an idle connection would for
 * its memory. Returns a bit mask of the charges whose memory must be released. */
static unsigned poll_idle(struct kl_charge *all, size_t n_idle) {
    unsigned evicted = 0;
    for (int round = 0; round < 15; round++, now_ms += 200) {
        for (size_t i = 0; i < n_idle; i++) {
            evicted |= (unsigned)kl_charge_is_evicted(&all[i]) << i;
        }
    }
    return evicted;
}

static void end_all(struct kl_budget *b, struct kl_charge *all, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_charge_end(&all[i]);
    }
    kl_budget_free(b);
}

static void the_reserve_is_restored_from_the_largest_idle_holder(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 32 * MIB);
    struct kl_charge all[6] = {[3] = hold(b, "busy", 24 * MIB)};
    all[1] = hold(b, "largest idle", 16 * MIB);
    all[0] = hold(b, "idle", 10 * MIB);
    all[2] = hold(b, "small", 6 * MIB);
    assert_int_equal(poll_idle(all, 3), 0);
    all[4] = hold(b, "within the minimum", 2 * MIB);
    assert_int_equal(poll_idle(all, 3), 1 << 1);
    end_all(b, all, KL_LEN(all));
}

/* Checks that after an allocation is rejected, the user with the most idle memory must release it, and the retry then
 * succeeds. */
static void a_rejected_request_evicts_a_much_larger_idle_holder(void **state) {
    struct kl_budget *b = kl_budget_new(64 * MIB, 32 * MIB);
    struct kl_charge all[4] = {hold(b, "a", 24 * MIB)};
    struct kl_err err;
    all[1] = hold(b, "b", 18 * MIB);
    all[2] = hold(b, "c", 10 * MIB);
    all[3] = hold(b, "d", 0);
    assert_int_equal(poll_idle(all, 3), 0);
    assert_false(kl_charge_add(&all[3], 6 * MIB));
    assert_int_equal(kl_charge_error(&all[3], &err), KL_E_OVERLOADED);
    assert_non_null(strstr(err.msg, "limits.memory_bytes"));
    assert_int_equal(poll_idle(all, 3), 1 << 0);
    kl_charge_end(&all[0]);
    assert_true(kl_charge_add(&all[3], 6 * MIB));
    end_all(b, all, KL_LEN(all));
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_reserve_is_restored_from_the_largest_idle_holder),
        cmocka_unit_test(a_rejected_request_evicts_a_much_larger_idle_holder),
    };
    kl_clock_set_ops(&(struct kl_clock_ops){.mono_ns = mono_ns});
    return cmocka_run_group_tests(tests, NULL, NULL);
}
